//! Reads and writes the tables of the log's database.
//!
//! Table `raft_log` maps an index (u64) to a `holdfast.raft.Entry`. Table `raft_meta` maps `vote`
//! to a `Vote`, `committed` and `purged` to a `LogId`, `identity` to an `Identity`, `stores` to a
//! `KnownStores` and `journal` to a `JournalMark`, all defined in `proto/holdfast/raft.proto`, and
//! `store` to the directory's store id (8 bytes, big endian). Older builds ignore unknown rows, so
//! a row that they must not ignore requires a new identity version.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use prost::Message;
use proto::holdfast::raft as wire;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, TableError};

use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::types::{Entry, LogId, Vote};
use crate::error::StartError;
use crate::log::database::{corrupt, invalid_data, io_error};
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
}

impl Rows {
    pub(crate) fn new(database: Database, end: u64) -> Self {
        Self { database: Some(database).into(), end: end.into() }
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
        apply(database.as_ref().ok_or_else(closed)?, records, checkpoint, durability)?;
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

    /// Reads entries from a range up to a total of `bytes`, but at least one.
    pub(crate) fn entries<M: Machine>(
        &self,
        range: Range<u64>,
        bytes: usize,
    ) -> io::Result<Vec<Entry<M>>> {
        let database = self.database.read();
        let transaction = database.as_ref().ok_or_else(closed)?.begin_read().map_err(io_error)?;
        let log = transaction.open_table(LOG).map_err(io_error)?;
        let (mut entries, mut size) = (Vec::new(), 0_usize);
        for row in log.range(range).map_err(io_error)? {
            let (_, row) = row.map_err(io_error)?;
            size = size.saturating_add(row.value().len());
            if size > bytes && !entries.is_empty() {
                break;
            }
            entries.push(codec::decode_entry::<M>(row.value()).map_err(invalid_data)?);
        }
        Ok(entries)
    }

    pub(crate) fn close(&self) -> io::Result<()> {
        match self.database.write().take() {
            Some(database) => database.close().map_err(io_error),
            None => Ok(()),
        }
    }

    /// Drops the database without a clean close, for use after a write error.
    pub(crate) fn abandon(&self) {
        drop(self.database.write().take());
    }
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
        let mut put = |key: &str, value: &[u8]| -> io::Result<()> {
            meta.insert(key, value).map(drop).map_err(io_error)
        };
        for record in records {
            match record {
                Record::Entry { index, row } => {
                    log.insert(index, &row[..]).map_err(io_error)?;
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
        Ok(Some(JournalCheckpoint::decode(row.value())?))
    };
    read().map_err(|error| error.into_start_error(path))
}

enum ReadError {
    Disk(io::Error),
    Content(DecodeError),
}

impl ReadError {
    fn into_start_error(self, path: &Path) -> StartError {
        match self {
            Self::Disk(source) => StartError::Io { path: path.to_owned(), source },
            Self::Content(reason) => corrupt(path, reason),
        }
    }
}

impl From<DecodeError> for ReadError {
    fn from(error: DecodeError) -> Self {
        Self::Content(error)
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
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
        let vote = wire::Vote::decode(row.as_slice()).map_err(DecodeError::from)?;
        stored.vote = Some(codec::vote_from_wire(&vote));
    }
    let log_id = |key: &str| -> Result<Option<LogId>, ReadError> {
        let Some(row) = get(key)? else { return Ok(None) };
        let id = wire::LogId::decode(row.as_slice()).map_err(DecodeError::from)?;
        Ok(Some(codec::log_id_from_wire(&id)))
    };
    stored.committed = log_id(COMMITTED)?;
    stored.purged = log_id(PURGED)?;
    if let Some(row) = get(IDENTITY)? {
        let identity = wire::Identity::decode(row.as_slice()).map_err(DecodeError::from)?;
        codec::check_version(identity.version, IDENTITY_VERSION)?;
        stored.identity = Some(identity);
    }
    if let Some(row) = get(STORE)? {
        let number = row.try_into().map_err(|_| DecodeError::Missing("store"))?;
        stored.store = Some(u64::from_be_bytes(number));
    }
    if let Some(row) = get(STORES)? {
        let known = wire::KnownStores::decode(row.as_slice()).map_err(DecodeError::from)?;
        codec::check_version(known.version, STORES_VERSION)?;
        stored.stores = known.stores.iter().map(|known| (known.node, known.store)).collect();
    }
    let log = transaction.open_table(LOG).map_err(io_error)?;
    for row in log.iter().map_err(io_error)? {
        let (_, entry) = row.map_err(io_error)?;
        stored.entries.push(codec::decode_entry::<M>(entry.value())?);
    }
    Ok(stored)
}
