//! Reads a tree that a task may be changing. Each directory comes before its contents, and names
//! are sorted, so entries appear in the order of `Path`.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{self, Dir, FileType, Mode, OFlags, SeekFrom, Statx, StatxAttributes};
use rustix::io::Errno;

use super::entry::{Attributes, Entry, Inode, Kind};
use super::{BLOCK_BYTES, DEPTH_MAX, PATH_BYTES_MAX, at, unsupported};

/// The maximum number of entries in one directory.
const NAMES_MAX: usize = 10_000_000;
/// The maximum number of files with several names.
const LINKED_FILES_MAX: usize = 10_000_000;
/// No file system has a hole in a file of up to this size, unless it is all hole.
pub(super) const SECTOR_BYTES: u64 = 512;
pub(super) const LOST_AND_FOUND: &str = "lost+found";

/// An entry of which only the status has been read.
pub(super) struct Node<'a> {
    pub(super) path: &'a Path,
    pub(super) stat: Statx,
    /// An earlier name of the same file.
    pub(super) linked_to: Option<&'a OsStr>,
    inode: Inode<'a>,
}

/// Returns whether it has recorded the node, so that later hard links can refer to it.
type Visitor<'a> = &'a mut dyn FnMut(&Node<'_>) -> io::Result<bool>;

/// Visits the root and everything below it. Returns the number of entries that vanished first.
pub(super) fn walk(root: &OwnedFd, visit: Visitor<'_>) -> io::Result<u64> {
    let mut walker = Walker { visit, first_names: HashMap::new(), vanished: 0 };
    walker.directory(root.as_fd(), Path::new(""), 0)?;
    Ok(walker.vanished)
}

struct Walker<'a> {
    visit: Visitor<'a>,
    /// The first path of each file with several names, by device and inode number.
    first_names: HashMap<(u32, u64), OsString>,
    vanished: u64,
}

impl Walker<'_> {
    fn directory(&mut self, open: BorrowedFd<'_>, path: &Path, depth: usize) -> io::Result<()> {
        let inode = Inode::Open(open);
        let stat = inode.stat()?;
        (self.visit)(&Node { path, stat, linked_to: None, inode }).map_err(at(path))?;
        let names = if depth == 0 { root_names(open) } else { sorted_names(open) };
        for name in names.map_err(at(path))? {
            let path = path.join(&name);
            if let Some(child) = self.child(open, &name, &path, depth + 1).map_err(at(&path))? {
                self.directory(child.as_fd(), &path, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Visits an entry, or opens it if it is a directory.
    fn child(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &OsStr,
        path: &Path,
        depth: usize,
    ) -> io::Result<Option<OwnedFd>> {
        check_length(path, depth)?;
        let inode = Inode::Named(parent, name);
        let Some(stat) = unless_vanished(inode.stat().map_err(Into::into))? else {
            self.vanished += 1;
            return Ok(None);
        };
        check_not_mounted(&stat)?;
        if file_type(&stat) == FileType::Directory {
            let child = unless_vanished(open_directory(parent, name))?;
            self.vanished += u64::from(child.is_none());
            return Ok(child);
        }
        let id = (stat.stx_nlink > 1).then_some((stat.stx_dev_minor, stat.stx_ino));
        let linked_to = id.and_then(|id| self.first_names.get(&id)).map(OsString::as_os_str);
        let is_first = linked_to.is_none();
        if (self.visit)(&Node { path, stat, linked_to, inode })?
            && let Some(id) = id.filter(|_| is_first)
        {
            if self.first_names.len() == LINKED_FILES_MAX {
                return Err(unsupported(format!("more than {LINKED_FILES_MAX} hard-linked files")));
            }
            self.first_names.insert(id, path.into());
        }
        Ok(None)
    }
}

impl Node<'_> {
    /// Reads the entry, and opens it if it is a regular file. Returns `None` if it has vanished.
    pub(super) fn read(&self) -> io::Result<Option<(Entry, Option<Contents>)>> {
        unless_vanished(self.read_existing())
    }

    fn read_existing(&self) -> io::Result<(Entry, Option<Contents>)> {
        let entry = |kind, attributes| Entry { path: self.path.into(), kind, attributes };
        if let Some(first) = self.linked_to {
            let attributes = self.inode.attributes(&self.stat)?;
            let attributes = Attributes { xattrs: [].into(), ..attributes };
            return Ok((entry(Kind::HardLink(first.into()), attributes), None));
        }
        let (major, minor) = (self.stat.stx_rdev_major, self.stat.stx_rdev_minor);
        let kind = match (file_type(&self.stat), self.inode) {
            (_, Inode::Open(_)) => Kind::Directory,
            (FileType::RegularFile, Inode::Named(parent, name)) => {
                let contents = Contents::open(parent, name, self.stat)?;
                let attributes = Inode::Open(contents.file.as_fd()).attributes(&self.stat)?;
                return Ok((entry(Kind::File(self.stat.stx_size), attributes), Some(contents)));
            }
            (FileType::Symlink, Inode::Named(parent, name)) => {
                let target = fs::readlinkat(parent, name, Vec::new());
                // `INVAL` means that something else has replaced the link.
                let target =
                    target.map_err(|it| if it == Errno::INVAL { Errno::NOENT } else { it });
                Kind::Symlink(OsString::from_vec(target?.into_bytes()))
            }
            (FileType::Fifo, _) => Kind::Fifo,
            (FileType::Socket, _) => Kind::Socket,
            (FileType::CharacterDevice, _) => Kind::CharDevice(major, minor),
            (FileType::BlockDevice, _) => Kind::BlockDevice(major, minor),
            (FileType::Directory | FileType::Unknown, _) => {
                return Err(unsupported("unknown file type"));
            }
        };
        Ok((entry(kind, self.inode.attributes(&self.stat)?), None))
    }
}

/// The data of a regular file, up to the length that it had when it was listed.
pub(super) struct Contents {
    pub(super) file: File,
    stat: Statx,
}

impl Contents {
    fn open(parent: BorrowedFd<'_>, name: &OsStr, stat: Statx) -> io::Result<Self> {
        // `NONBLOCK` keeps a FIFO that has replaced the file from blocking the call.
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(fs::openat(parent, name, flags, Mode::empty())?);
        let opened = Inode::Open(file.as_fd()).stat()?;
        if opened.stx_ino != stat.stx_ino || file_type(&opened) != FileType::RegularFile {
            return Err(Errno::NOENT.into());
        }
        Ok(Self { file, stat })
    }

    /// Returns the first range of data at or after an offset.
    pub(super) fn extent_from(&self, offset: u64) -> io::Result<Option<Range<u64>>> {
        let size = self.stat.stx_size;
        if size <= 8 * SECTOR_BYTES && self.stat.stx_blocks * SECTOR_BYTES >= size {
            return Ok((offset < size).then_some(offset..size));
        }
        first_extent(&self.file, offset..size)
    }

    /// Reads a range in pieces that do not cross a multiple of `BLOCK_BYTES`. Data that a
    /// truncation has removed reads as zeros.
    pub(super) fn read(
        &self,
        range: Range<u64>,
        buffer: &mut [u8],
        mut each: impl FnMut(u64, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut offset = range.start;
        while offset < range.end {
            let end = range.end.min((offset + 1).next_multiple_of(BLOCK_BYTES as u64));
            let piece = &mut buffer[..usize::try_from(end - offset).unwrap_or(BLOCK_BYTES)];
            match self.file.read_exact_at(piece, offset) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => piece.fill(0),
                read => read?,
            }
            each(offset, piece)?;
            offset = end;
        }
        Ok(())
    }

    /// Returns whether the file has visibly changed since it was listed.
    pub(super) fn has_changed(&self) -> io::Result<bool> {
        let version = |it: &Statx| (it.stx_size, it.stx_ctime.tv_sec, it.stx_ctime.tv_nsec);
        Ok(version(&Inode::Open(self.file.as_fd()).stat()?) != version(&self.stat))
    }
}

/// Returns the first part of a range that is not a hole.
pub(super) fn first_extent(file: &File, range: Range<u64>) -> io::Result<Option<Range<u64>>> {
    if range.is_empty() {
        return Ok(None);
    }
    let extent = fs::seek(file, SeekFrom::Data(range.start))
        .and_then(|start| Ok(start..fs::seek(file, SeekFrom::Hole(start))?));
    match extent {
        Ok(extent) => Ok(Some(extent.start..extent.end.min(range.end)).filter(|it| !it.is_empty())),
        Err(Errno::NXIO) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Opens a subdirectory. A symbolic link gives `NotADirectory`.
pub(super) fn open_directory(parent: impl AsFd, name: &OsStr) -> io::Result<OwnedFd> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = fs::openat(parent, name, flags, Mode::empty())?;
    check_not_mounted(&Inode::Open(directory.as_fd()).stat()?)?;
    Ok(directory)
}

/// Lists a volume's root. The empty `lost+found` of a whole disk belongs to the file system.
pub(super) fn root_names(root: BorrowedFd<'_>) -> io::Result<Vec<OsString>> {
    let mut names = sorted_names(root)?;
    if is_mount_root(&Inode::Open(root).stat()?) {
        let found = open_directory(root, LOST_AND_FOUND.as_ref());
        let is_unused = match found.and_then(|found| sorted_names(found.as_fd())) {
            Ok(recovered) => recovered.is_empty(),
            Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
        };
        names.retain(|name| !(is_unused && name == LOST_AND_FOUND));
    }
    Ok(names)
}

pub(super) fn sorted_names(directory: BorrowedFd<'_>) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if names.len() == NAMES_MAX {
            return Err(unsupported(format!("a directory has more than {NAMES_MAX} entries")));
        } else if !matches!(name, b"." | b"..") {
            names.push(OsStr::from_bytes(name).to_owned());
        }
    }
    names.sort_unstable();
    Ok(names)
}

pub(super) fn file_type(stat: &Statx) -> FileType {
    FileType::from_raw_mode(stat.stx_mode.into())
}

pub(super) fn is_mount_root(stat: &Statx) -> bool {
    stat.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
}

fn check_not_mounted(stat: &Statx) -> io::Result<()> {
    if is_mount_root(stat) {
        return Err(unsupported("another file system is mounted there; unmount it first"));
    }
    Ok(())
}

pub(super) fn check_length(path: &Path, depth: usize) -> io::Result<()> {
    if depth > DEPTH_MAX || path.as_os_str().len() > PATH_BYTES_MAX {
        let limits = format!("{DEPTH_MAX} components and {PATH_BYTES_MAX} bytes");
        return Err(unsupported(format!("the path exceeds the limit of {limits}")));
    }
    Ok(())
}

/// Maps the errors for an entry that was removed or replaced to `None`.
fn unless_vanished<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO) => Ok(None),
            _ => Err(error),
        },
    }
}
