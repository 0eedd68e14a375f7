//! Reads a corrupt log up to the damage, for diagnosis. Works on an in-memory copy, since opening a
//! database may modify it.

use std::fs;
use std::path::Path;

use prost::Message as _;
use proto::holdfast::raft as wire;
use redb::backends::InMemoryBackend;
use redb::{
    Builder, Database, Durability, ReadableDatabase, ReadableTable as _, StorageBackend as _,
};
use resources::types::id::{LogIndex, Term};
use serde::de::DeserializeOwned;

use super::{EntryContent, LogEntry};
use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::env::Environment;
use crate::config::Limits;
use crate::error::StartError;
use crate::lifecycle::bootstrap::Files;
use crate::log::database::{corrupt, io_error};
use crate::log::journal::Segments;
use crate::log::rows;
use crate::log::rows::LOG;
use crate::membership::Role;

/// The readable part of a corrupt log.
#[derive(Debug)]
pub struct Salvage<C> {
    /// Entries before the damage.
    pub entries: Vec<LogEntry<C>>,
    /// Location and description of the damage, if it affects the entries.
    pub damage: Option<String>,
}

/// Reads entries `from` to `to` of a corrupt log, up to the damage.
///
/// # Errors
/// Fails if nothing can be read.
pub fn salvage<C: DeserializeOwned>(
    work_dir: &Path,
    from: LogIndex,
    to: LogIndex,
) -> Result<Salvage<C>, StartError> {
    let path = Files::in_dir(work_dir).log;
    let bytes = fs::read(&path).map_err(|source| StartError::Io { path: path.clone(), source })?;
    let copy = InMemoryBackend::new();
    let length = bytes.len() as u64;
    copy.set_len(length)
        .and_then(|()| copy.write(0, &bytes))
        .map_err(|error| corrupt(&path, error))?;
    let database = Builder::new().create_with_backend(copy);
    let database = database.map_err(|error| corrupt(&path, error))?;
    let damage = replay_journal(&database, &path).err();
    let opened = database
        .begin_read()
        .map_err(io_error)
        .and_then(|transaction| transaction.open_table(LOG).map_err(io_error));
    let rows = opened.map_err(|error| corrupt(&path, error))?;
    let mut salvage = Salvage { entries: Vec::new(), damage: None };
    let mut next = from;
    let range = rows.range(from.0..=to.0).map_err(|error| corrupt(&path, error))?;
    for row in range {
        let read = row.map_err(|error| error.to_string()).and_then(|(index, row)| {
            let read = read::<C>(index.value(), row.value());
            read.map_err(|error| format!("entry {}: {error}", index.value()))
        });
        match read {
            Ok(entry) => {
                next = entry.index.next();
                salvage.entries.push(entry);
            }
            Err(error) => {
                salvage.damage = Some(format!("after {} entries, at {next}: {error}", {
                    salvage.entries.len()
                }));
                break;
            }
        }
    }
    if let (None, Some(_)) = (&salvage.damage, damage) {
        salvage.damage =
            Some(format!("after {} entries, at {next} in the journal", salvage.entries.len()));
    }
    Ok(salvage)
}

/// Replays the journal next to `path` into the copy, as a start would.
fn replay_journal(copy: &Database, path: &Path) -> Result<(), StartError> {
    let Some(checkpoint) = rows::read_checkpoint(copy, path)? else { return Ok(()) };
    let disk = Environment::os().disk;
    let tail = Segments::open(disk.as_ref(), path, Limits::default().journal_bytes)?
        .read_until_damage(&checkpoint)?;
    rows::apply(copy, &tail.records, &checkpoint, Durability::None)
        .map_err(|source| StartError::Io { path: path.to_owned(), source })?;
    tail.damage.map_or(Ok(()), Err)
}

fn read<C: DeserializeOwned>(key: u64, row: &[u8]) -> Result<LogEntry<C>, DecodeError> {
    use wire::entry::Payload;
    let from = rows::decode::<wire::Entry>(row)?;
    codec::check_version(from.version, codec::ENTRY_VERSION)?;
    let id = from.id.ok_or(DecodeError::Missing("id"))?;
    if id.index != key {
        return Err(DecodeError::Gap { expected: key, found: id.index });
    }
    let (bytes, content) = match from.payload.ok_or(DecodeError::Missing("payload"))? {
        Payload::Blank(_) => (0, EntryContent::Blank),
        Payload::Batch(batch) => (
            batch.len(),
            match codec::decode_batch(&batch) {
                Ok(batch) => EntryContent::Batch(batch),
                Err(error) => EntryContent::Unreadable { reason: error.to_string() },
            },
        ),
        Payload::Membership(membership) => {
            let bytes = membership.encoded_len();
            let membership = codec::membership_from_wire(membership)?;
            let members: Vec<(_, Role, String)> = super::members(&membership);
            (bytes, EntryContent::Membership(members))
        }
    };
    Ok(LogEntry { index: LogIndex(id.index), term: Term(id.term), bytes, content })
}
