//! Suspends all processes of a task, for a consistent copy of its volumes.
//!
//! Each freeze holds a shared lock on a marker file beside the task's entry. The last holder thaws
//! the task. If the agent dies, the supervisor finds the marker unlocked and does it instead.
//! A stop removes the marker and thaws the task, even if it is held.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::entry::Entry;
use super::host::needs;
use crate::config::isolation::Isolator;
use crate::exec::runner::process::Backoff;

/// Time for all processes to stop. One that waits for I/O stops only when the I/O completes.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps a task frozen until it is dropped.
#[derive(Debug)]
pub(crate) struct Frozen {
    entry: Entry,
    marker: File,
}

impl Frozen {
    /// Returns whether the task has been frozen all the time.
    pub(crate) fn is_intact(&self) -> bool {
        is_linked(&self.marker)
            && self.entry.is_running()
            && self.entry.cgroup.as_ref().is_some_and(|it| it.is_frozen())
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Otherwise the lock goes with the file, and the supervisor thaws the task.
        if self.marker.unlock().is_ok() {
            self.entry.thaw_unless_held();
        }
    }
}

impl Entry {
    /// Freezes the task, and returns when all its processes have stopped.
    pub(crate) fn freeze(&self) -> Result<Frozen, String> {
        let cgroup =
            self.cgroup.as_ref().ok_or_else(|| needs("freezing a task", Isolator::Pids))?;
        let failure = |error: io::Error| format!("cannot freeze the task: {error}");
        let frozen = Frozen { entry: self.clone(), marker: self.lock_marker().map_err(failure)? };
        let (deadline, mut backoff) = (Instant::now() + FREEZE_TIMEOUT, Backoff::default());
        loop {
            // On v1 each write tries the remaining processes again.
            cgroup.set_frozen(true).map_err(failure)?;
            if cgroup.is_frozen() {
                return Ok(frozen);
            }
            if Instant::now() >= deadline {
                return Err(format!("the task did not freeze within {FREEZE_TIMEOUT:?}"));
            }
            backoff.wait();
        }
    }

    /// Thaws the task if it was frozen and nobody holds it any more. Returns whether it was frozen.
    pub(crate) fn thaw_unless_held(&self) -> bool {
        let (Some(cgroup), Ok(marker)) = (&self.cgroup, File::open(self.marker())) else {
            return false;
        };
        // After a failure the marker stays, so the supervisor tries again.
        if marker.try_lock().is_ok() && is_linked(&marker) && cgroup.set_frozen(false).is_ok() {
            let _removed = fs::remove_file(self.marker());
        }
        true
    }

    /// Thaws the task for a stop. Its holders find that their freeze is no longer intact.
    pub(crate) fn break_freeze(&self) {
        let Some(cgroup) = &self.cgroup else { return };
        // The marker goes first, so that a later freeze cannot hide the gap. Usually there is none.
        let _removed = fs::remove_file(self.marker());
        let _thawed = cgroup.set_frozen(false);
    }

    fn marker(&self) -> PathBuf {
        self.file.with_extension("frozen")
    }

    fn lock_marker(&self) -> io::Result<File> {
        loop {
            let marker = File::create(self.marker())?;
            marker.lock_shared()?;
            // A thaw may have removed the file before it was locked.
            if is_linked(&marker) {
                return Ok(marker);
            }
        }
    }
}

fn is_linked(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() > 0)
}
