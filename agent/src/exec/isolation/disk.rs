//! Measures an executor's sandbox and volumes, and finds those that exceed their size. The
//! supervisor does this, so that limits hold while the agent is down, and the agent reuses the
//! results.
//!
//! Rounds are up to five minutes apart if there are many files. A task that starts on an overfull
//! volume has one interval to delete data. Deleted files that are still open are not counted.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};

use super::limits::{Limitation, Limited, VolumeQuota, megabytes};
use crate::exec::frame::{read_file, write_file};
use crate::storage::usage::schedule::cooldown;
use crate::storage::usage::{INTERVAL, Walks, walk};

/// The file in a run directory with the latest size of the sandbox.
const USAGE_FILE: &str = "disk";
/// The file with the latest walks of the volumes, and the cooldown after them.
const WALKS_FILE: &str = "walks";
const BLOCK_BYTES: u64 = 512;

/// The settings of `disk/du`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskWatch {
    pub(crate) interval: Duration,
    /// Whether a breach ends the task. Otherwise usage is only reported.
    pub(crate) is_enforced: bool,
}

/// One round of measurements of an executor.
pub(crate) struct Survey<'a> {
    run_dir: &'a Path,
    started_at: Instant,
    sandbox_entries: usize,
    walks: Walks,
}

impl<'a> Survey<'a> {
    pub(crate) fn begin(run_dir: &'a Path) -> Self {
        Self { run_dir, started_at: Instant::now(), sandbox_entries: 0, walks: Walks::new() }
    }

    /// Measures the files and directories that count as the sandbox, and stores the result for the
    /// statistics. A `limit` of 0 is none.
    pub(crate) fn check_sandbox(&mut self, paths: &[PathBuf], limit: u64) -> Option<Limitation> {
        let size = |path: &PathBuf| match fs::symlink_metadata(path) {
            Ok(found) if found.is_dir() => {
                let tree = walk(path);
                self.sandbox_entries += tree.entries;
                tree.bytes
            }
            found => found.map_or(0, |found| found.blocks() * BLOCK_BYTES),
        };
        let used: u64 = paths.iter().map(size).sum();
        // The statistics may stay behind on a full disk.
        let _stored = write_file(&self.run_dir.join(USAGE_FILE), &used);
        breach("the sandbox", used, limit, "request more 'disk'").filter(|_| limit > 0)
    }

    pub(crate) fn check_volume(&mut self, volume: &VolumeQuota) -> Option<Limitation> {
        let (_, tree) = self
            .walks
            .entry(volume.path.clone())
            .or_insert_with(|| (SystemTime::now(), walk(&volume.path)));
        let subject = format!("volume '{}'", volume.id);
        breach(&subject, tree.bytes, volume.bytes, "grow the volume or delete data")
    }

    /// Stores the walks for the agent, and returns the minimum time until the next round.
    pub(crate) fn finish(self) -> Duration {
        let entries: usize = self.walks.values().map(|(_, tree)| tree.entries).sum();
        let cooldown = cooldown(self.started_at.elapsed(), self.sandbox_entries + entries);
        let file = self.run_dir.join(WALKS_FILE);
        // Without the file, the agent walks the volumes itself.
        if self.walks.is_empty() || write_file(&file, &(self.walks, cooldown)).is_err() {
            let _missing = fs::remove_file(&file);
        }
        cooldown
    }
}

/// Returns the walks of a run's supervisor, unless it measures much less often than the agent
/// would. Supervisors up to 0.4.0 store none.
pub(crate) fn recent_walks(run_dir: &Path) -> Option<Walks> {
    let file = run_dir.join(WALKS_FILE);
    let age = fs::metadata(&file).ok()?.modified().ok()?.elapsed().ok()?;
    let (walks, cooldown): (Walks, Duration) = read_file(&file).ok()??;
    (age / 2 <= cooldown.max(INTERVAL)).then_some(walks)
}

/// Returns the latest size of a run's sandbox.
pub(super) fn sandbox_bytes(run_dir: &Path) -> Option<u64> {
    read_file(&run_dir.join(USAGE_FILE)).ok().flatten()
}

fn breach(subject: &str, used_bytes: u64, limit: u64, remedy: &str) -> Option<Limitation> {
    (used_bytes > limit).then(|| {
        let (used, limit) = (megabytes(used_bytes), megabytes(limit));
        let message = format!("Disk limit exceeded: {subject} holds {used} of {limit}; {remedy}");
        Limitation { resource: Limited::Disk, used_bytes, message }
    })
}
