//! Opens the log's database and journal together and replays the journal's tail. Running nodes and
//! offline tools both open the log through here.

use std::path::Path;

use prost::Message;
use proto::holdfast::raft as wire;
use redb::{Database, Durability};

use crate::adapter::env::Disk;
use crate::error::StartError;
use crate::log::database::corrupt;
use crate::log::journal::{Journal, Mark, Record, Segments};
use crate::log::rows::{IDENTITY, IDENTITY_VERSION, Stored};
use crate::log::{database, journal, rows};
use crate::machine::Machine;

/// An opened log and its contents.
pub(crate) struct Opened<M: Machine> {
    pub(crate) database: Database,
    pub(crate) journal: Journal,
    pub(crate) mark: Mark,
    pub(crate) stored: Stored<M>,
}

/// Opens the database, replays the journal records that it lacks, and reads it. Creates the journal
/// if the directory has none.
pub(crate) fn open<M: Machine>(
    disk: &dyn Disk,
    path: &Path,
    journal_bytes: usize,
) -> Result<Opened<M>, StartError> {
    let io = |source| StartError::Io { path: path.to_owned(), source };
    // The database is created first, so a journal without one means that it was lost.
    if !disk.holds_data(path).map_err(io)? && journal::is_beside(disk, path).map_err(io)? {
        return Err(corrupt(path, "it is missing, while its journal is there"));
    }
    let database = database::open(disk, path)?;
    let (segments, mark, records) = match rows::mark(&database, path)? {
        Some(mut mark) => {
            let segments = Segments::open(disk, path, journal_bytes)?;
            let (records, last) = segments.tail(&mark)?;
            mark.applied = last;
            mark.renew();
            (segments, mark, records)
        }
        // Creating a journal would overwrite the existing one.
        None if journal::was_used(disk, path)? => {
            return Err(corrupt(path, "it has no checkpoint for the existing journal"));
        }
        None => {
            let (segments, mark) = Segments::create(disk, path, journal_bytes)?;
            (segments, mark, Vec::new())
        }
    };
    rows::apply(&database, &records, &mark, Durability::Immediate).map_err(io)?;
    let mut stored = rows::read::<M>(&database, path)?;
    if let Some(identity) = &mut stored.identity
        && identity.version < IDENTITY_VERSION
    {
        // Raise the version, so that builds without journal support refuse this log.
        identity.version = IDENTITY_VERSION;
        let raised = [meta(IDENTITY, identity)];
        rows::apply(&database, &raised, &mark, Durability::Immediate).map_err(io)?;
    }
    let journal = Journal::new(disk, segments, &mark)?;
    Ok(Opened { database, journal, mark, stored })
}

fn meta(key: &'static str, row: &wire::Identity) -> Record {
    Record::Meta { key: key.as_bytes().into(), row: row.encode_to_vec().into() }
}
