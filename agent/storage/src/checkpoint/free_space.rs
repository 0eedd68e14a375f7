//! Monitors free space on the work directory's disk, which tasks share with the agent. The file
//! `headroom` reserves some space. It is deleted when the disk fills up, so that supervisors and
//! the log can still write, and is recreated when there is space again.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use tracing::{debug, error, info};

/// Size of the reserve file.
const HEADROOM_BYTES: u64 = 2 << 20;
/// The disk is full if bytes or inodes fall below this.
const FULL: FreeSpace = FreeSpace { bytes: 1 << 20, inodes: 16 };
/// A full disk accepts new work again once it has this much free.
const RECOVERED: FreeSpace = FreeSpace { bytes: 2 << 20, inodes: 32 };
/// Enough free space for the reserve file as well.
const AMPLE: FreeSpace =
    FreeSpace { bytes: RECOVERED.bytes + HEADROOM_BYTES, inodes: RECOVERED.inodes };

/// The free space of a disk for users other than root.
#[derive(Debug, Clone, Copy)]
struct FreeSpace {
    bytes: u64,
    inodes: u64,
}

impl FreeSpace {
    fn of(directory: impl AsFd) -> io::Result<Self> {
        let disk = rustix::fs::fstatvfs(directory)?;
        // A total of zero means that the file system has no such limit.
        let available = |total, free| if total == 0 { u64::MAX } else { free };
        Ok(Self {
            bytes: available(disk.f_blocks, disk.f_bavail.saturating_mul(disk.f_frsize)),
            inodes: available(disk.f_files, disk.f_favail),
        })
    }

    fn covers(self, needed: Self) -> bool {
        self.bytes >= needed.bytes && self.inodes >= needed.inodes
    }
}

/// Returns whether the directory's disk is full or nearly full.
pub(crate) fn is_short_of_space(directory: impl AsFd) -> bool {
    FreeSpace::of(directory).is_ok_and(|free| !free.covers(AMPLE))
}

/// Deletes the reserve file. Returns whether it existed.
pub(super) fn release(work_dir: &Path) -> bool {
    fs::remove_file(path_of(work_dir)).is_ok()
}

fn path_of(work_dir: &Path) -> PathBuf {
    work_dir.join("headroom")
}

/// The state of the work directory's disk.
#[derive(Debug)]
pub struct Headroom {
    work_dir: PathBuf,
    /// While the disk is full, the free space needed to leave that state.
    required_free: Option<FreeSpace>,
}

impl Headroom {
    pub fn new(work_dir: &Path) -> Self {
        Self { work_dir: work_dir.to_owned(), required_free: None }
    }

    /// Returns the result of the last check.
    pub fn is_full(&self) -> bool {
        self.required_free.is_some()
    }

    /// Measures the disk, and releases or reserves the headroom.
    pub fn check(&mut self) {
        let free = match File::open(&self.work_dir).and_then(FreeSpace::of) {
            Ok(free) => free,
            Err(error) => return debug!(%error, "cannot measure the work directory's disk"),
        };
        match self.required_free {
            None if !free.covers(FULL) => {
                // Freeing the reserve must not by itself end the full state.
                self.required_free = Some(if release(&self.work_dir) { AMPLE } else { RECOVERED });
                error!(
                    work_dir = %self.work_dir.display(), free.bytes, free.inodes,
                    "the disk is full: new tasks and volumes are refused until space is freed"
                );
            }
            Some(required) if free.covers(required) => {
                self.required_free = None;
                info!(free.bytes, "the disk has space again: new tasks and volumes are accepted");
            }
            Some(_) | None => {}
        }
        if free.covers(AMPLE)
            && let Err(error) = self.reserve()
        {
            debug!(%error, "cannot reserve headroom");
        }
    }

    fn reserve(&self) -> io::Result<()> {
        let path = path_of(&self.work_dir);
        if fs::metadata(&path).is_ok_and(|file| file.len() >= HEADROOM_BYTES) {
            return Ok(());
        }
        let mut options = File::options();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
        match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, HEADROOM_BYTES) {
            Err(Errno::NOTSUP) => {
                io::copy(&mut io::Read::take(io::repeat(0xA5), HEADROOM_BYTES), &mut file)?;
                file.flush()
            }
            allocated => Ok(allocated?),
        }
    }
}
