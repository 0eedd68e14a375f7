//! Measures an executor's sandbox and volumes, and finds those that exceed their size.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::limits::{Limitation, Limited, VolumeQuota, megabytes};
use crate::exec::frame::{read_file, write_file};
use crate::storage::usage::walk;

/// The file in a run directory with the latest size of the sandbox.
const USAGE_FILE: &str = "disk";
const BLOCK_BYTES: u64 = 512;

/// The settings of `disk/du`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskWatch {
    pub(crate) interval: Duration,
    /// Whether a breach ends the task. Otherwise usage is only reported.
    pub(crate) is_enforced: bool,
}

/// Measures the files and directories that count as the sandbox, and stores the result for the
/// statistics. A `limit` of 0 is none.
pub(crate) fn check_sandbox(run_dir: &Path, paths: &[PathBuf], limit: u64) -> Option<Limitation> {
    let size = |path: &PathBuf| match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => walk(path).bytes,
        found => found.map_or(0, |found| found.blocks() * BLOCK_BYTES),
    };
    let used: u64 = paths.iter().map(size).sum();
    // The statistics may stay behind on a full disk.
    let _stored = write_file(&run_dir.join(USAGE_FILE), &used);
    breach("the sandbox", used, limit, "request more 'disk'").filter(|_| limit > 0)
}

pub(crate) fn check_volume(volume: &VolumeQuota) -> Option<Limitation> {
    let subject = format!("volume '{}'", volume.id);
    breach(&subject, walk(&volume.path).bytes, volume.bytes, "grow the volume or delete data")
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
