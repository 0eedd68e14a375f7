//! The places in which backups hold their copies of volumes, and btrfs subvolumes. The `btrfs`
//! program makes those, because its ioctls have no safe library interface.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use resources::resource::Resource;
use rustix::fs::AtFlags;
use tracing::warn;

use super::directory::{exists, inode_of, open_child};
use super::{Root, VolumeLocation, Volumes, stamp};
use crate::limits::VolumeEnforcement;
use crate::limits::run_in;

/// The directory at a disk's root for the files of running backups.
const STAGING: &str = ".staging";
const BTRFS_MAGIC: i128 = 0x9123_683e;
/// The inode number of the top directory of every subvolume.
const SUBVOLUME_INODE: u64 = 256;

impl Volumes {
    /// Returns the root of a volume's disk and its directory there; `None` for a MOUNT disk.
    pub fn disk_of(&self, volume: &Resource) -> Option<(PathBuf, PathBuf)> {
        let VolumeLocation::Directory { root, relative } = self.locate(volume).ok()? else {
            return None;
        };
        Some((root.clone(), root.join(relative)))
    }

    /// Returns this agent's staging directory on the disk with this root.
    pub fn staging(&self, root: &Path) -> PathBuf {
        root.join(STAGING).join(self.owner.as_str())
    }

    /// Lists the contents of this agent's staging directories.
    pub fn staged(&self) -> Vec<PathBuf> {
        let roots = self.roots.iter().filter(|(_, kind)| **kind == Root::Directories);
        let entries = roots.flat_map(|(root, _)| std::fs::read_dir(self.staging(root))).flatten();
        entries.flatten().map(|entry| entry.path()).collect()
    }

    /// On btrfs, makes a new volume's directory as a subvolume. Returns whether it did.
    pub(super) fn make_subvolume(&self, parent: &OwnedFd, name: &OsStr, path: &Path) -> bool {
        let is_plain = self.enforcement == VolumeEnforcement::None;
        if !(is_plain && is_btrfs(parent) && exists(parent, name) == Ok(false)) {
            return false;
        }
        if let Err(reason) = btrfs(&[&"subvolume", &"create", &path]) {
            warn!(reason, "the volume is a plain directory, so backups cannot use snapshots");
            return false;
        }
        // Without `openat2`, a subvolume looks like a mount and could not be used.
        open_child(parent, name).is_ok()
            || rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR).is_err()
    }
}

fn is_btrfs(directory: &OwnedFd) -> bool {
    rustix::fs::fstatfs(directory).is_ok_and(|it| i128::from(it.f_type) == BTRFS_MAGIC)
}

pub fn is_subvolume(directory: &OwnedFd) -> bool {
    is_btrfs(directory) && inode_of(directory).is_ok_and(|(_, inode)| inode == SUBVOLUME_INODE)
}

/// Makes a snapshot without the volume's stamp. It is writable, so that an agent that is not root
/// can remove it like a directory.
pub fn snapshot(volume: &Path, copy: &Path) -> Result<(), String> {
    btrfs(&[&"subvolume", &"snapshot", &volume, &copy])?;
    let _absent = rustix::fs::removexattr(copy, stamp::attribute_name());
    Ok(())
}

/// Removes a snapshot in one step, which usually only root may do.
pub fn delete_snapshot(copy: &Path) -> Result<(), String> {
    btrfs(&[&"subvolume", &"delete", &copy])
}

fn btrfs(arguments: &[&dyn AsRef<OsStr>]) -> Result<(), String> {
    run_in(Path::new("/"), Stdio::null(), &[0], "btrfs", arguments).map(drop)
}
