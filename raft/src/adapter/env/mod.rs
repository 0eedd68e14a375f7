//! Traits for a node's disk, network, threads and fatal error handling, so that simulations can
//! replace them. Time comes from tokio, which a simulation pauses, and randomness from
//! `runtime.rs`.
//!
//! - `os.rs`: the operating system's implementations
//! - `deferring.rs`: a disk that repeats the writes that have failed for lack of space
//! - `tls.rs`: a network with mutual TLS
//! - `permissions.rs`: file modes of the work directory

pub(crate) mod deferring;
mod os;
pub(crate) mod permissions;
mod tls;

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::FatalError;

pub use self::os::{AbortProcess, OsDisk, OsNetwork, OsThreads};
pub use self::tls::TlsNetwork;

/// Size of redb's page cache. The log and the state cache hot data themselves, and redb's default
/// is a gigabyte.
pub const PAGE_CACHE_BYTES: usize = 4 << 20;

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A byte stream to or from a peer.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Socket for T {}

/// Opens byte streams.
pub trait Network: Send + Sync + 'static {
    /// Binds `address` (`host:port`).
    ///
    /// # Errors
    /// `AddrInUse` when another socket has it.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// Waits for the first lookup of the name in `address`, so that a timeout around
    /// [`Self::connect`] need not cover it. That call reports a failure.
    fn resolve<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
    /// Connects to `address` (`host:port`) with `TCP_NODELAY`.
    ///
    /// # Errors
    /// Any network error.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>>;
    /// Connects only to probe whether a process listens at `address`. On a real network this is
    /// `connect`; a simulation may delay or falsify the result.
    ///
    /// # Errors
    /// `ConnectionRefused` if nothing listens, which is taken as proof that the process died.
    fn probe(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        self.connect(address)
    }
}

/// A function that returns the peer addresses (`host:port`) of the known masters.
pub type Addresses = dyn Fn() -> Vec<String> + Send + Sync;

/// A connection from another master.
pub struct AcceptedConnection {
    /// The connection's byte stream.
    pub socket: Box<dyn Socket>,
    /// Whether the caller is a known master. Unknown callers cannot take part in consensus.
    pub is_known: bool,
    /// Whether masters have issued its certificate to a master. Even if it is unknown, such a
    /// caller may announce a new address.
    pub is_master: bool,
}

/// Accepts byte streams.
pub trait Listener: Send + Sync + 'static {
    /// Waits for the next connection. The socket must have `TCP_NODELAY`, or responses wait for the
    /// peer's delayed ACK (measured: 41 instead of 2,000 writes a second).
    ///
    /// # Errors
    /// Any I/O error. The caller keeps accepting.
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Socket>>>;
    /// Like [`Self::accept`]. A listener that authenticates peers also checks that the caller's
    /// certificate matches the host of an address that `known` currently returns.
    ///
    /// # Errors
    /// See [`Self::accept`].
    fn accept_known<'a>(
        &'a self,
        _known: &'a Addresses,
    ) -> BoxFuture<'a, io::Result<AcceptedConnection>> {
        Box::pin(async move {
            Ok(AcceptedConnection {
                socket: self.accept().await?,
                is_known: true,
                is_master: false,
            })
        })
    }
    /// Returns the bound address.
    ///
    /// # Errors
    /// Any I/O error.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// Opens files.
pub trait Disk: Send + Sync + 'static {
    /// Durably creates a directory and its parents, and restricts it to the owner.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns whether a directory exists. A simulated disk has none.
    fn is_dir(&self, _path: &Path) -> bool {
        false
    }
    /// Returns whether the file exists and is not empty.
    ///
    /// # Errors
    /// Any I/O error.
    fn has_content(&self, path: &Path) -> io::Result<bool>;
    /// Opens a file with an exclusive lock, creating it if needed.
    ///
    /// # Errors
    /// See [`OpenError`].
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError>;
    /// Durably renames a file that is not open.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. The removal is not durable: a power failure may undo it.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Returns the free bytes of the file system of `dir`, if known.
    ///
    /// # Errors
    /// Any I/O error.
    fn free_bytes(&self, _dir: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
    /// Waits until the writes so far to the file `path`, or to all files in that directory, have
    /// reached the disk. Only a disk that defers writes has to wait.
    ///
    /// # Errors
    /// The error of a deferred write, or `Interrupted` if the node stops first.
    fn written(&self, _path: &Path) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// Waits until a write that has failed for lack of space is worth repeating.
    ///
    /// # Errors
    /// `StorageFull` outside a running node, and `Interrupted` if the node stops first.
    fn wait_for_space(&self) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async { Err(io::ErrorKind::StorageFull.into()) })
    }
    /// Returns the size of each database's page cache. The log and the state cache hot data
    /// themselves, and redb's default is a gigabyte.
    fn page_cache_bytes(&self) -> usize {
        4 << 20
    }
    /// Returns the delay to add before a commit. Zero for real disks; a simulated disk returns from
    /// its calls at once and reports its latency here.
    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// Failure to open a file.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Another process holds the lock.
    #[error("in use by another process")]
    InUse,
    /// Any other I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A file with positional reads and writes. Writes are durable after the next `sync_data`.
#[expect(clippy::len_without_is_empty, reason = "callers only need the length")]
pub trait File: Debug + Send + Sync + 'static {
    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self) -> io::Result<u64>;
    /// Returns the bytes that the file takes on the disk, which leaves out its holes.
    ///
    /// # Errors
    /// Any I/O error.
    fn allocated_len(&self) -> io::Result<u64> {
        self.len()
    }
    /// Fills `out` from `offset`.
    ///
    /// # Errors
    /// `UnexpectedEof` past the end.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Truncates the file or extends it with zeros.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes all previous writes durable.
    ///
    /// # Errors
    /// Any I/O error, after which the state of unsynced writes is unknown.
    fn sync_data(&self) -> io::Result<()>;
    /// Writes `data` at `offset`.
    ///
    /// # Errors
    /// Any I/O error.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
}

/// Runs blocking work outside the async runtime's threads.
pub trait Executor: Send + Sync + 'static {
    /// Starts a loop that blocks while it works: a writer of the log or of the state.
    ///
    /// # Errors
    /// Fails if no thread can be created.
    fn spawn_writer(&self, name: &str, writer: BoxFuture<'static, ()>) -> io::Result<()>;
    /// Runs a job that may take long, and waits for it.
    fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;
    /// Blocks a job of `blocking` for a time, and returns that time. Simulated work never pauses.
    fn pause(&self, _time: Duration) -> Duration {
        Duration::ZERO
    }
    /// Returns the CPU time that the process has used. Simulated work takes none.
    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}

impl dyn Executor {
    /// Runs a job that may take long, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = tokio::sync::oneshot::channel();
        self.blocking(Box::new(move || drop(done.send(job())))).await;
        result.await.map_err(|_| io::Error::other("the job was cancelled"))
    }
}

/// Handles errors after which the node cannot continue safely.
pub trait FatalHook: Send + Sync + 'static {
    /// Reports a fatal error. The production hook does not return. If a hook does, the node fails
    /// all further calls and acknowledges nothing more.
    fn fatal(&self, error: &FatalError);
}

/// The I/O dependencies of a node.
#[derive(Clone)]
pub struct Environment {
    /// Connects to peers and accepts their connections.
    pub network: Arc<dyn Network>,
    /// Opens and manages files.
    pub disk: Arc<dyn Disk>,
    /// Runs blocking work.
    pub executor: Arc<dyn Executor>,
    /// Handles fatal errors.
    pub fatal: Arc<dyn FatalHook>,
}

impl Environment {
    /// Returns the operating system's files, sockets and threads. A fatal error ends the process.
    #[must_use]
    pub fn os() -> Self {
        Self {
            network: Arc::new(OsNetwork),
            disk: Arc::new(OsDisk),
            executor: Arc::new(OsThreads),
            fatal: Arc::new(AbortProcess),
        }
    }
}

/// An executor for simulations that runs everything as tasks of the current runtime. It is
/// deterministic, and its tasks end with the simulated host.
#[derive(Debug, Clone, Copy, Default)]
pub struct TaskExecutor;

impl Executor for TaskExecutor {
    fn spawn_writer(&self, _name: &str, writer: BoxFuture<'static, ()>) -> io::Result<()> {
        tokio::spawn(writer);
        Ok(())
    }
    fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move { job() })
    }
}
