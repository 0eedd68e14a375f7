//! The production environment: locked files, TCP sockets, OS threads and process exit.

use std::fs::{self, File as OsFile, OpenOptions, TryLockError};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use tls::Stream;
use tokio::net::{TcpListener, TcpStream};

use super::permissions::{DIRECTORY_MODE, FILE_MODE};
use super::{
    BoxFuture, Disk, Executor, FatalHook, File, Listener, Network, OpenError, Socket, permissions,
};
use crate::error::FatalError;

/// TCP of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsNetwork;

impl Network for OsNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = ::tls::connect::listen(address).await?;
            Ok(Box::new(OsListener(listener)) as Box<dyn Listener>)
        })
    }
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move { drop(::tls::connect::resolve(address).await) })
    }
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            let stream = ::tls::connect::tcp(&address).await?;
            Ok(Box::new(Stream::from(stream)) as Box<dyn Socket>)
        })
    }
}

#[derive(Debug)]
struct OsListener(TcpListener);

impl OsListener {
    async fn accept_tcp(&self) -> io::Result<TcpStream> {
        let (stream, _) = self.0.accept().await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

impl Listener for OsListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Socket>>> {
        Box::pin(
            async move { Ok(Box::new(Stream::from(self.accept_tcp().await?)) as Box<dyn Socket>) },
        )
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Files of the operating system, locked against a second process.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if dir.is_dir() {
            return permissions::restrict(dir);
        }
        // Parent directories may be shared, so they keep the default mode.
        dir.parent().map_or(Ok(()), |parent| durable::create_dir_all(parent, 0o777))?;
        durable::create_dir_all(dir, DIRECTORY_MODE)
    }
    fn is_dir(&self, path: &Path) -> bool {
        path.is_dir()
    }
    fn has_content(&self, path: &Path) -> io::Result<bool> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(metadata.len() > 0),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError> {
        let is_new = !path.exists();
        let file = private_file().read(true).truncate(false).open(path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(OpenError::InUse),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
        if is_new {
            // Otherwise a power failure could lose the directory entry of a synced file.
            durable::sync_parent(path)?;
        }
        Ok(Box::new(LockedFile(file)))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        durable::rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        let stats = rustix::fs::statvfs(dir)?;
        Ok(Some(stats.f_bavail.saturating_mul(stats.f_frsize)))
    }
}

fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(FILE_MODE);
    options
}

/// A file whose lock is released when it is closed.
#[derive(Debug)]
struct LockedFile(OsFile);

impl File for LockedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
    fn allocated_len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.blocks() * 512)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }
}

/// Runs blocking work on OS threads.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsThreads;

impl Executor for OsThreads {
    fn pause(&self, time: Duration) -> Duration {
        std::thread::sleep(time);
        time
    }
    fn cpu_time(&self) -> Duration {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        time.try_into().unwrap_or_default()
    }
    fn spawn_writer(&self, name: &str, writer: BoxFuture<'static, ()>) -> io::Result<()> {
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || futures::executor::block_on(writer))
            .map(drop)
    }
    fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = tokio::task::spawn_blocking(job).await
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        })
    }
}

/// Ends the process at once, so that peers see its sockets close and elect another leader. Exits
/// with status 1 for a wrong directory or an outdated build, with status 0 after removal from the
/// cluster, and aborts otherwise. The event's name tells a subscriber to write its queued lines.
#[derive(Debug, Clone, Copy, Default)]
pub struct AbortProcess;

impl FatalHook for AbortProcess {
    fn fatal(&self, error: &FatalError) {
        if let FatalError::Wiped(_) | FatalError::Duplicate { .. } | FatalError::Forked { .. } =
            error
        {
            // An operator error, not a crash.
            tracing::error!(name: "fatal", "{error}");
            std::process::exit(1);
        }
        if let FatalError::Damaged(_) = error {
            // A core dump would not explain a fault of the disk.
            tracing::error!(name: "fatal", "{error}; see docs/recover/runbook.md");
            std::process::exit(1);
        }
        if let FatalError::Removed { .. } = error {
            // The removal was requested, so a service manager should not restart the process.
            tracing::warn!(name: "fatal", "{error}");
            std::process::exit(0);
        }
        if let FatalError::TooNew { .. } = error {
            // The data is intact, and a newer build can continue with it.
            tracing::error!(name: "fatal", "{error}");
            std::process::exit(1);
        }
        let cause = std::error::Error::source(error).map(ToString::to_string);
        tracing::error!(name: "fatal", %error, cause, "fatal error; aborting the process");
        std::process::abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_sockets_have_tcp_nodelay() {
        let listener = OsListener(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_address().unwrap();
        let (accepted, connected) =
            tokio::join!(listener.accept_tcp(), TcpStream::connect(address));
        assert!(accepted.unwrap().nodelay().unwrap());
        drop(connected);
    }

    #[test]
    fn second_open_of_a_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let first = OsDisk.open(&path).unwrap();
        assert!(matches!(OsDisk.open(&path), Err(OpenError::InUse)));
        drop(first);
        assert!(OsDisk.open(&path).is_ok());
    }
}
