//! Writes a tree from untrusted entries. Every call names one component relative to an open
//! directory, so nothing is written through a link or outside the root. The root is closed to
//! other users until the tree is complete.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, Advice, AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use super::entry::{Attributes, Entry, Inode, Kind, failure};
use super::walk::{SECTOR_BYTES, check_length, file_type, first_extent, open_directory};
use super::{BLOCK_BYTES, Summary, at, invalid};
use crate::storage::volumes::deletion::{Files, Reason, remove_volume_files};

/// The least that an entry counts towards the size limit, about the size of an inode.
const ENTRY_BYTES_MIN: u64 = 256;
/// A large file's writeback starts after this many bytes, so that the final sync is short.
const WRITEBACK_BYTES: u64 = 16 << 20;
/// The largest block size that is assumed. ZFS and NFS report larger ones than they allocate.
const DISK_BLOCK_BYTES_MAX: u64 = 4_096;
const PRIVATE_FILE: Mode = Mode::RUSR.union(Mode::WUSR);

/// Limits on the content of a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The maximum amount of data, without holes.
    pub(crate) bytes_max: u64,
    /// Whether symbolic links may point outside the tree. They are never followed either way.
    pub(crate) allows_external_links: bool,
}

struct OpenDirectory {
    descriptor: OwnedFd,
    attributes: Attributes,
    /// The part of its disk space that has been counted.
    allocated: u64,
}

pub(super) struct Builder {
    /// The root, then one directory for each component of `path`. Their attributes are set when
    /// they are left, because adding an entry changes the time and may need more permissions.
    open: Vec<OpenDirectory>,
    path: PathBuf,
    limits: Limits,
    /// The bytes that count towards the limit.
    used: u64,
    /// The file system's block size, if the limit also applies to disk space.
    block_bytes: Option<u64>,
    /// The disk space taken so far, as `du` counts it.
    allocated: u64,
    pub(super) summary: Summary,
}

impl Builder {
    pub(super) fn new(root: &OwnedFd, limits: Limits) -> io::Result<Self> {
        let inode = Inode::Open(root.as_fd());
        let attributes = inode.attributes(&inode.stat()?)?;
        if geteuid().is_root() {
            fs::fchown(root, Some(geteuid()), Some(getegid()))?;
        }
        fs::fchmod(root, Mode::RWXU)?;
        let allocated = allocated_bytes(inode)?;
        Ok(Self {
            open: vec![OpenDirectory { descriptor: root.try_clone()?, attributes, allocated }],
            path: PathBuf::new(),
            limits,
            used: 0,
            block_bytes: None,
            allocated: 0,
            summary: Summary::default(),
        })
    }

    /// Applies the limit to disk space too, which for small files is many times their data. A move
    /// does not, because its files are already in a volume of that size.
    pub(super) fn limiting_allocation(self) -> io::Result<Self> {
        let block_bytes = fs::fstatvfs(self.current())?.f_frsize.clamp(1, DISK_BLOCK_BYTES_MAX);
        Ok(Self { block_bytes: Some(block_bytes), ..self })
    }

    /// Counts the disk blocks that these ascending ranges of a file will take.
    pub(super) fn allocate_extents(&mut self, extents: &[Range<u64>]) -> io::Result<()> {
        let Some(unit) = self.block_bytes else { return Ok(()) };
        let (mut blocks, mut end) = (0, 0);
        for extent in extents.iter().filter(|extent| !extent.is_empty()) {
            let start = (extent.start / unit).max(end);
            end = extent.end.div_ceil(unit);
            blocks += end - start;
        }
        self.allocate(u64::saturating_mul(blocks, unit))
    }

    /// Returns the disk space of an entry, or zero if it is not limited.
    fn measure(&self, inode: Inode<'_>) -> io::Result<u64> {
        self.block_bytes.map_or(Ok(0), |_| allocated_bytes(inode))
    }

    fn allocate(&mut self, bytes: u64) -> io::Result<()> {
        self.allocated = self.allocated.saturating_add(bytes);
        self.check_fits(self.allocated)
    }

    /// Counts an entry. Its first `ENTRY_BYTES_MIN` bytes of data are then paid for.
    pub(super) fn count_entry(&mut self, entry: &Entry) -> io::Result<()> {
        self.summary.entries += u64::from(!entry.path.is_empty());
        self.reserve(ENTRY_BYTES_MIN)
    }

    /// Counts data of a file, of which `earlier` bytes have been counted already.
    pub(super) fn count_data(&mut self, earlier: u64, bytes: u64) -> io::Result<()> {
        self.reserve(bytes.saturating_sub(ENTRY_BYTES_MIN.saturating_sub(earlier)))?;
        self.summary.bytes += bytes;
        Ok(())
    }

    /// Counts bytes of the stream towards the limit.
    pub(super) fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        self.used = self.used.saturating_add(bytes);
        self.check_fits(self.used)
    }

    fn check_fits(&self, bytes: u64) -> io::Result<()> {
        if bytes <= self.limits.bytes_max {
            return Ok(());
        }
        let message = format!(
            "the data needs at least {} MiB, but the volume has {} MiB; grow the volume first",
            bytes.div_ceil(1 << 20),
            self.limits.bytes_max >> 20
        );
        Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
    }

    /// Creates an entry in place of any other with its path; a directory keeps its contents.
    /// Returns the writer for a regular file.
    pub(super) fn create(&mut self, entry: &Entry) -> io::Result<Option<FileWriter>> {
        if entry.kind == Kind::Directory {
            return self.create_directory(entry).map(|()| None);
        }
        let name = self.enter_parent(entry.path())?;
        let parent = self.current();
        let special = |kind, major, minor| {
            let device = fs::makedev(major, minor);
            let made = || fs::mknodat(parent, name, kind, PRIVATE_FILE, device);
            replacing(parent, name, made).map_err(|error| match Errno::from_io_error(&error) {
                Some(errno) => failure(errno, "create a special file"),
                None => error,
            })
        };
        match &entry.kind {
            Kind::File(_) => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let file =
                    replacing(parent, name, || fs::openat(parent, name, flags, PRIVATE_FILE));
                return Ok(Some(FileWriter::new(file?, false)));
            }
            Kind::HardLink(first) => return self.link(Path::new(first), entry).map(|()| None),
            Kind::Symlink(target) => {
                self.check_symlink(entry.path(), Path::new(target))?;
                replacing(parent, name, || fs::symlinkat(target, parent, name))?;
            }
            Kind::Fifo => special(FileType::Fifo, 0, 0)?,
            Kind::Socket => special(FileType::Socket, 0, 0)?,
            Kind::CharDevice(major, minor) => special(FileType::CharacterDevice, *major, *minor)?,
            Kind::BlockDevice(major, minor) => special(FileType::BlockDevice, *major, *minor)?,
            Kind::Directory => unreachable!("handled above"),
        }
        let is_owned = Inode::Named(parent, name).set_attributes(&entry.attributes, &entry.kind)?;
        let allocated = self.measure(Inode::Named(parent, name))?;
        self.allocate(allocated)?;
        self.summary.unowned += u64::from(!is_owned);
        Ok(None)
    }

    /// Opens an existing regular file to change parts of it.
    pub(super) fn reopen(&mut self, path: &Path) -> io::Result<FileWriter> {
        let name = self.enter_parent(path)?;
        let parent = self.current();
        if file_type(&Inode::Named(parent, name).stat()?) != FileType::RegularFile {
            return Err(invalid("expected a regular file from an earlier pass"));
        }
        fs::chmodat(parent, name, PRIVATE_FILE, AtFlags::empty())?;
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Ok(FileWriter::new(fs::openat(parent, name, flags, Mode::empty())?, true))
    }

    /// Sets the length and attributes of a file whose data is written.
    pub(super) fn finish_file(&mut self, mut writer: FileWriter, entry: &Entry) -> io::Result<()> {
        let Kind::File(size) = entry.kind else { return Err(invalid("not a regular file")) };
        if writer.has_old_data || writer.end != size {
            writer.file.set_len(size)?;
            writer.skip_hole(size)?;
        }
        let inode = Inode::Open(writer.file.as_fd());
        let before = self.measure(inode)?;
        self.summary.unowned += u64::from(!inode.set_attributes(&entry.attributes, &entry.kind)?);
        // Extended attributes that do not fit into the inode take blocks of their own.
        self.allocate(self.measure(inode)?.saturating_sub(before))
    }

    /// Removes an entry with everything below it.
    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let name = self.enter_parent(path)?;
        remove(self.current(), name)
    }

    /// Sets the remaining attributes, and makes the whole tree durable.
    pub(super) fn finish(mut self) -> io::Result<Summary> {
        let root = self.open[0].descriptor.try_clone()?;
        self.close()?;
        fs::syncfs(root)?;
        Ok(self.summary)
    }

    /// Sets the remaining attributes. Nothing can be written afterwards.
    pub(super) fn close(&mut self) -> io::Result<()> {
        self.enter(Path::new(""))?;
        self.leave()
    }

    fn create_directory(&mut self, entry: &Entry) -> io::Result<()> {
        if !entry.path.is_empty() {
            let name = self.enter_parent(entry.path())?;
            let found = Inode::Named(self.current(), name).stat();
            if found.is_ok_and(|found| file_type(&found) != FileType::Directory) {
                remove(self.current(), name)?;
            }
        }
        self.enter(entry.path())?;
        if let Some(directory) = self.open.last_mut() {
            directory.attributes.clone_from(&entry.attributes);
        }
        Ok(())
    }

    fn link(&self, first: &Path, entry: &Entry) -> io::Result<()> {
        let (parent, name) = (self.current(), split(entry.path())?.1);
        let find = || {
            let (directories, first_name) = split(first)?;
            let mut directory = self.open[0].descriptor.try_clone()?;
            for name in directories {
                directory = open_directory(&directory, name)?;
            }
            let stat = Inode::Named(directory.as_fd(), first_name).stat()?;
            io::Result::Ok((directory, first_name, stat))
        };
        let (directory, first_name, stat) =
            find().map_err(|error| invalid(format!("hard link to {first:?}: {error}")))?;
        match file_type(&stat) {
            FileType::Directory => return Err(invalid("hard link to a directory")),
            // A relative target means something else from the new name's directory.
            FileType::Symlink => {
                let target = fs::readlinkat(&directory, first_name, Vec::new())?;
                self.check_symlink(entry.path(), OsStr::from_bytes(target.as_bytes()).as_ref())?;
            }
            _ => {}
        }
        if Inode::Named(parent, name).stat().is_ok_and(|found| found.stx_ino == stat.stx_ino) {
            return Ok(());
        }
        replacing(parent, name, || {
            fs::linkat(&directory, first_name, parent, name, AtFlags::empty())
        })
    }

    fn check_symlink(&self, path: &Path, target: &Path) -> io::Result<()> {
        if self.limits.allows_external_links || stays_inside(path, target) {
            return Ok(());
        }
        Err(invalid(format!(
            "the symbolic link to {target:?} can point outside the volume; if you trust the \
             archive, import it with --allow-external-links"
        )))
    }

    fn current(&self) -> BorrowedFd<'_> {
        self.open.last().expect("only `close` leaves the root").descriptor.as_fd()
    }

    /// Validates a path, enters its directory and returns its last component.
    fn enter_parent<'a>(&mut self, path: &'a Path) -> io::Result<&'a OsStr> {
        let (parent, name) = split(path)?;
        self.enter(parent)?;
        Ok(name)
    }

    /// Makes a directory the current one, and creates it if needed. It keeps its attributes.
    fn enter(&mut self, path: &Path) -> io::Result<()> {
        while !path.starts_with(&self.path) {
            self.leave()?;
        }
        for name in path.iter().skip(self.open.len() - 1) {
            let inode = Inode::Named(self.current(), name);
            let (stat, is_new) = match inode.stat() {
                Err(Errno::NOENT) => {
                    fs::mkdirat(self.current(), name, Mode::from_raw_mode(0o755))?;
                    (inode.stat()?, true)
                }
                stat => (stat?, false),
            };
            if file_type(&stat) != FileType::Directory {
                let link = self.path.join(name);
                return Err(invalid(format!("its parent {link:?} is a link or not a directory")));
            }
            if stat.stx_mode & 0o700 != 0o700 {
                fs::chmodat(self.current(), name, Mode::RWXU, AtFlags::empty())?;
            }
            let directory = open_directory(self.current(), name)?;
            let attributes = Inode::Open(directory.as_fd()).attributes(&stat)?;
            let allocated = if is_new { 0 } else { self.measure(inode)? };
            self.open.push(OpenDirectory { descriptor: directory, attributes, allocated });
            self.path.push(name);
        }
        Ok(())
    }

    fn leave(&mut self) -> io::Result<()> {
        let Some(directory) = self.open.pop() else { return Ok(()) };
        let inode = Inode::Open(directory.descriptor.as_fd());
        let set = inode.set_attributes(&directory.attributes, &Kind::Directory);
        let set = set.map_err(at(&self.path));
        self.path.pop();
        self.summary.unowned += u64::from(!set?);
        self.allocate(self.measure(inode)?.saturating_sub(directory.allocated))
    }
}

fn allocated_bytes(inode: Inode<'_>) -> io::Result<u64> {
    Ok(inode.stat()?.stx_blocks * SECTOR_BYTES)
}

/// Writes a file from front to back. The ranges that are neither written nor kept become holes.
pub(super) struct FileWriter {
    pub(super) file: File,
    has_old_data: bool,
    /// The end of the last range.
    end: u64,
    /// The offset up to which writeback has been started.
    flushed: u64,
}

impl FileWriter {
    fn new(file: OwnedFd, has_old_data: bool) -> Self {
        Self { file: file.into(), has_old_data, end: 0, flushed: 0 }
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.skip_hole(offset)?;
        self.file.write_all_at(data, offset)?;
        self.end += data.len() as u64;
        if self.end - self.flushed >= WRITEBACK_BYTES {
            // This advice starts writing dirty pages without waiting for them.
            let length = NonZeroU64::new(self.end - self.flushed);
            fs::fadvise(&self.file, self.flushed, length, Advice::DontNeed)?;
            self.flushed = self.end;
        }
        Ok(())
    }

    /// Keeps a range that an earlier pass has written.
    pub(super) fn keep(&mut self, range: Range<u64>) -> io::Result<()> {
        if !self.has_old_data {
            return Err(invalid("the data of a new file is missing"));
        }
        self.skip_hole(range.start)?;
        self.end = range.end;
        Ok(())
    }

    fn skip_hole(&mut self, end: u64) -> io::Result<()> {
        if end < self.end {
            return Err(invalid("the ranges of a sparse file overlap or are out of order"));
        }
        while self.has_old_data
            && let Some(old) = first_extent(&self.file, self.end..end)?
        {
            self.erase(old.clone())?;
            self.end = old.end;
        }
        self.end = end;
        Ok(())
    }

    fn erase(&self, range: Range<u64>) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fs::fallocate(&self.file, flags, range.start, range.end - range.start) {
            Err(Errno::NOTSUP) => {}
            punched => return Ok(punched?),
        }
        let zeros = vec![0; BLOCK_BYTES];
        range.clone().step_by(BLOCK_BYTES).try_for_each(|offset| {
            let left = usize::try_from(range.end - offset).unwrap_or(BLOCK_BYTES);
            self.file.write_all_at(&zeros[..left.min(BLOCK_BYTES)], offset)
        })
    }
}

/// Splits a path below the root into its directory and its name.
fn split(path: &Path) -> io::Result<(&Path, &OsStr)> {
    check_length(path, path.components().count())?;
    if !path.components().all(|part| matches!(part, Component::Normal(_))) {
        return Err(invalid(
            "the path is absolute or contains '..'; only paths inside the volume \
                            are allowed",
        ));
    }
    path.parent().zip(path.file_name()).ok_or_else(|| invalid("the root must be a directory"))
}

/// Returns whether a link resolves inside the tree, provided that all other links do. `..` is safe
/// only at the start: after a name, which may be a link itself, the depth is unknown.
fn stays_inside(link: &Path, target: &Path) -> bool {
    let parts = || target.components().filter(|part| *part != Component::CurDir);
    let ups = parts().take_while(|part| *part == Component::ParentDir).count();
    ups < link.components().count()
        && parts().skip(ups).all(|part| matches!(part, Component::Normal(_)))
}

/// Runs `create`, removing an entry that is in its way.
fn replacing<T>(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    create: impl Fn() -> rustix::io::Result<T>,
) -> io::Result<T> {
    match create() {
        Err(Errno::EXIST) => remove(parent, name).and_then(|()| Ok(create()?)),
        created => Ok(created?),
    }
}

/// Removes an entry of a copy that is being filled.
pub(super) fn remove(parent: BorrowedFd<'_>, name: &OsStr) -> io::Result<()> {
    remove_volume_files(Files::Entry(parent, name), Reason::Fill)
}
