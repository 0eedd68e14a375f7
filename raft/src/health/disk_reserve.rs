//! Decides whether the local disk is full, and whether the cluster has run out of space.
//!
//! A master's reserve is its journal, whose blocks no other file can take. While the database
//! cannot be written (see `adapter/env/deferring.rs`), at least one segment is left for votes and
//! entries. So that it lasts, the leader adds no data once a commit depends on a full disk.
//!
//! The reserve has room for 4 to 8 MiB of entries. A full follower falls behind once it is used up,
//! and catches up later. A copy-on-write file system needs space even to overwrite the journal, so
//! it has no reserve. One that reports the lack of space only at a sync, such as NFS, has lost
//! writes by then, and the node stops.
//!
//! Calls that add data include `GROW_VOLUME`, a service's growth, restart or replacement, new
//! moves, backups and restores, and new ACLs, quotas, weights, settings, secrets, teams, principals
//! and agents' tokens. Running jobs, scheduled backups, drains, resubscriptions and the reports of
//! agents go on. A retry with the idempotency key of an accepted call still gets its response.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::adapter::env::deferring::{DeferringDisk, FREE_BYTES};
use crate::adapter::env::{Disk, Executor};
use crate::adapter::types::is_quorum;

/// The file in which releases up to 0.6 keep their reserve. They create it again if they return.
const FORMER_FILE: &str = "headroom";
/// The disk counts as full below this many free bytes.
const FULL_BYTES: u64 = 1 << 20;
/// Interval between checks.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns whether every commit needs a voter whose disk is full. `configs` has the voters, twice
/// during a change. Without a full disk, silent voters are not a lack of space.
pub(crate) fn lacks_space(
    configs: &[BTreeSet<u64>],
    is_full: impl Fn(u64) -> bool,
    answers: impl Fn(u64) -> bool,
) -> bool {
    configs.iter().flatten().any(|id| is_full(*id))
        && !is_quorum(configs, |id| !is_full(id) && answers(id))
}

/// Tracks whether the local disk is full, and repeats the writes that have failed on it.
pub(crate) struct DiskReserve {
    dir: PathBuf,
    pub(crate) disk: Arc<DeferringDisk>,
    is_full: AtomicBool,
}

impl fmt::Debug for DiskReserve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskReserve").field("is_full", &self.is_full()).finish_non_exhaustive()
    }
}

impl DiskReserve {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { dir, disk: Arc::new(DeferringDisk::new(disk)), is_full: AtomicBool::new(false) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Removes the reserve file of an earlier release, which nothing else would free.
    pub(crate) fn remove_former_file(&self) {
        let path = self.dir.join(FORMER_FILE);
        if self.disk.has_content(&path).unwrap_or(false)
            && let Err(error) = self.disk.remove(&path)
        {
            tracing::warn!(%error, file = %path.display(), "cannot remove an unused file");
        }
    }

    /// Repeats the failed writes, and checks the free space. A failed write counts whatever the
    /// file system reports, because that leaves out quotas.
    pub(crate) fn check(&self) {
        let has_failed_write = self.disk.retry();
        let free = self.disk.free_bytes(&self.dir).unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot determine the free disk space");
            None
        });
        let needed = if self.is_full() { FREE_BYTES } else { FULL_BYTES };
        let is_full = has_failed_write || free.is_some_and(|free| free < needed);
        match (self.is_full.swap(is_full, Ordering::AcqRel), is_full) {
            (false, true) => tracing::error!(
                free,
                dir = %self.dir.display(),
                "the disk is full: this master leads only if no other can, and falls behind once \
                 its journal is used up"
            ),
            (true, false) => {
                tracing::info!(free, "the disk has free space again: this master may lead");
            }
            (false, false) | (true, true) => {}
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
        let watching = reserve.watch(executor.clone());
        tokio::time::timeout(CHECK_INTERVAL * 10, watching).await.unwrap_err();
        assert_eq!(executor.0.lock().len(), 1);
    }

    #[test]
    fn space_is_lacking_once_a_commit_needs_a_full_disk() {
        // Each row has the voters, the full disks, the silent masters and the verdict.
        let rows = [
            ("1", "", "", false),
            ("1", "1", "", true),
            ("12", "2", "", true),
            ("123", "1", "", false),
            ("123", "3", "3", false),
            ("123", "34", "", false),
            ("123", "", "23", false),
            ("123", "23", "", true),
            ("123", "2", "3", true),
            ("12345", "45", "", false),
            ("12345", "345", "", true),
            ("123 345", "14", "", false),
            ("123 345", "45", "", true),
        ];
        let ids =
            |text: &str| -> BTreeSet<u64> { text.bytes().map(|it| u64::from(it - b'0')).collect() };
        for row @ (voters, full, silent, expected) in rows {
            let configs: Vec<_> = voters.split(' ').map(ids).collect();
            let (full, silent) = (ids(full), ids(silent));
            let found = lacks_space(&configs, |id| full.contains(&id), |id| !silent.contains(&id));
            assert_eq!(found, expected, "{row:?}");
        }
    }
}
