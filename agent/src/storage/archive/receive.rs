//! The receiving side of a copy. Its *index* file lists the tree's entries and block checksums.
//!
//! The index exists only while it matches the durable tree: a pass removes it before the first
//! change and writes a new one after its sync. After an interruption it is rebuilt from what has
//! reached the disk, so that data is not sent again.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::builder::{Builder, FileWriter, Limits};
use super::entry::{Entry, Kind};
use super::records::{Block, Change, Item, Record, RecordReader, RecordWriter};
use super::{Summary, at, invalid, send};

/// Writes the inventory from which the sender computes the next pass. Must not run at the same time
/// as `receive`.
pub(crate) fn write_inventory(root: &OwnedFd, index: &Path, mut out: impl Write) -> io::Result<()> {
    if !is_intact(index) {
        let draft = Draft::create(index)?;
        if send::scan(root, &draft.file)?.entries > 0 {
            rustix::fs::syncfs(root)?;
        }
        draft.commit()?;
    }
    let mut out = io::BufWriter::with_capacity(super::BUFFER_BYTES, &mut out);
    io::copy(&mut File::open(index)?, &mut out)?;
    out.flush()
}

fn is_intact(index: &Path) -> bool {
    let read_all = || {
        let mut records = RecordReader::new(File::open(index)?)?;
        while !matches!(records.read()?, Record::End(_)) {}
        io::Result::Ok(())
    };
    read_all().is_ok()
}

/// Applies one pass. On success the tree is verified and durable.
pub(crate) fn receive(
    root: &OwnedFd,
    index: &Path,
    input: impl Read,
    bytes_max: u64,
) -> io::Result<Summary> {
    let input = RecordReader::new(input)?;
    let base = File::open(index).and_then(RecordReader::new).map(|it| it.inventory_id);
    if base.ok() != Some(input.inventory_id) {
        return Err(invalid("the stream is based on an outdated inventory; run the pass again"));
    }
    fs::remove_file(index)?;
    sync_parent(index)?;
    let draft = Draft::create(index)?;
    let receiver = Receiver {
        input,
        index: RecordWriter::new(&draft.file, rand::random())?,
        builder: Builder::new(root, Limits { bytes_max, allows_external_links: true })?,
    };
    let summary = receiver.run()?;
    draft.commit()?;
    Ok(summary)
}

struct Receiver<'a, R> {
    input: RecordReader<R>,
    index: RecordWriter<&'a File>,
    builder: Builder,
}

impl<R: Read> Receiver<'_, R> {
    fn run(mut self) -> io::Result<Summary> {
        let mut record = self.input.read()?;
        loop {
            record = match record {
                Record::Item(item) => self.apply(&item).map_err(at(item.entry.path()))?,
                Record::Remove(path) => {
                    self.builder.remove(path.as_ref()).map_err(at(path.as_ref()))?;
                    self.input.read()?
                }
                Record::Block(_) | Record::Data(_) => return Err(invalid("a block has no file")),
                Record::End(unstable) => {
                    self.index.finish(0)?;
                    return Ok(Summary { unstable, ..self.builder.finish()? });
                }
            };
        }
    }

    /// Applies an entry with its blocks, and returns the record after them.
    fn apply(&mut self, item: &Item) -> io::Result<Record> {
        self.builder.count_entry(&item.entry)?;
        self.index.write(&Record::Item(item.clone()))?;
        let mut writer = match item.change {
            Change::Keep => None,
            Change::Update => Some(self.builder.reopen(item.entry.path())?),
            Change::Create => self.builder.create(&item.entry)?,
        };
        let next = self.apply_blocks(&item.entry, writer.as_mut())?;
        if let Some(writer) = writer {
            self.builder.finish_file(writer, &item.entry)?;
        }
        Ok(next)
    }

    fn apply_blocks(
        &mut self,
        entry: &Entry,
        mut writer: Option<&mut FileWriter>,
    ) -> io::Result<Record> {
        let mut counted = 0;
        loop {
            let record = self.input.read()?;
            let (Record::Block(block) | Record::Data(block)) = record else { return Ok(record) };
            let end = end_within(block, entry)?;
            self.builder.count_data(counted, block.length)?;
            counted += block.length;
            match (&mut writer, matches!(record, Record::Data(_))) {
                (Some(writer), true) => {
                    writer.write(block.offset, self.input.read_data(block)?)?;
                    self.builder.summary.copied_bytes += block.length;
                }
                (Some(writer), false) => writer.keep(block.offset..end)?,
                (None, true) => return Err(invalid("an unchanged file has new data")),
                (None, false) => {}
            }
            self.index.write(&Record::Block(block))?;
        }
    }
}

fn end_within(block: Block, entry: &Entry) -> io::Result<u64> {
    match (block.offset.checked_add(block.length), &entry.kind) {
        (Some(end), Kind::File(size)) if end <= *size => Ok(end),
        _ => Err(invalid("a block lies outside its file")),
    }
}

/// A file that gets its name once it is complete and durable. It is removed if dropped before.
pub(super) struct Draft<'a> {
    pub(super) file: File,
    temporary: PathBuf,
    path: &'a Path,
}

impl<'a> Draft<'a> {
    pub(super) fn create(path: &'a Path) -> io::Result<Self> {
        let temporary = path.with_added_extension("new");
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary);
        Ok(Self { file: file.map_err(at(&temporary))?, temporary, path })
    }

    pub(super) fn commit(self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary, self.path)?;
        sync_parent(self.path)
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        // The file is gone after a commit. One that remains is overwritten by the next draft.
        drop(fs::remove_file(&self.temporary));
    }
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
