//! The receiving side of a copy. Its *index* file lists the tree's entries and block checksums.
//!
//! The index exists only while it matches the durable tree: a pass removes it before the first
//! change and writes a new one after its sync. After an interruption it is rebuilt from what has
//! reached the disk, so that data is not sent again.
//!
//! Changes arrive in the order of their paths, so new data can come before the removal that makes
//! room for it, as after a rename. A pass that runs out of space therefore reads on, and frees
//! everything that the sender no longer has. It still fails, but the next pass only has to add.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use durable::Draft;

use super::builder::{Builder, FileWriter, Limits};
use super::entry::{Entry, Kind};
use super::records::{Block, Change, Item, Record, RecordReader, RecordWriter};
use super::{Summary, at, invalid, send};

/// Writes the inventory from which the sender computes the next pass. Must not run at the same time
/// as `receive`.
pub(crate) fn write_inventory(root: &OwnedFd, index: &Path, mut out: impl Write) -> io::Result<()> {
    if !is_intact(index) {
        let draft = Draft::create(index, 0o600).map_err(at(index))?;
        if send::scan(root, draft.file())?.entries > 0 {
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
    let base = File::open(index).and_then(RecordReader::new).ok();
    let Some(base) = base.filter(|base| base.inventory_id == input.inventory_id) else {
        return Err(invalid("the stream is based on an outdated inventory; run the pass again"));
    };
    durable::remove_file(index)?;
    let draft = Draft::create(index, 0o600).map_err(at(index))?;
    let receiver = Receiver {
        input,
        base,
        shortage: None,
        index: RecordWriter::new(draft.file(), rand::random())?,
        builder: Builder::new(root, Limits { bytes_max, allows_external_links: true })?,
    };
    let summary = receiver.run()?;
    draft.commit()?;
    Ok(summary)
}

/// Returns whether a pass has failed because the data did not fit.
pub(crate) fn is_lack_of_space(error: &io::Error) -> bool {
    is_disk_full(error) || error.kind() == ErrorKind::FileTooLarge
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

struct Receiver<'a, R> {
    input: RecordReader<R>,
    /// The index from before this pass.
    base: RecordReader<File>,
    index: RecordWriter<&'a File>,
    builder: Builder,
    /// Set once the disk is full. From then on, the pass only frees space.
    shortage: Option<Shortage>,
}

struct Shortage {
    error: io::Error,
    /// The last path that the tree had before this pass. Nothing after it can be freed.
    last_old_path: PathBuf,
}

impl<R: Read> Receiver<'_, R> {
    fn run(mut self) -> io::Result<Summary> {
        let mut record = self.input.read()?;
        loop {
            record = match record {
                Record::Item(item) => self.apply(&item)?,
                Record::Remove(path) => {
                    let removed = self.builder.remove(path.as_ref());
                    self.unless_full(path.as_ref(), removed)?;
                    self.input.read()?
                }
                Record::Block(_) | Record::Data(_) => return Err(invalid("a block has no file")),
                Record::End(unstable) => {
                    if let Some(shortage) = self.shortage {
                        return Err(shortage.error);
                    }
                    self.index.finish(0)?;
                    return Ok(Summary { unstable, ..self.builder.finish()? });
                }
            };
        }
    }

    /// Applies an entry with its blocks, and returns the record after them.
    fn apply(&mut self, item: &Item) -> io::Result<Record> {
        let (entry, path) = (&item.entry, item.entry.path());
        self.builder.count_entry(entry).map_err(at(path))?;
        self.record(path, &Record::Item(item.clone()))?;
        let opened = match item.change {
            Change::Keep => Ok(None),
            Change::Update => self.builder.reopen(path).map(Some),
            Change::Create if self.shortage.is_some() && entry.kind != Kind::Directory => {
                self.builder.remove(path).map(|()| None)
            }
            Change::Create => self.builder.create(entry),
        };
        let mut writer = self.unless_full(path, opened)?.flatten();
        let next = self.apply_blocks(entry, writer.as_mut())?;
        if let Some(writer) = writer {
            let finished = self.builder.finish_file(writer, entry);
            self.unless_full(path, finished)?;
        }
        Ok(next)
    }

    fn apply_blocks(
        &mut self,
        entry: &Entry,
        mut writer: Option<&mut FileWriter>,
    ) -> io::Result<Record> {
        let (path, mut counted) = (entry.path(), 0);
        loop {
            let record = self.input.read().map_err(at(path))?;
            let (Record::Block(block) | Record::Data(block)) = record else { return Ok(record) };
            let end = end_within(block, entry).map_err(at(path))?;
            self.builder.count_data(counted, block.length).map_err(at(path))?;
            counted += block.length;
            let data = matches!(record, Record::Data(_)).then(|| self.input.read_data(block));
            let applied = match (&mut writer, data.transpose().map_err(at(path))?) {
                // The outdated data of a range that is skipped becomes a hole.
                (_, Some(_)) if self.shortage.is_some() => Ok(()),
                (Some(writer), Some(data)) => {
                    self.builder.summary.copied_bytes += block.length;
                    writer.write(block.offset, data)
                }
                (Some(writer), None) => writer.keep(block.offset..end),
                (None, Some(_)) => Err(invalid("an unchanged file has new data")),
                (None, None) => Ok(()),
            };
            self.unless_full(path, applied)?;
            self.record(path, &Record::Block(block))?;
        }
    }

    /// Adds a record to the new index, which may be on the same disk as the tree.
    fn record(&mut self, path: &Path, record: &Record) -> io::Result<()> {
        let written = if self.shortage.is_none() { self.index.write(record) } else { Ok(()) };
        self.unless_full(path, written).map(drop)
    }

    /// Checks the result of a change at `path`. A full disk is reported once nothing is left to
    /// free. Errors in between are dropped, because the next pass starts from what is on the disk.
    fn unless_full<T>(&mut self, path: &Path, result: io::Result<T>) -> io::Result<Option<T>> {
        let value = match result.map_err(at(path)) {
            Ok(value) => Some(value),
            Err(_) if self.shortage.is_some() => None,
            Err(error) if is_disk_full(&error) => {
                self.shortage = Some(Shortage { error, last_old_path: last_path(&mut self.base)? });
                None
            }
            Err(error) => return Err(error),
        };
        let ended = self.shortage.take_if(|shortage| path > shortage.last_old_path.as_path());
        ended.map_or(Ok(value), |shortage| Err(shortage.error))
    }
}

fn last_path(index: &mut RecordReader<File>) -> io::Result<PathBuf> {
    let mut last = PathBuf::new();
    loop {
        match index.read()? {
            Record::Item(item) => last = item.entry.path.into(),
            Record::End(_) => return Ok(last),
            Record::Block(_) | Record::Data(_) | Record::Remove(_) => {}
        }
    }
}

fn end_within(block: Block, entry: &Entry) -> io::Result<u64> {
    match (block.offset.checked_add(block.length), &entry.kind) {
        (Some(end), Kind::File(size)) if end <= *size => Ok(end),
        _ => Err(invalid("a block lies outside its file")),
    }
}
