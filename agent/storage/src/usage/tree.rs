//! Adds up the disk usage of a directory tree, like `du -x`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum number of entries visited per tree. Beyond it the result is a lower bound.
const ENTRIES_MAX: usize = 1_000_000;
/// Number of entries after which the walk pauses to leave I/O for tasks.
const ENTRIES_PER_PAUSE: usize = 4_096;
const PAUSE: Duration = Duration::from_millis(2);
const BLOCK_BYTES: u64 = 512;

/// The usage of everything below a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeUsage {
    /// The allocated bytes.
    pub bytes: u64,
    pub inodes: u64,
    /// The names that were visited.
    pub entries: usize,
    /// Whether the walk stopped at `ENTRIES_MAX` or could not read a directory.
    pub is_partial: bool,
}

/// Adds up a directory tree without crossing file systems or following links. A file with several
/// hard links counts once. Entries that disappear during the walk are skipped.
pub fn walk(root: &Path) -> TreeUsage {
    let mut usage = TreeUsage::default();
    let Ok(device) = fs::symlink_metadata(root).map(|found| found.dev()) else { return usage };
    let (mut folders, mut linked) = (vec![root.to_owned()], BTreeSet::new());
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(&folder).inspect_err(|error| {
            usage.is_partial |= error.kind() != std::io::ErrorKind::NotFound;
        });
        for entry in entries.into_iter().flatten().flatten() {
            usage.entries += 1;
            if usage.entries > ENTRIES_MAX {
                return TreeUsage { is_partial: true, ..usage };
            }
            if usage.entries.is_multiple_of(ENTRIES_PER_PAUSE) {
                thread::sleep(PAUSE);
            }
            let Some(found) = entry.metadata().ok().filter(|it| it.dev() == device) else {
                continue;
            };
            if found.is_dir() {
                folders.push(entry.path());
            } else if found.nlink() > 1 && !linked.insert(found.ino()) {
                continue;
            }
            usage.bytes += found.blocks() * BLOCK_BYTES;
            usage.inodes += 1;
        }
    }
    usage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_file_once_without_following_links() {
        let folder = tempfile::tempdir().unwrap();
        let volume = folder.path().join("v");
        fs::create_dir_all(volume.join("a/b")).unwrap();
        fs::write(volume.join("a/b/f"), vec![1; 100_000]).unwrap();
        fs::hard_link(volume.join("a/b/f"), volume.join("again")).unwrap();
        fs::write(folder.path().join("outside"), vec![1; 1_000_000]).unwrap();
        std::os::unix::fs::symlink(folder.path(), volume.join("link")).unwrap();
        let usage = walk(&volume);
        assert!((100_000..200_000).contains(&usage.bytes), "{}", usage.bytes);
        assert_eq!((usage.inodes, usage.is_partial), (4, false));
        assert_eq!(walk(&folder.path().join("nowhere")), TreeUsage::default());
    }
}
