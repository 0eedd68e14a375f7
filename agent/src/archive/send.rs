//! The sending side of a copy. It merges a walk of its tree with the receiver's inventory and sends
//! the differences. It keeps no state, so the first, the last and a resumed pass work alike.
//!
//! A file is skipped unread if its *version* (boot, inode, change time and size) is in the
//! inventory. A version is issued only if every later write must alter it:
//!
//! - The change time must be older than the pass by more than the timestamp granularity.
//! - A write through a memory map updates the time only if the page is clean, so the file system is
//!   synced first. tmpfs has no clean pages, and its files get no version.

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{self, Statx};
use twox_hash::XxHash64;

use super::builder::FileWriter;
use super::entry::Kind;
use super::mirror::MirrorWriter;
use super::records::{Block, Change, Item, Record, RecordReader, RecordWriter};
use super::walk::{Contents, Node, walk};
use super::{BLOCK_BYTES, Summary};

/// An upper bound on the granularity of file timestamps.
const TIMESTAMP_GRANULARITY: Duration = Duration::from_secs(2);
const TMPFS_MAGIC: fs::FsWord = 0x0102_1994;

/// Sends what the receiver lacks according to its inventory. A task may be changing the tree.
pub(crate) fn send(root: &OwnedFd, inventory: impl Read, out: impl Write) -> io::Result<Summary> {
    send_as_of(SystemTime::now(), root, inventory, out)
}

/// Like `send`, for a pass that begins at this time.
pub(super) fn send_as_of(
    now: SystemTime,
    root: &OwnedFd,
    inventory: impl Read,
    out: impl Write,
) -> io::Result<Summary> {
    Sender::new(inventory, out, settle(now, root)?)?.run(root)
}

/// Syncs a tree. Returns the second before which a file must have last changed to get a version.
pub(super) fn settle(now: SystemTime, root: &OwnedFd) -> io::Result<Option<i64>> {
    let settled = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let settled = settled.saturating_sub(TIMESTAMP_GRANULARITY).as_secs().cast_signed();
    let settled_before = (fs::fstatfs(root)?.f_type != TMPFS_MAGIC).then_some(settled);
    fs::syncfs(root)?;
    Ok(settled_before)
}

/// Like `send`, but faster: it does not prepare for a later pass.
pub(crate) fn send_final(
    root: &OwnedFd,
    inventory: impl Read,
    out: impl Write,
) -> io::Result<Summary> {
    Sender::new(inventory, out, None)?.run(root)
}

/// Reads a whole tree and writes its inventory.
pub(super) fn scan(root: &OwnedFd, out: impl Write) -> io::Result<Summary> {
    let empty = empty_inventory()?;
    Sender { omits_data: true, ..Sender::new(&empty[..], out, None)? }.run(root)
}

pub(super) fn empty_inventory() -> io::Result<Vec<u8>> {
    let mut empty = Vec::new();
    RecordWriter::new(&mut empty, rand::random())?.finish(0)?;
    Ok(empty)
}

pub(super) struct Sender<'a, R, W: Write> {
    inventory: RecordReader<R>,
    /// The inventory's next record.
    next: Record,
    /// The latest path that was removed or replaced, with everything below it.
    removed: Option<PathBuf>,
    out: RecordWriter<W>,
    omits_data: bool,
    /// A local copy that gets the changes. The output is then its next inventory.
    mirror: Option<MirrorWriter<'a>>,
    /// Files that last changed before this second get a version.
    settled_before: Option<i64>,
    /// Part of each version, because a crash can lose a change time and keep the change.
    boot: u64,
    summary: Summary,
}

impl<'a, R: Read, W: Write> Sender<'a, R, W> {
    pub(super) fn new(inventory: R, out: W, settled_before: Option<i64>) -> io::Result<Self> {
        let mut inventory = RecordReader::new(inventory)?;
        let boot_id = std::fs::read("/proc/sys/kernel/random/boot_id");
        Ok(Self {
            next: inventory.read()?,
            removed: None,
            out: RecordWriter::new(out, inventory.inventory_id)?,
            inventory,
            omits_data: false,
            mirror: None,
            settled_before,
            boot: boot_id.map_or_else(|_| rand::random(), |id| XxHash64::oneshot(0, &id)),
            summary: Summary::default(),
        })
    }

    pub(super) fn writing_to(self, mirror: MirrorWriter<'a>) -> Self {
        Self { omits_data: true, mirror: Some(mirror), ..self }
    }

    pub(super) fn run(mut self, root: &OwnedFd) -> io::Result<Summary> {
        let mut buffer = vec![0; BLOCK_BYTES];
        let vanished = walk(root, &mut |node| self.visit(node, &mut buffer))?;
        self.summary.unstable += vanished;
        self.advance_to(None)?;
        self.mirror.as_mut().map_or(Ok(()), |it| it.builder.close())?;
        self.out.finish(self.summary.unstable)?;
        Ok(self.summary)
    }

    fn visit(&mut self, node: &Node<'_>, buffer: &mut [u8]) -> io::Result<bool> {
        self.mirror.as_ref().map_or(Ok(()), |it| (it.check)(0))?;
        let version = self.version_of(&node.stat);
        let old = match self.advance_to(Some(node.path))? {
            Some(old) if old.version == Some(version) && node.linked_to.is_none() => {
                return self.keep_file(old).map(|()| true);
            }
            old => old.map(|old| old.entry),
        };
        let Some((entry, contents)) = node.read()? else {
            self.summary.unstable += 1;
            return old.map_or(Ok(()), |_| self.remove(node.path)).map(|()| false);
        };
        if entry.kind != Kind::Directory {
            self.removed = Some(node.path.to_owned());
        }
        let change = match (old.as_ref().map(|old| &old.kind), &entry.kind) {
            (Some(Kind::File(_)), Kind::File(_)) => Change::Update,
            // The other name of a link may have been replaced in this pass.
            (_, Kind::Directory | Kind::HardLink(_)) => Change::Create,
            _ if old.as_ref() == Some(&entry) => Change::Keep,
            _ => Change::Create,
        };
        let is_settled = self.settled_before.is_some_and(|it| node.stat.stx_ctime.tv_sec < it);
        let version = (is_settled && contents.is_some()).then_some(version);
        self.summary.entries += u64::from(!entry.path.is_empty());
        self.out.write(&Record::Item(Item { entry: entry.clone(), version, change }))?;
        let applied = self.mirror.as_mut().map(|it| it.apply(&entry, change, contents.as_ref()));
        let mut copy = applied.transpose()?.flatten();
        let Some(contents) = contents else { return Ok(true) };
        if self.mirror.is_none() || copy.is_some() {
            self.send_blocks(&contents, buffer, &mut copy)?;
        }
        if let Some((mirror, copy)) = self.mirror.as_mut().zip(copy) {
            mirror.builder.finish_file(copy, &entry)?;
        }
        self.summary.unstable += u64::from(contents.has_changed()?);
        Ok(true)
    }

    fn keep_file(&mut self, old: Item) -> io::Result<()> {
        self.summary.entries += 1;
        self.out.write(&Record::Item(Item { change: Change::Keep, ..old }))?;
        while let Record::Block(block) = self.next {
            self.summary.bytes += block.length;
            let record = self.take()?;
            self.out.write(&record)?;
        }
        Ok(())
    }

    fn send_blocks(
        &mut self,
        contents: &Contents,
        buffer: &mut [u8],
        copy: &mut Option<FileWriter>,
    ) -> io::Result<()> {
        let mut offset = 0;
        while let Some(extent) = contents.extent_from(offset)? {
            offset = extent.end;
            contents.read(extent, buffer, |offset, data| {
                self.send_block(offset, data, copy.as_mut())
            })?;
        }
        Ok(())
    }

    fn send_block(
        &mut self,
        offset: u64,
        data: &[u8],
        copy: Option<&mut FileWriter>,
    ) -> io::Result<()> {
        let block = Block::of(offset, data);
        self.summary.bytes += block.length;
        while matches!(self.next, Record::Block(old) if old.offset < offset) {
            self.take()?;
        }
        let is_known = self.next == Record::Block(block);
        if let Some((mirror, copy)) = self.mirror.as_ref().zip(copy) {
            (mirror.check)(block.length)?;
            if is_known {
                copy.keep(offset..offset + block.length)?;
            } else {
                copy.write(offset, data)?;
            }
        }
        if self.omits_data || is_known {
            return self.out.write(&Record::Block(block));
        }
        self.summary.copied_bytes += block.length;
        self.out.write_data(block, data)
    }

    /// Removes the inventory's entries before a path, or all that are left. Returns the entry with
    /// that path, if the receiver has one.
    fn advance_to(&mut self, path: Option<&Path>) -> io::Result<Option<Item>> {
        loop {
            match &self.next {
                Record::End(_) => return Ok(None),
                Record::Item(old) if path.is_some_and(|path| old.entry.path() > path) => {
                    return Ok(None);
                }
                Record::Item(_) | Record::Block(_) | Record::Data(_) | Record::Remove(_) => {}
            }
            let Record::Item(old) = self.take()? else { continue };
            if path == Some(old.entry.path()) {
                return Ok(Some(old));
            }
            if !self.removed.as_ref().is_some_and(|it| old.entry.path().starts_with(it)) {
                self.remove(old.entry.path())?;
            }
        }
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.removed = Some(path.to_owned());
        self.mirror.as_mut().map_or(Ok(()), |it| it.builder.remove(path))?;
        self.out.write(&Record::Remove(path.into()))
    }

    fn take(&mut self) -> io::Result<Record> {
        Ok(std::mem::replace(&mut self.next, self.inventory.read()?))
    }

    fn version_of(&self, stat: &Statx) -> u64 {
        let changed = stat.stx_ctime;
        let parts =
            [stat.stx_ino, stat.stx_size, changed.tv_sec.cast_unsigned(), changed.tv_nsec.into()];
        XxHash64::oneshot(self.boot, parts.map(u64::to_be_bytes).as_flattened())
    }
}
