//! Room on the own disk. A master whose disk runs full gives leadership away while it can still
//! write, and leads again when there is room; so the others go on, and the last thing that a full
//! disk refuses is what frees something. For that some room is kept back in a file of its own,
//! which goes when the disk is full. Must not know what is written. Next: `watchdog.rs`.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::adapter::env::Disk;

/// Name of the file that keeps room back.
const FILE: &str = "headroom";
/// Bytes that it keeps.
const KEPT_BYTES: u64 = 2 << 20;
/// Below so many free bytes a disk is full.
const FULL_BYTES: u64 = 1 << 20;
/// With so many free bytes beside what is kept back it is full no more.
const FREE_BYTES: u64 = 2 << 20;
/// Time between two looks.
const EVERY: Duration = Duration::from_millis(500);

/// Whether the own disk is full.
pub(crate) struct Room {
    path: PathBuf,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    is_full: AtomicBool,
}

impl fmt::Debug for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Room").field("is_full", &self.is_full()).finish_non_exhaustive()
    }
}

impl Room {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { path: dir.join(FILE), dir, disk, is_full: AtomicBool::new(false) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Looks at the disk. Once before anything is written at a start: what was kept back is for
    /// that, too.
    pub(crate) fn look(&self) {
        let free = match self.disk.free_bytes(&self.dir) {
            Ok(Some(free)) => free,
            Ok(None) => return,
            Err(error) => {
                tracing::debug!(%error, "the free room of the disk is not known");
                return;
            }
        };
        let is_kept = self.disk.holds_data(&self.path).unwrap_or(false);
        let needed = if is_kept { FREE_BYTES } else { FREE_BYTES + KEPT_BYTES };
        if free < FULL_BYTES {
            self.fill_up(free, is_kept);
        } else if free >= needed {
            if !is_kept && let Err(error) = self.disk.reserve(&self.path, KEPT_BYTES) {
                tracing::debug!(%error, "no room is kept back");
            }
            if self.is_full.swap(false, Ordering::AcqRel) {
                tracing::info!(free, "the disk has room again: this master may lead");
            }
        }
    }

    fn fill_up(&self, free: u64, is_kept: bool) {
        if !self.is_full.swap(true, Ordering::AcqRel) {
            tracing::error!(
                free,
                dir = %self.dir.display(),
                "the disk is full: this master leads only if nobody else can, and takes nothing \
                 that needs room"
            );
        }
        if is_kept && let Err(error) = self.disk.remove(&self.path) {
            tracing::warn!(%error, "the room that was kept back is not given free");
        }
    }

    /// Looks again and again. Never returns.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(EVERY).await;
            self.look();
        }
    }
}
