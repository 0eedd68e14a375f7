//! Keeps a copy of a tree on the same machine, for backups. Its passes are those of a move, but the
//! sender writes the changes itself, by reflink where it can. The copy is never synced, because it
//! is not used after a crash.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::SystemTime;

use rustix::fs::FileType;

use super::Summary;
use super::builder::{Builder, FileWriter, Limits};
use super::entry::Entry;
use super::records::Change;
use super::send::{Sender, empty_inventory, settle};
use super::walk::{Contents, SECTOR_BYTES, file_type, walk};

/// Called before each entry and block, with the block's length. An error ends the pass.
pub(crate) type Check<'a> = &'a dyn Fn(u64) -> io::Result<()>;

/// A copy, with the index of its contents. It is unusable after a failed pass.
pub(crate) struct Mirror {
    root: OwnedFd,
    index: PathBuf,
    /// `None` before the first file, and false from the first failed reflink on.
    has_reflinks: Option<bool>,
}

/// Writes the changes of one pass.
pub(super) struct MirrorWriter<'a> {
    pub(super) builder: Builder,
    pub(super) check: Check<'a>,
    has_reflinks: &'a mut Option<bool>,
}

impl Mirror {
    /// `root` must be empty, and `index` a new file outside it.
    pub(crate) fn new(root: OwnedFd, index: PathBuf) -> Self {
        Self { root, index, has_reflinks: None }
    }

    pub(crate) fn has_reflinks(&self) -> Option<bool> {
        self.has_reflinks
    }

    /// Runs a pass. One that is given the current time syncs the source first, so that the next
    /// can skip unchanged files.
    pub(crate) fn update(
        &mut self,
        source: &OwnedFd,
        now: Option<SystemTime>,
        check: Check<'_>,
    ) -> io::Result<Summary> {
        let settled_before = now.map(|now| settle(now, source)).transpose()?.flatten();
        let inventory: Box<dyn Read> = match File::open(&self.index) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Box::new(io::Cursor::new(empty_inventory()?))
            }
            index => Box::new(fs::remove_file(&self.index).and(index)?),
        };
        let limits = Limits { bytes_max: u64::MAX, allows_external_links: true };
        let builder = Builder::new(&self.root, limits)?;
        let writer = MirrorWriter { builder, check, has_reflinks: &mut self.has_reflinks };
        let sender = Sender::new(inventory, File::create(&self.index)?, settled_before)?;
        sender.writing_to(writer).run(source)
    }
}

impl MirrorWriter<'_> {
    /// Applies a changed entry. Returns the writer of a file whose blocks have yet to be copied.
    pub(super) fn apply(
        &mut self,
        entry: &Entry,
        change: Change,
        contents: Option<&Contents>,
    ) -> io::Result<Option<FileWriter>> {
        let tries_reflink = *self.has_reflinks != Some(false);
        let writer = match change {
            Change::Keep => None,
            Change::Update if !tries_reflink => Some(self.builder.reopen(entry.path())?),
            Change::Update | Change::Create => self.builder.create(entry)?,
        };
        let Some((writer, contents)) = writer.zip(contents) else { return Ok(None) };
        if !tries_reflink {
            return Ok(Some(writer));
        }
        let is_shared = rustix::fs::ioctl_ficlone(&writer.file, &contents.file).is_ok();
        *self.has_reflinks = Some(is_shared);
        if !is_shared {
            // A failed reflink may leave a part of the data.
            return self.builder.create(entry);
        }
        self.builder.finish_file(writer, entry).map(|()| None)
    }
}

/// The size of a tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TreeSize {
    /// The names of regular files.
    pub(crate) files: u64,
    /// Their data, without holes and repeated names.
    pub(crate) bytes: u64,
    pub(crate) has_holes: bool,
    /// Whether it contains a btrfs subvolume, which a snapshot would leave out.
    pub(crate) has_subvolumes: bool,
}

pub(crate) fn measure(root: &OwnedFd) -> io::Result<TreeSize> {
    let (mut size, mut top) = (TreeSize::default(), None);
    walk(root, &mut |node| {
        let stat = &node.stat;
        size.has_subvolumes |= *top.get_or_insert(stat.stx_dev_minor) != stat.stx_dev_minor;
        if file_type(stat) == FileType::RegularFile {
            let data = stat.stx_size.min(stat.stx_blocks * SECTOR_BYTES);
            size.files += 1;
            size.bytes += if node.linked_to.is_none() { data } else { 0 };
            size.has_holes |= data < stat.stx_size;
        }
        Ok(true)
    })?;
    Ok(size)
}
