//! The format of inventories and of the streams between agents. A record is a length, a MessagePack
//! value and a checksum that includes the previous checksum, so damaged, lost and reordered records
//! are all detected.

use std::ffi::OsString;
use std::io::{self, BufReader, BufWriter, Read, Write};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

use super::entry::Entry;
use super::{BLOCK_BYTES, BUFFER_BYTES, invalid};

/// The first bytes of a stream, with the version of the format.
const MAGIC: &[u8; 16] = b"holdfast tree 1\n";
/// The maximum size of a record. Extended attributes take most of it.
const RECORD_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Record {
    /// Entries are in the order of their paths. The blocks of a file follow it.
    Item(Item),
    /// A block that the receiver has.
    Block(Block),
    /// A block whose bytes follow the record.
    Data(Block),
    /// The path of an entry that the sender no longer has.
    Remove(OsString),
    /// The last record, with the number of entries that changed while they were read.
    End(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) entry: Entry,
    /// Identifies the state of the sender's file, if any later change is certain to alter it.
    pub(super) version: Option<u64>,
    pub(super) change: Change,
}

/// The receiver's action for an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Change {
    Keep,
    /// Changes an existing regular file in place.
    Update,
    Create,
}

/// A range of a file's data, of at most `BLOCK_BYTES`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Block {
    pub(super) offset: u64,
    pub(super) length: u64,
    checksum: u64,
}

impl Block {
    pub(super) fn of(offset: u64, data: &[u8]) -> Self {
        Self { offset, length: data.len() as u64, checksum: XxHash64::oneshot(0, data) }
    }
}

pub(super) struct RecordWriter<W: Write> {
    out: BufWriter<W>,
    checksum: u64,
    encoded: Vec<u8>,
}

impl<W: Write> RecordWriter<W> {
    /// Starts an inventory with this id, or a stream that is based on that inventory.
    pub(super) fn new(out: W, inventory_id: u64) -> io::Result<Self> {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
        out.write_all(MAGIC)?;
        out.write_all(&inventory_id.to_be_bytes())?;
        Ok(Self { out, checksum: inventory_id, encoded: Vec::new() })
    }

    pub(super) fn write(&mut self, record: &Record) -> io::Result<()> {
        self.encoded.clear();
        msgpack::try_append_compact(&mut self.encoded, record).map_err(io::Error::other)?;
        self.checksum = XxHash64::oneshot(self.checksum, &self.encoded);
        self.out.write_all(&u32::try_from(self.encoded.len()).map_err(invalid)?.to_be_bytes())?;
        self.out.write_all(&self.encoded)?;
        self.out.write_all(&self.checksum.to_be_bytes())
    }

    pub(super) fn write_data(&mut self, block: Block, data: &[u8]) -> io::Result<()> {
        self.write(&Record::Data(block))?;
        self.out.write_all(data)
    }

    pub(super) fn finish(mut self, unstable: u64) -> io::Result<()> {
        self.write(&Record::End(unstable))?;
        self.out.flush()
    }
}

pub(super) struct RecordReader<R> {
    input: BufReader<R>,
    pub(super) inventory_id: u64,
    checksum: u64,
    buffer: Vec<u8>,
}

impl<R: Read> RecordReader<R> {
    pub(super) fn new(input: R) -> io::Result<Self> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        if read_array(&mut input)? != *MAGIC {
            return Err(invalid("the stream has an unknown format; upgrade both agents"));
        }
        let inventory_id = u64::from_be_bytes(read_array(&mut input)?);
        Ok(Self { input, inventory_id, checksum: inventory_id, buffer: Vec::new() })
    }

    pub(super) fn read(&mut self) -> io::Result<Record> {
        let length = u32::from_be_bytes(read_array(&mut self.input)?);
        self.fill(length.into(), RECORD_BYTES_MAX)?;
        self.checksum = XxHash64::oneshot(self.checksum, &self.buffer[..length as usize]);
        if u64::from_be_bytes(read_array(&mut self.input)?) != self.checksum {
            return Err(invalid("the stream is damaged: a record has a wrong checksum"));
        }
        msgpack::decode(&self.buffer[..length as usize]).map_err(invalid)
    }

    /// Reads and verifies the bytes that follow a `Data` record.
    pub(super) fn read_data(&mut self, block: Block) -> io::Result<&[u8]> {
        let data = self.fill(block.length, BLOCK_BYTES)?;
        if Block::of(block.offset, data) != block {
            return Err(invalid(format!(
                "the data at offset {} has a wrong checksum",
                block.offset
            )));
        }
        Ok(data)
    }

    fn fill(&mut self, length: u64, length_max: usize) -> io::Result<&[u8]> {
        let Some(length) = usize::try_from(length).ok().filter(|it| *it <= length_max) else {
            return Err(invalid(format!("a record has {length} bytes; the limit is {length_max}")));
        };
        if self.buffer.len() < length {
            self.buffer.resize(length, 0);
        }
        self.input.read_exact(&mut self.buffer[..length]).map_err(explain_truncation)?;
        Ok(&self.buffer[..length])
    }
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map_err(explain_truncation)?;
    Ok(bytes)
}

fn explain_truncation(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the stream is truncated"),
        _ => error,
    }
}
