//! Reads and writes the tables of the log's database.
//!
//! Table `raft_log` maps an index (u64) to a `holdfast.raft.Entry`. Table `raft_meta` maps `vote`
//! to a `Vote`, `committed` and `purged` to a `LogId`, `identity` to an `Identity`, `stores` to a
//! `KnownStores` and `journal` to a `JournalMark`, all defined in `proto/holdfast/raft.proto`, and
//! `store` to the directory's store id (8 bytes, big endian). Older builds ignore unknown rows, so
//! a row that they must not ignore requires a new identity version.
//!
//! Each protobuf row starts with field 15, the CRC-32 of the rest as a `fixed32`. redb's own
//! checksums do not suffice: it verifies them only at startup, and gives a damaged page a valid one
//! when it writes another row of that page. Releases up to 0.6.0 ignore the field, and write rows
//! without it.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use prost::Message;
use proto::holdfast::raft as wire;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use thiserror::Error;

use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::types::{Entry, LogId, Vote};
use crate::error::StartError;
use crate::log::damage::DamageRecord;
use crate::log::database::{corrupt, io_error};
use crate::log::journal::{JournalCheckpoint, Record};
use crate::machine::Machine;
use crate::membership::peers::StoreIds;

pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("raft_log");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("raft_meta");
const VOTE: &str = "vote";
const COMMITTED: &str = "committed";
const PURGED: &str = "purged";
const JOURNAL: &str = "journal";
pub(crate) const IDENTITY: &str = "identity";
pub(crate) const STORE: &str = "store";
pub(crate) const STORES: &str = "stores";

/// The protobuf key of a row's checksum: field 15, with the wire type of `fixed32`.
const CHECKSUM_TAG: u8 = (15 << 3) | 5;

/// Version of the identity row, and the highest that this build reads. Version 2 means that the log
/// has a journal.
pub(crate) const IDENTITY_VERSION: u32 = 2;
/// Version of the row of known store ids, and the highest that this build reads.
pub(crate) const STORES_VERSION: u32 = 1;

/// The open database, shared by the flusher and the readers.
pub(crate) struct Rows {
    /// `None` once closed.
    database: RwLock<Option<Database>>,
    /// One past the index of the last entry in the database.
    end: AtomicU64,
    pub(crate) damage: DamageRecord,
}

/// The consecutive entries at the start of a range.
pub(crate) struct Prefix<M: Machine> {
    pub(crate) entries: Vec<Entry<M>>,
    /// The reason why the next entry cannot be read, if it was wanted.
    pub(crate) fault: Option<String>,
}

impl Rows {
    pub(crate) fn new(database: Database, end: u64, damage: DamageRecord) -> Self {
        Self { database: Some(database).into(), end: end.into(), damage }
    }

    /// Returns one past the index of the last readable entry.
    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// Writes records like the free function `apply`, and updates `end`.
    pub(crate) fn apply(
        &self,
        records: &[Record],
        checkpoint: &JournalCheckpoint,
        durability: Durability,
    ) -> io::Result<()> {
        let database = self.database.read();
        let database = database.as_ref().ok_or_else(closed)?;
        let written = self.damage.guard(|| apply(database, records, checkpoint, durability));
        written.map_err(|error| self.damage.named(&error))?;
        let end = |end: u64, record: &Record| match record {
            Record::Entry { index, .. } => index + 1,
            Record::Truncate { first } => end.min(*first),
            Record::Vote(_) | Record::Purge { .. } | Record::Committed(_) | Record::Meta { .. } => {
                end
            }
        };
        let end = records.iter().fold(self.end(), end);
        self.end.store(end, Ordering::Release);
        Ok(())
    }

    /// Reads and verifies entries from a range up to a total of `bytes`, but at least one. Stops
    /// before an entry that is damaged or missing.
    pub(crate) fn entries<M: Machine>(
        &self,
        range: Range<u64>,
        bytes: usize,
    ) -> io::Result<Prefix<M>> {
        let database = self.database.read();
        let database = database.as_ref().ok_or_else(closed)?;
        self.damage.guard(|| {
            let mut entries = Vec::new();
            let fault = read_range::<M>(database, range, bytes, &mut entries).err();
            Ok(Prefix { entries, fault: fault.map(|it| it.to_string()) })
        })
    }

    pub(crate) fn close(&self) -> io::Result<()> {
        match self.database.write().take() {
            Some(database) => self.damage.guard(|| database.close().map_err(io_error)),
            None => Ok(()),
        }
    }

    /// Drops the database without a clean close, for use after a write error.
    pub(crate) fn abandon(&self) {
        // That error has been reported.
        drop(self.damage.guard(|| {
            drop(self.database.write().take());
            Ok(())
        }));
    }
}

fn read_range<M: Machine>(
    database: &Database,
    range: Range<u64>,
    bytes: usize,
    entries: &mut Vec<Entry<M>>,
) -> Result<(), ReadError> {
    let transaction = database.begin_read().map_err(io_error)?;
    let log = transaction.open_table(LOG).map_err(io_error)?;
    let (mut rows, mut size) = (log.range(range.clone()).map_err(io_error)?, 0_usize);
    for expected in range {
        let row = rows.next().ok_or_else(|| io::Error::other("it is missing"))?;
        let (_, row) = row.map_err(io_error)?;
        size = size.saturating_add(row.value().len());
        if size > bytes && !entries.is_empty() {
            break;
        }
        entries.push(decode_entry::<M>(expected, row.value())?);
    }
    Ok(())
}

/// Writes a message with its checksum into `row`, and returns that.
fn with_checksum<'a>(message: &[u8], row: &'a mut Vec<u8>) -> &'a [u8] {
    row.clear();
    row.push(CHECKSUM_TAG);
    row.extend(crc32fast::hash(message).to_le_bytes());
    row.extend(message);
    row
}

/// Verifies and decodes a row.
pub(crate) fn decode<T: Message + Default>(row: &[u8]) -> Result<T, DecodeError> {
    if let Some(([CHECKSUM_TAG, sum @ ..], message)) = row.split_first_chunk::<5>() {
        let is_intact = crc32fast::hash(message) == u32::from_le_bytes(*sum);
        return if is_intact { Ok(T::decode(message)?) } else { Err(DecodeError::Checksum) };
    }
    // A row of an earlier release has only known fields, each once. One whose tag is damaged has
    // more.
    let message = T::decode(row)?;
    if message.encoded_len() == row.len() { Ok(message) } else { Err(DecodeError::Checksum) }
}

fn decode_entry<M: Machine>(expected: u64, row: &[u8]) -> Result<Entry<M>, DecodeError> {
    let entry = codec::entry_from_wire::<M>(decode(row)?)?;
    let found = entry.log_id.index;
    if found == expected { Ok(entry) } else { Err(DecodeError::Gap { expected, found }) }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

/// Writes records in order, and the checkpoint in the same transaction.
pub(crate) fn apply(
    database: &Database,
    records: &[Record],
    checkpoint: &JournalCheckpoint,
    durability: Durability,
) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(io_error)?;
    transaction.set_durability(durability).map_err(io_error)?;
    {
        let mut log = transaction.open_table(LOG).map_err(io_error)?;
        let mut meta = transaction.open_table(META).map_err(io_error)?;
        let (mut entry_row, mut meta_row) = (Vec::new(), Vec::new());
        let mut put = |key: &str, value: &[u8]| -> io::Result<()> {
            // The store id is not protobuf. The other members verify it.
            let value = if key == STORE { value } else { with_checksum(value, &mut meta_row) };
            meta.insert(key, value).map(drop).map_err(io_error)
        };
        for record in records {
            match record {
                Record::Entry { index, row } => {
                    log.insert(index, with_checksum(row, &mut entry_row)).map_err(io_error)?;
                }
                Record::Vote(vote) => put(VOTE, vote)?,
                Record::Truncate { first } => {
                    log.retain_in(*first.., |_, _| false).map_err(io_error)?;
                }
                Record::Purge { last, id } => {
                    log.retain_in(..=*last, |_, _| false).map_err(io_error)?;
                    put(PURGED, id)?;
                }
                Record::Committed(id) => put(COMMITTED, id)?,
                Record::Meta { key, row } => {
                    let key = std::str::from_utf8(key).map_err(io::Error::other)?;
                    put(key, row)?;
                }
            }
        }
        put(JOURNAL, &checkpoint.encode())?;
    }
    transaction.commit().map_err(io_error)
}

/// The contents of the log's database.
pub(crate) struct StoredLog<M: Machine> {
    pub(crate) entries: Vec<Entry<M>>,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) identity: Option<wire::Identity>,
    /// The directory's store id, if it has one.
    pub(crate) store: Option<u64>,
    /// The members' store ids.
    pub(crate) stores: StoreIds,
}

impl<M: Machine> Default for StoredLog<M> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            vote: None,
            committed: None,
            purged: None,
            identity: None,
            store: None,
            stores: StoreIds::new(),
        }
    }
}

/// Reads the whole database.
pub(crate) fn read<M: Machine>(
    database: &Database,
    path: &Path,
) -> Result<StoredLog<M>, StartError> {
    read_tables(database).map_err(|error| error.into_start_error(path))
}

/// Reads the journal checkpoint, or `None` if the database has no journal.
pub(crate) fn read_checkpoint(
    database: &Database,
    path: &Path,
) -> Result<Option<JournalCheckpoint>, StartError> {
    let read = || -> Result<Option<JournalCheckpoint>, ReadError> {
        let transaction = database.begin_read().map_err(io_error)?;
        let meta = match transaction.open_table(META) {
            Ok(meta) => meta,
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(io_error(error).into()),
        };
        let Some(row) = meta.get(JOURNAL).map_err(io_error)? else { return Ok(None) };
        decode::<wire::JournalMark>(row.value())?;
        Ok(Some(JournalCheckpoint::decode(row.value())?))
    };
    read().map_err(|error| error.into_start_error(path))
}

#[derive(Debug, Error)]
enum ReadError {
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Content(#[from] DecodeError),
}

impl ReadError {
    fn into_start_error(self, path: &Path) -> StartError {
        match self {
            Self::Disk(source) => StartError::Io { path: path.to_owned(), source },
            Self::Content(reason) => corrupt(path, reason),
        }
    }
}

fn read_tables<M: Machine>(database: &Database) -> Result<StoredLog<M>, ReadError> {
    let mut stored = StoredLog::default();
    let transaction = database.begin_read().map_err(io_error)?;
    let meta = match transaction.open_table(META) {
        Ok(meta) => meta,
        // A new file has no tables yet.
        Err(TableError::TableDoesNotExist(_)) => return Ok(stored),
        Err(error) => return Err(io_error(error).into()),
    };
    let get = |key: &str| -> io::Result<Option<Vec<u8>>> {
        Ok(meta.get(key).map_err(io_error)?.map(|row| row.value().to_vec()))
    };
    if let Some(row) = get(VOTE)? {
        let vote = decode::<wire::Vote>(&row)?;
        stored.vote = Some(codec::vote_from_wire(&vote));
    }
    let log_id = |key: &str| -> Result<Option<LogId>, ReadError> {
        let Some(row) = get(key)? else { return Ok(None) };
        let id = decode::<wire::LogId>(&row)?;
        Ok(Some(codec::log_id_from_wire(&id)))
    };
    stored.committed = log_id(COMMITTED)?;
    stored.purged = log_id(PURGED)?;
    if let Some(row) = get(IDENTITY)? {
        let identity = decode::<wire::Identity>(&row)?;
        codec::check_version(identity.version, IDENTITY_VERSION)?;
        stored.identity = Some(identity);
    }
    if let Some(row) = get(STORE)? {
        let number = row.try_into().map_err(|_| DecodeError::Missing("store"))?;
        stored.store = Some(u64::from_be_bytes(number));
    }
    if let Some(row) = get(STORES)? {
        let known = decode::<wire::KnownStores>(&row)?;
        codec::check_version(known.version, STORES_VERSION)?;
        stored.stores = known.stores.iter().map(|known| (known.node, known.store)).collect();
    }
    let log = transaction.open_table(LOG).map_err(io_error)?;
    for row in log.iter().map_err(io_error)? {
        let (index, entry) = row.map_err(io_error)?;
        stored.entries.push(decode_entry::<M>(index.value(), entry.value())?);
    }
    Ok(stored)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::storage_tests::{Sum, entry};

    #[test]
    fn every_changed_byte_of_a_row_is_noticed() {
        let message = codec::encode_entry::<Sum>(&entry(9, 20));
        let row = with_checksum(&message, &mut Vec::new()).to_vec();
        decode_entry::<Sum>(9, &row).unwrap();
        decode_entry::<Sum>(8, &row).unwrap_err();
        for position in 0..row.len() {
            decode_entry::<Sum>(9, &row[..position]).unwrap_err();
            for change in 1..=u8::MAX {
                let mut damaged = row.clone();
                damaged[position] ^= change;
                assert!(decode_entry::<Sum>(9, &damaged).is_err(), "{position} {change}");
            }
        }
    }

    #[test]
    fn rows_are_compatible_with_releases_without_checksums() {
        let message = b"\x08\x03\x10\x09";
        let row = with_checksum(message, &mut Vec::new()).to_vec();
        assert_eq!(row, b"\x7d\x5f\xe3\xa8\xd5\x08\x03\x10\x09");
        let id = wire::LogId { term: 3, index: 9 };
        assert_eq!(wire::LogId::decode(row.as_slice()).unwrap(), id);
        assert_eq!((decode(&row), decode(message)), (Ok(id), Ok(id)));
    }
}
