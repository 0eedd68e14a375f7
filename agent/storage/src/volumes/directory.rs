//! Directory operations on file descriptors below a trusted root. They follow no symbolic links and
//! cross no mount points, and new directories are durable on return.

use std::ffi::{CString, OsStr};
use std::os::fd::OwnedFd;
use std::path::{Component, Path};

use agent_core::event::Marker;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags};
use rustix::io::Errno;

/// For sandboxes and container images. `deletion.rs` removes the files of volumes.
pub use super::removal::remove;
use crate::failpoint;

pub(super) const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC).union(OFlags::RDONLY);
/// Resolution flags that forbid symbolic links and mount points, including bind mounts.
const BELOW: ResolveFlags =
    ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_XDEV);
/// Permissions of the directories above a volume, through which its task's user must pass.
const TRAVERSABLE: Mode = Mode::from_raw_mode(0o755);

/// The handling of a missing directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfMissing {
    /// Create it with mode 0755.
    Make,
    /// Create it with mode 0700.
    MakePrivate,
    Fail,
}

pub fn open_root(root: &Path) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(root, DIRECTORY, Mode::empty())
}

pub(super) fn open_child(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<OwnedFd> {
    match rustix::fs::openat2(parent, name, DIRECTORY, Mode::empty(), BELOW) {
        // Fallback for kernels before 5.6 and sandboxes that block `openat2`.
        Err(Errno::NOSYS | Errno::PERM) => {
            let flags = DIRECTORY.union(OFlags::NOFOLLOW);
            let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
            let is_same_device = inode_of(parent)?.0 == inode_of(&directory)?.0;
            if is_same_device { Ok(directory) } else { Err(Errno::XDEV) }
        }
        opened => opened,
    }
}

/// Device and inode number.
#[expect(clippy::useless_conversion, reason = "the width of st_dev differs between platforms")]
pub(super) fn inode_of(file: &OwnedFd) -> rustix::io::Result<(u64, u64)> {
    let stat = rustix::fs::fstat(file)?;
    Ok((u64::from(stat.st_dev), u64::from(stat.st_ino)))
}

pub(super) fn marker_of(file: &OwnedFd) -> rustix::io::Result<Marker> {
    let (device, inode) = inode_of(file)?;
    let stat = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok();
    let created = stat
        .filter(|stat| stat.stx_mask & StatxFlags::BTIME.bits() != 0)
        .map_or(0, |s| (s.stx_btime.tv_sec.cast_unsigned() << 30) | u64::from(s.stx_btime.tv_nsec));
    // ext4, Btrfs and tmpfs derive this id from their UUID; XFS and others give the device number.
    let file_system = rustix::fs::fstatvfs(file)?.f_fsid;
    let birth = if file_system == device { created } else { created ^ file_system };
    Ok(Marker { device, inode, birth: (birth != 0).then_some(birth) })
}

/// Returns whether the kernel tells mount roots from other directories, as it does since Linux 5.8.
#[must_use]
pub fn detects_mount_roots() -> bool {
    let stat = rustix::fs::statx(rustix::fs::CWD, "/", AtFlags::empty(), StatxFlags::empty());
    stat.is_ok_and(|it| it.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT))
}

/// Returns true only if the kernel confirms that this directory is not a mount root.
pub fn is_unmounted(directory: &OwnedFd) -> bool {
    let stat = rustix::fs::statx(directory, "", AtFlags::EMPTY_PATH, StatxFlags::empty());
    let unset = stat.map(|stat| stat.stx_attributes_mask.difference(stat.stx_attributes));
    unset.is_ok_and(|unset| unset.contains(StatxAttributes::MOUNT_ROOT))
}

/// Opens the parent of `relative`, one component at a time.
pub(super) fn open_parent(
    root: &Path,
    relative: &Path,
    missing: IfMissing,
) -> rustix::io::Result<OwnedFd> {
    let mut directory = open_root(root)?;
    let parents = relative.parent().unwrap_or(Path::new("")).components();
    for (depth, component) in parents.enumerate() {
        let Component::Normal(name) = component else { return Err(Errno::INVAL) };
        directory = match open_child(&directory, name) {
            Err(Errno::NOENT) if missing != IfMissing::Fail => {
                // The first step may be `volumes`, which tasks pass through.
                let is_private = missing == IfMissing::MakePrivate && depth > 0;
                make_child(&directory, name, if is_private { Mode::RWXU } else { TRAVERSABLE })?;
                open_child(&directory, name)?
            }
            opened => opened?,
        };
    }
    Ok(directory)
}

/// Opens `relative`. A symbolic link gives `LOOP` on every kernel.
pub(super) fn open_path(root: &Path, relative: &Path) -> rustix::io::Result<OwnedFd> {
    let name = relative.file_name().ok_or(Errno::INVAL)?;
    let parent = open_parent(root, relative, IfMissing::Fail)?;
    match kind_of(&parent, name)? {
        FileType::Directory => open_child(&parent, name),
        FileType::Symlink => Err(Errno::LOOP),
        _ => Err(Errno::NOTDIR),
    }
}

/// Durably creates a directory with this mode, regardless of the umask. Returns whether it is new.
pub(super) fn make_child(parent: &OwnedFd, name: &OsStr, mode: Mode) -> rustix::io::Result<bool> {
    let is_new = match rustix::fs::mkdirat(parent, name, mode) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(errno) => return Err(errno),
    };
    if is_new && mode != Mode::RWXU {
        rustix::fs::fchmod(open_child(parent, name)?, mode)?;
    }
    failpoint::pass("a directory is made");
    rustix::fs::fsync(parent)?;
    failpoint::pass("its parent is synced");
    Ok(is_new)
}

/// Opens a directory, creating it if needed, and sets its mode to 0700.
pub(super) fn make_private(parent: &OwnedFd, name: &OsStr) -> rustix::io::Result<OwnedFd> {
    make_child(parent, name, Mode::RWXU)?;
    let directory = open_child(parent, name)?;
    restrict_to_owner(&directory);
    Ok(directory)
}

/// Sets the mode to 0700. A failure is only logged, because the directory remains usable.
pub(super) fn restrict_to_owner(directory: &OwnedFd) {
    if let Err(errno) = rustix::fs::fchmod(directory, Mode::RWXU) {
        tracing::warn!(%errno, "cannot close a directory to other users");
    }
}

/// Makes the agent's user the owner of a directory again, with mode 0700.
pub(super) fn reclaim(directory: &OwnedFd) {
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
    if let Err(errno) = rustix::fs::fchown(directory, Some(uid), Some(gid)) {
        tracing::warn!(%errno, "cannot take a directory back from its last user");
    }
    restrict_to_owner(directory);
}

/// Returns `name`, or `name.<n>` if that is taken.
pub(super) fn unused_name(directory: &OwnedFd, name: &str) -> rustix::io::Result<String> {
    let mut candidate = name.to_owned();
    let mut n = 0_u32;
    while exists(directory, OsStr::new(&candidate))? {
        n += 1;
        candidate = format!("{name}.{n}");
    }
    Ok(candidate)
}

/// Returns whether an entry of any type has this name.
pub(super) fn exists(directory: &OwnedFd, name: &OsStr) -> rustix::io::Result<bool> {
    match kind_of(directory, name) {
        Ok(_) => Ok(true),
        Err(Errno::NOENT) => Ok(false),
        Err(errno) => Err(errno),
    }
}

/// Returns the type of an entry without following links.
fn kind_of(directory: &OwnedFd, name: impl rustix::path::Arg) -> rustix::io::Result<FileType> {
    let stat = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode))
}

/// Returns the names of at most `limit` entries.
pub(super) fn list_entries(directory: &OwnedFd, limit: usize) -> rustix::io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(entry.file_name().to_owned());
            if names.len() == limit {
                break;
            }
        }
    }
    Ok(names)
}
