//! The one way to open a log: its database and the journal in front of it, as one. Whoever reads
//! a directory, running or not, comes through here. Must not know what the entries mean.
//! Next: `log_filler.rs`.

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

/// A log that was opened.
pub(crate) struct Opened<M: Machine> {
    pub(crate) database: Database,
    pub(crate) journal: Journal,
    pub(crate) mark: Mark,
    pub(crate) stored: Stored<M>,
}

/// Opens the database, brings what the journal holds behind it into it, and reads it. A directory
/// of a version without a journal gets one.
pub(crate) fn open<M: Machine>(
    disk: &dyn Disk,
    path: &Path,
    journal_bytes: usize,
) -> Result<Opened<M>, StartError> {
    let io = |source| StartError::Io { path: path.to_owned(), source };
    // The database is made first, so it was not lost by us.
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
        // Making a journal would overwrite that one.
        None if journal::was_used(disk, path)? => {
            return Err(corrupt(path, "it does not know the journal beside it, which is in use"));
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
        // From here on no program goes on with this log that would not look into the journal.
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
