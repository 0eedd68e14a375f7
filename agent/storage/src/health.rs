//! Tests whether a disk accepts writes, and tells a failed disk from one that is full or missing,
//! is mounted read-only, denies access, or lacks a feature.
//!
//! A file system without `O_TMPFILE`, such as NFS, gets no test write. It counts as failed only if
//! the kernel has made it read-only, or if its root cannot be opened and synced.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::mounts;

/// The errors of a broken device, a corrupt or read-only file system, and a lost file server.
const FAILURES: [Errno; 11] = [
    Errno::IO,
    Errno::ROFS,
    Errno::UCLEAN,
    Errno::BADMSG,
    Errno::SHUTDOWN,
    Errno::NXIO,
    Errno::NODEV,
    Errno::NOMEDIUM,
    Errno::REMOTEIO,
    Errno::STALE,
    Errno::NOTCONN,
];

/// Returns whether an error means that the disk has failed.
pub(crate) fn is_failure(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| FAILURES.contains(&errno))
}

/// Returns the error of the disk that has this directory, if it has failed. Blocks while it hangs.
pub fn failure(directory: &Path) -> Option<io::Error> {
    match write(directory) {
        // The write has proved nothing, so a weaker test decides.
        Err(error) if !is_failure(&error) => sync(directory),
        result => result,
    }
    .err()
    .filter(is_failure)
}

/// Like [`failure`], for a disk that has only volumes. An operator may mount it read-only.
pub fn volume_disk_failure(directory: &Path) -> Option<io::Error> {
    let error = failure(directory)?;
    let is_intended = error.kind() == io::ErrorKind::ReadOnlyFilesystem
        && mounts::is_read_only(directory).unwrap_or(false);
    if is_intended { sync(directory).err().filter(is_failure) } else { Some(error) }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Writes and syncs a file without a name, because the root of a MOUNT disk is also its volume.
fn write(directory: &Path) -> io::Result<()> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(directory, flags, Mode::WUSR)?);
    file.write_all(&[0])?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_missing_or_lacks_a_feature_has_not_failed() {
        let folder = tempfile::tempdir().unwrap();
        // procfs has neither unnamed files nor fsync.
        for path in [folder.path(), &folder.path().join("missing"), Path::new("/proc")] {
            assert!(failure(path).is_none(), "{path:?}");
        }
        assert!(!is_failure(&Errno::NOSPC.into()) && is_failure(&Errno::ROFS.into()));
    }
}
