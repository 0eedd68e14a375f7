//! Measures the disk usage of each volume periodically on a background thread. A volume is a plain
//! directory, so its size is reported but not enforced.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tracing::{debug, warn};

use resources::resource::Resource;

use crate::core::event::VolumeKey;
use crate::storage::volumes::Volumes;

/// Time between measurements.
const INTERVAL: Duration = Duration::from_secs(15);
/// Maximum delay before measuring after the list of volumes changes.
const DELAY_AFTER_CHANGE: Duration = Duration::from_secs(1);
/// Maximum number of entries visited per volume. Beyond it the result is a lower bound.
const ENTRIES_MAX: usize = 1_000_000;
/// Number of entries after which the walk pauses to leave I/O for tasks.
const ENTRIES_PER_PAUSE: usize = 4_096;
const PAUSE: Duration = Duration::from_millis(2);
const BLOCK_BYTES: u64 = 512;
const MEGABYTE: u64 = 1 << 20;

/// The disk usage of all volumes.
pub(crate) type Usage = BTreeMap<VolumeKey, VolumeUsage>;

/// The disk usage of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VolumeUsage {
    /// The allocated bytes.
    pub(crate) bytes: u64,
    /// The declared size of the volume.
    pub(crate) limit_bytes: u64,
    /// Whether the walk stopped at `ENTRIES_MAX`.
    pub(crate) is_partial: bool,
}

impl VolumeUsage {
    /// Returns whether the volume exceeds its declared size.
    pub(crate) fn is_over_limit(self) -> bool {
        self.bytes > self.limit_bytes
    }
}

/// A handle to the measuring thread.
#[derive(Debug)]
pub(crate) struct UsageMonitor(mpsc::Sender<Vec<Resource>>);

impl UsageMonitor {
    /// Replaces the list of volumes to measure.
    pub(crate) fn set(&self, volumes: Vec<Resource>) {
        if self.0.send(volumes).is_err() {
            debug!("volumes are not measured any more");
        }
    }
}

/// Starts the measuring thread, which exits when the handle is dropped.
pub(crate) fn start(volumes: Volumes) -> std::io::Result<(UsageMonitor, watch::Receiver<Usage>)> {
    let (sender, updates) = mpsc::channel();
    let (usage_tx, usage) = watch::channel(Usage::new());
    let run = move || {
        let mut list: Vec<Resource> = Vec::new();
        let mut next_at = Instant::now() + INTERVAL;
        loop {
            match updates.recv_timeout(next_at.saturating_duration_since(Instant::now())) {
                Ok(next) => {
                    list = next;
                    next_at = next_at.min(Instant::now() + DELAY_AFTER_CHANGE);
                }
                Err(RecvTimeoutError::Timeout) => {
                    let found = measure(&volumes, &list, &usage_tx.borrow());
                    usage_tx.send_replace(found);
                    next_at = Instant::now() + INTERVAL;
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    };
    thread::Builder::new().name("agent-disk".to_owned()).spawn(run)?;
    Ok((UsageMonitor(sender), usage))
}

fn measure(volumes: &Volumes, list: &[Resource], before: &Usage) -> Usage {
    let mut usage = Usage::new();
    for volume in list {
        let (Some(key), Ok(path)) = (VolumeKey::of(volume), volumes.path_of(volume)) else {
            continue;
        };
        let megabytes = u64::try_from(volume.value.quantity().milli()).unwrap_or_default();
        let limit_bytes = megabytes.saturating_mul(MEGABYTE) / 1_000;
        let mut counter = Counter::default();
        counter.add(&path);
        let used = VolumeUsage {
            bytes: counter.bytes,
            limit_bytes,
            is_partial: counter.entries >= ENTRIES_MAX,
        };
        let was_over = before.get(&key).is_some_and(|used| used.is_over_limit());
        if used.is_over_limit() && !was_over {
            warn!(volume = %key, bytes = used.bytes, limit_bytes, "a volume is over its size");
        }
        usage.insert(key, used);
    }
    usage
}

#[derive(Default)]
struct Counter {
    bytes: u64,
    entries: usize,
}

impl Counter {
    /// Adds up a directory tree without crossing file systems or following links. Entries that
    /// disappear during the walk are skipped.
    fn add(&mut self, root: &Path) {
        let Ok(device) = fs::symlink_metadata(root).map(|found| found.dev()) else { return };
        let mut folders = vec![root.to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
                self.entries += 1;
                if self.entries >= ENTRIES_MAX {
                    return;
                }
                if self.entries.is_multiple_of(ENTRIES_PER_PAUSE) {
                    thread::sleep(PAUSE);
                }
                let Ok(found) = entry.metadata() else { continue };
                if found.dev() != device {
                    continue;
                }
                let bytes = found.blocks() * BLOCK_BYTES;
                if found.is_dir() {
                    self.bytes += bytes;
                    folders.push(entry.path());
                } else {
                    // Split a file's size among its hard links.
                    self.bytes += bytes / found.nlink().max(1);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_files_without_following_links() {
        let folder = tempfile::tempdir().unwrap();
        let volume = folder.path().join("v");
        fs::create_dir_all(volume.join("a/b")).unwrap();
        fs::write(volume.join("a/b/f"), vec![1; 100_000]).unwrap();
        fs::write(folder.path().join("outside"), vec![1; 1_000_000]).unwrap();
        std::os::unix::fs::symlink(folder.path(), volume.join("link")).unwrap();
        let mut counter = Counter::default();
        counter.add(&volume);
        assert!((100_000..400_000).contains(&counter.bytes), "{}", counter.bytes);
        let mut nothing = Counter::default();
        nothing.add(&folder.path().join("nowhere"));
        assert_eq!(nothing.bytes, 0);
    }
}
