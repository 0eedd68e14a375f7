//! Monitors free disk space and keeps a reserve in a preallocated file, which is deleted when the
//! disk fills up. The reserve lets a master with a full disk transfer leadership and still commit
//! commands that free space.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::adapter::env::{Disk, Executor};

/// Name of the reserve file.
const FILE: &str = "headroom";
/// Size of the reserve file.
const RESERVE_BYTES: u64 = 2 << 20;
/// The disk counts as full below this many free bytes.
const FULL_BYTES: u64 = 1 << 20;
/// The disk stops counting as full at this many free bytes in addition to the reserve.
const FREE_BYTES: u64 = 2 << 20;
/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Tracks whether the local disk is full and manages the reserve file.
pub(crate) struct DiskReserve {
    path: PathBuf,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    is_full: AtomicBool,
}

impl fmt::Debug for DiskReserve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskReserve").field("is_full", &self.is_full()).finish_non_exhaustive()
    }
}

impl DiskReserve {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { path: dir.join(FILE), dir, disk, is_full: AtomicBool::new(false) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Checks the free space and creates or releases the reserve. Also runs before the first write
    /// at startup, which may need the reserve.
    pub(crate) fn check(&self) {
        let free = match self.disk.free_bytes(&self.dir) {
            Ok(Some(free)) => free,
            Ok(None) => return,
            Err(error) => {
                tracing::debug!(%error, "cannot determine the free disk space");
                return;
            }
        };
        let has_reserve = self.disk.has_content(&self.path).unwrap_or(false);
        let needed = if has_reserve { FREE_BYTES } else { FREE_BYTES + RESERVE_BYTES };
        if free < FULL_BYTES {
            self.mark_full(free, has_reserve);
        } else if free >= needed {
            if !has_reserve && let Err(error) = self.disk.reserve(&self.path, RESERVE_BYTES) {
                tracing::debug!(%error, "cannot create the disk reserve file");
            }
            if self.is_full.swap(false, Ordering::AcqRel) {
                tracing::info!(free, "the disk has free space again: this master may lead");
            }
        }
    }

    fn mark_full(&self, free: u64, has_reserve: bool) {
        if !self.is_full.swap(true, Ordering::AcqRel) {
            tracing::error!(
                free,
                dir = %self.dir.display(),
                "the disk is full: this master leads only if no other can, and rejects writes \
                 that need space"
            );
        }
        if has_reserve && let Err(error) = self.disk.remove(&self.path) {
            tracing::warn!(%error, "cannot remove the disk reserve file");
        }
    }

    /// Checks the disk periodically, outside the consensus thread. Never returns.
    pub(crate) async fn watch(self: Arc<Self>, executor: Arc<dyn Executor>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let reserve = self.clone();
            executor.blocking(Box::new(move || reserve.check())).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::env::{BoxFuture, OsDisk};

    /// Keeps its jobs, as a hung disk would.
    #[derive(Default)]
    struct Hung(parking_lot::Mutex<Vec<Box<dyn FnOnce() + Send>>>);

    impl Executor for Hung {
        fn spawn_writer(&self, _: &str, _: BoxFuture<'static, ()>) -> std::io::Result<()> {
            Ok(())
        }
        fn blocking(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
            self.0.lock().push(job);
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_check_takes_one_job_of_the_executor() {
        let (dir, executor) = (tempfile::tempdir().unwrap(), Arc::<Hung>::default());
        let reserve = Arc::new(DiskReserve::new(Arc::new(OsDisk), dir.path().into()));
        let watching = reserve.clone().watch(executor.clone());
        tokio::time::timeout(CHECK_INTERVAL * 10, watching).await.unwrap_err();
        assert_eq!((executor.0.lock().len(), reserve.path.exists()), (1, false));
    }
}
