//! An entry of a tree, and the system calls that read and set its attributes.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{
    self, AtFlags, Gid, Mode, Statx, StatxFlags, Timespec, Timestamps, UTIME_OMIT, Uid, XattrFlags,
};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::unsupported;

/// The kernel's limit on an extended attribute's value, and on the list of names.
const XATTR_BYTES_MAX: usize = 64 << 10;
/// The maximum size of all extended attributes of an entry.
const XATTRS_BYTES_MAX: usize = 512 << 10;

/// A file, directory, link or special file, without its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The path below the root; empty for the root. Serde rejects a `PathBuf` that is not UTF-8.
    pub(super) path: OsString,
    pub(super) kind: Kind,
    pub(super) attributes: Attributes,
}

impl Entry {
    pub(super) fn path(&self) -> &Path {
        Path::new(&self.path)
    }
}

/// The type of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Directory,
    /// A regular file with this length, including holes.
    File(u64),
    Symlink(OsString),
    /// Another name of the earlier entry with this path.
    HardLink(OsString),
    Fifo,
    Socket,
    /// The major and minor number.
    CharDevice(u32, u32),
    BlockDevice(u32, u32),
}

/// The metadata that a copy keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attributes {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The permission bits.
    pub(super) mode: u32,
    /// Seconds since 1970, and nanoseconds.
    pub(super) mtime: (i64, u32),
    /// Extended attributes, which include ACLs and file capabilities.
    pub(super) xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Refers to an entry without following a link.
#[derive(Debug, Clone, Copy)]
pub(super) enum Inode<'a> {
    Open(BorrowedFd<'a>),
    /// A link or special file, which must not be opened, by its directory and name.
    Named(BorrowedFd<'a>, &'a OsStr),
}

impl Inode<'_> {
    pub(super) fn stat(self) -> rustix::io::Result<Statx> {
        let wanted = StatxFlags::BASIC_STATS;
        match self {
            Self::Open(file) => fs::statx(file, c"", AtFlags::EMPTY_PATH, wanted),
            Self::Named(parent, name) => {
                fs::statx(parent, name, AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT, wanted)
            }
        }
    }

    /// Reads the attributes, given the result of `stat`.
    pub(super) fn attributes(self, stat: &Statx) -> io::Result<Attributes> {
        let (mut xattrs, mut total) = (BTreeMap::new(), 0);
        for name in self.xattr_names()? {
            let mut value = vec![0; XATTR_BYTES_MAX];
            let length = match self {
                Self::Open(file) => fs::fgetxattr(file, &name[..], &mut value[..]),
                Self::Named(parent, own) => {
                    fs::lgetxattr(proc_path(parent, own), &name[..], &mut value[..])
                }
            };
            let length = match length {
                Err(Errno::NODATA) => continue,
                length => length?,
            };
            total += name.len() + length;
            if total > XATTRS_BYTES_MAX {
                return Err(unsupported("its extended attributes exceed the limit of 512 KiB"));
            }
            xattrs.insert(name, value[..length].to_vec());
        }
        Ok(Attributes {
            uid: stat.stx_uid,
            gid: stat.stx_gid,
            mode: u32::from(stat.stx_mode) & 0o7777,
            mtime: (stat.stx_mtime.tv_sec, stat.stx_mtime.tv_nsec),
            xattrs,
        })
    }

    /// Sets all attributes. Returns false if the owner was left because this process is not root.
    pub(super) fn set_attributes(self, wanted: &Attributes, kind: &Kind) -> io::Result<bool> {
        // The owner comes first, because changing it clears set-user-id bits and capabilities.
        let is_owned = self.set_owner(wanted)?;
        self.set_xattrs(&wanted.xattrs)?;
        // A set-id bit was meant for the original owner, not for the agent's user.
        let mode = Mode::from_raw_mode(wanted.mode & if is_owned { 0o7777 } else { 0o1777 });
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: wanted.mtime.0, tv_nsec: wanted.mtime.1.into() },
        };
        match self {
            Self::Open(file) => {
                fs::fchmod(file, mode)?;
                fs::futimens(file, &times)?;
            }
            Self::Named(parent, name) => {
                if !matches!(kind, Kind::Symlink(_)) {
                    fs::chmodat(parent, name, mode, AtFlags::empty())?;
                }
                fs::utimensat(parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?;
            }
        }
        Ok(is_owned)
    }

    fn set_owner(self, &Attributes { uid, gid, .. }: &Attributes) -> io::Result<bool> {
        if uid == u32::MAX || gid == u32::MAX {
            return Err(unsupported(format!("{uid}:{gid} is not a valid owner")));
        }
        let (user, group) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
        let changed = match self {
            Self::Open(file) => fs::fchown(file, user, group),
            Self::Named(parent, name) => {
                fs::chownat(parent, name, user, group, AtFlags::SYMLINK_NOFOLLOW)
            }
        };
        match changed {
            Ok(()) => Ok(true),
            Err(Errno::PERM) if !rustix::process::geteuid().is_root() => Ok(false),
            Err(errno) => Err(failure(errno, &format!("set the owner {uid}:{gid}"))),
        }
    }

    /// Also removes other attributes, such as an ACL inherited from the directory.
    fn set_xattrs(self, wanted: &BTreeMap<Vec<u8>, Vec<u8>>) -> io::Result<()> {
        for name in self.xattr_names()?.iter().filter(|name| !wanted.contains_key(*name)) {
            match self {
                Self::Open(file) => fs::fremovexattr(file, &name[..])?,
                Self::Named(parent, own) => fs::lremovexattr(proc_path(parent, own), &name[..])?,
            }
        }
        for (name, value) in wanted.iter().filter(|(name, _)| is_portable(name)) {
            let flags = XattrFlags::empty();
            let set = match self {
                Self::Open(file) => fs::fsetxattr(file, &name[..], value, flags),
                Self::Named(parent, own) => {
                    fs::lsetxattr(proc_path(parent, own), &name[..], value, flags)
                }
            };
            let name = OsStr::from_bytes(name);
            set.map_err(|errno| failure(errno, &format!("set the extended attribute {name:?}")))?;
        }
        Ok(())
    }

    fn xattr_names(self) -> io::Result<Vec<Vec<u8>>> {
        let list = |buffer: &mut [u8]| match self {
            Self::Open(file) => fs::flistxattr(file, buffer),
            Self::Named(parent, name) => fs::llistxattr(proc_path(parent, name), buffer),
        };
        // Most entries have none, and the list of any other does not fit into one byte.
        if matches!(list(&mut [0]), Ok(0) | Err(Errno::NOTSUP)) {
            return Ok(Vec::new());
        }
        let mut buffer = vec![0; XATTR_BYTES_MAX];
        let length = list(&mut buffer)?;
        let names = buffer[..length].split(|byte| *byte == 0);
        Ok(names.filter(|name| !name.is_empty() && is_portable(name)).map(Vec::from).collect())
    }
}

/// Returns false for attributes that belong to the place and not to the data: a volume's marks,
/// and the label that the host's security policy assigns.
fn is_portable(name: &[u8]) -> bool {
    !matches!(
        name,
        b"trusted.holdfast.made"
            | b"trusted.holdfast.given"
            | b"user.holdfast.made"
            | b"security.selinux"
    )
}

/// The calls for extended attributes have no `*at` form, so this path names the directory.
fn proc_path(parent: BorrowedFd<'_>, name: &OsStr) -> PathBuf {
    Path::new(&format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name)
}

/// Describes a failed action. One that this host does not permit counts as unsupported input.
pub(super) fn failure(errno: Errno, action: &str) -> io::Error {
    let error = io::Error::from(errno);
    let message = format!("cannot {action}: {error}");
    match errno {
        Errno::PERM | Errno::NOTSUP | Errno::RANGE | Errno::TOOBIG => unsupported(message),
        _ => io::Error::new(error.kind(), message),
    }
}
