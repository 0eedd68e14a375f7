//! Counts the descriptors that clients cause, so that some remain for Raft and the disk. The table
//! is global, like the limit of the operating system.
//!
//! Once clients have all of their descriptors, a new connection replaces the one that has been idle
//! longest. If none is idle, the new one is closed at once. A connection is not idle if it has a
//! request or stream in progress, or belongs to a v0 driver or an executor. ZooKeeper connections
//! may take a quarter of the clients' descriptors, and a follower's connections to the leader half.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::shedding;

/// The descriptors that clients cannot use. They include the peer port's TLS handshakes.
const RESERVED_MAX: usize = 384;
/// How long a new connection waits for an idle one to close.
const CLOSE_TIME_MAX: Duration = Duration::from_millis(250);
/// The pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

static PROCESS: LazyLock<Arc<Table>> = LazyLock::new(Arc::default);

/// Returns how many descriptors clients may use under the current open file limit.
#[must_use]
pub fn connections_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current.and_then(|it| usize::try_from(it).ok());
    limit.map_or(usize::MAX, |limit| limit - RESERVED_MAX.min(limit / 5 * 3))
}

/// Logs a failed accept and pauses. If descriptors have run out, because the limit was lowered or
/// the reserve is used up, it closes idle connections.
pub async fn accept_failed(error: &io::Error) {
    if Errno::from_io_error(error) == Some(Errno::MFILE) {
        let open = PROCESS.open.lock().len();
        drop(PROCESS.take(open.min(connections_max()), 1).await);
    } else {
        tracing::warn!(%error, "cannot accept a connection");
    }
    tokio::time::sleep(ACCEPT_BACKOFF).await;
}

#[derive(Default)]
pub(super) struct Table {
    open: Mutex<BTreeMap<u64, Arc<Usage>>>,
    /// A logical clock for ids and the order of use.
    clock: AtomicU64,
}

/// The state of one connection. Requests update it without the table's lock.
#[derive(Default)]
struct Usage {
    calls: AtomicUsize,
    used_at: AtomicU64,
    close: CancellationToken,
    released: CancellationToken,
}

impl Table {
    pub(super) async fn take(self: &Arc<Self>, limit: usize, calls: usize) -> io::Result<Slot> {
        let deadline = Instant::now() + CLOSE_TIME_MAX;
        loop {
            let longest_idle = {
                let mut open = self.open.lock();
                if open.len() < limit {
                    let id = self.clock.fetch_add(1, Relaxed);
                    let (calls, used_at) = (calls.into(), id.into());
                    let usage = Arc::new(Usage { calls, used_at, ..Usage::default() });
                    open.insert(id, Arc::clone(&usage));
                    return Ok(Slot { table: Arc::clone(self), id, usage });
                }
                let idle = open.values().filter(|it| it.calls.load(Relaxed) == 0);
                let Some(usage) = idle.min_by_key(|it| it.used_at.load(Relaxed)) else { break };
                // Keep it from being chosen twice.
                usage.calls.fetch_add(1, Relaxed);
                Arc::clone(usage)
            };
            longest_idle.close.cancel();
            shedding::IDLE.record(limit);
            if timeout_at(deadline, longest_idle.released.cancelled()).await.is_err() {
                break;
            }
        }
        shedding::NO_DESCRIPTOR.record(limit);
        Err(io::Error::other(format!("all {limit} file descriptors for clients are in use")))
    }
}

/// The right to one descriptor. The default is not counted, for streams that have none.
#[derive(Default)]
#[non_exhaustive]
pub struct Slot {
    table: Arc<Table>,
    id: u64,
    usage: Arc<Usage>,
}

impl Slot {
    /// Takes a slot for an accepted connection, whose owner must watch [`Self::closed`]. If all
    /// slots are taken, it closes the connection that has been idle longest.
    ///
    /// # Errors
    /// Fails if no connection is idle.
    pub async fn accept() -> io::Result<Self> {
        PROCESS.take(connections_max(), 0).await
    }

    /// Takes a slot that never counts as idle, for a socket or file that is opened for a client.
    ///
    /// # Errors
    /// See [`Self::accept`].
    pub async fn open() -> io::Result<Self> {
        PROCESS.take(connections_max(), 1).await
    }

    /// Completes when the connection must close.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.usage.close.clone().cancelled_owned()
    }

    /// Records the start of a request or session. The connection is not idle while it has one.
    pub fn begin_use(&self) {
        self.usage.calls.fetch_add(1, Relaxed);
    }

    pub(super) fn end_use(&self) {
        self.usage.used_at.store(self.table.clock.fetch_add(1, Relaxed), Relaxed);
        self.usage.calls.fetch_sub(1, Relaxed);
    }

    pub(super) fn closer(&self) -> CancellationToken {
        self.usage.close.clone()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.table.open.lock().remove(&self.id);
        self.usage.released.cancel();
    }
}
