//! Opens the log's database and journal together and replays the journal's tail. Running nodes and
//! offline tools both open the log through here.

use std::io;
use std::path::Path;

use futures::FutureExt as _;
use prost::Message;
use proto::holdfast::raft as wire;
use redb::{Database, Durability};

use crate::adapter::env::Disk;
use crate::error::StartError;
use crate::log::database::{corrupt, open_file};
use crate::log::flusher::FreeSegment;
use crate::log::journal::{Journal, JournalCheckpoint, Record, SEGMENTS, Segments};
use crate::log::rows::{IDENTITY, IDENTITY_VERSION, StoredLog};
use crate::log::{database, journal, rows};
use crate::machine::Machine;

/// An opened log and its contents.
pub(crate) struct OpenedLog<M: Machine> {
    pub(crate) database: Database,
    pub(crate) journal: Journal,
    /// The segment that the journal fills next.
    pub(crate) next_segment: FreeSegment,
    pub(crate) checkpoint: JournalCheckpoint,
    pub(crate) stored: StoredLog<M>,
}

/// Opens the database, replays the journal records that it lacks, and reads it. Creates the journal
/// if the directory has none.
pub(crate) fn open<M: Machine>(
    disk: &dyn Disk,
    path: &Path,
    journal_bytes: usize,
) -> Result<OpenedLog<M>, StartError> {
    let io = |source| StartError::Io { path: path.to_owned(), source };
    // The database is created first, so a journal without one means that it was lost.
    if !disk.has_content(path).map_err(io)? && journal::exists(disk, path).map_err(io)? {
        return Err(corrupt(path, "it is missing, but its journal exists"));
    }
    let database = database::open(disk, path)?;
    let (segments, checkpoint, records) = match rows::read_checkpoint(&database, path)? {
        Some(mut checkpoint) => {
            // The database lags behind the journal. The groups after its checkpoint may hold votes
            // and entries that were acknowledged, so damage there stops the start.
            let segments = Segments::open(disk, path, journal_bytes)?;
            let (records, last) = segments.tail(&checkpoint)?;
            checkpoint.applied = last;
            // With new generations, no byte left in the segments is read as a new group.
            checkpoint.recycle_all();
            (segments, checkpoint, records)
        }
        // Creating a journal would overwrite the existing one.
        None if journal::was_used(disk, path)? => {
            return Err(corrupt(path, "it has no checkpoint for the existing journal"));
        }
        None => {
            // A first start, one that a crash interrupted, or a log from before the journal.
            let (segments, checkpoint) = Segments::create(disk, path, journal_bytes)?;
            (segments, checkpoint, Vec::new())
        }
    };
    // One synced transaction stores the records and the new checkpoint. A crash before it repeats
    // the replay, and no segment is overwritten until after it.
    rows::apply(&database, &records, &checkpoint, Durability::Immediate).map_err(io)?;
    let mut stored = rows::read::<M>(&database, path)?;
    if let Some(identity) = &mut stored.identity
        && identity.version < IDENTITY_VERSION
    {
        // Raise the version, so that builds without journal support refuse this log.
        identity.version = IDENTITY_VERSION;
        let raised = [meta(IDENTITY, identity)];
        rows::apply(&database, &raised, &checkpoint, Durability::Immediate).map_err(io)?;
    }
    if disk.written(path).now_or_never().transpose().map_err(io)?.is_none() {
        // The disk is full. Closing the database drops its deferred writes, and with them the new
        // generations, unless they were stored just now.
        drop((database, segments, stored, records));
        return resume(disk, path, journal_bytes);
    }
    let journal = Journal::new(disk, segments, &checkpoint)?;
    let next_segment = FreeSegment::now(checkpoint.generations[1]);
    Ok(OpenedLog { database, journal, next_segment, checkpoint, stored })
}

/// Opens the log without relying on any write to the database. The journal keeps its groups and its
/// generations, so a restart neither needs free space nor uses any of the reserve.
fn resume<M: Machine>(
    disk: &dyn Disk,
    path: &Path,
    journal_bytes: usize,
) -> Result<OpenedLog<M>, StartError> {
    let io = |source| StartError::Io { path: path.to_owned(), source };
    // The last process may have written the checkpoint without syncing it.
    open_file(disk, path)?.sync_data().map_err(io)?;
    let database = database::open(disk, path)?;
    // A new log has no reserve yet.
    let checkpoint = rows::read_checkpoint(&database, path)?;
    let mut checkpoint = checkpoint.ok_or_else(|| io(io::ErrorKind::StorageFull.into()))?;
    let segments = Segments::open(disk, path, journal_bytes)?;
    let (records, last) = segments.tail(&checkpoint)?;
    checkpoint.applied = last;
    let journal = Journal::resume(disk, segments, &checkpoint)?;
    let next = (journal.slot() + 1) % SEGMENTS;
    let is_next_used = checkpoint.generations[next] < checkpoint.generations[journal.slot()];
    if is_next_used {
        checkpoint.recycle_slot(next);
    }
    rows::apply(&database, &records, &checkpoint, Durability::Immediate).map_err(io)?;
    let mut next_segment = FreeSegment::now(checkpoint.generations[next]);
    if is_next_used {
        next_segment.stored = disk.written(path);
    }
    let stored = rows::read::<M>(&database, path)?;
    Ok(OpenedLog { database, journal, next_segment, checkpoint, stored })
}

fn meta(key: &'static str, row: &wire::Identity) -> Record {
    Record::Meta { key: key.as_bytes().into(), row: row.encode_to_vec().into() }
}
