//! The agent's checkpoint: one redb file, with one transaction per commit. The core decides which
//! rows are written together.
//!
//! - `row.rs`, `load.rs`: writing and reading rows
//! - `origin.rs`: the checkpoint of a work directory from Mesos
//! - `rebuild.rs`: a checkpoint from the masters' record
//! - `overlay.rs`: opens the file without modifying it
//! - `preallocated.rs`, `free_space.rs`: keep commits working on a full disk
//! - `error.rs`: errors
//!
//! The file is `<work dir>/meta/agent.redb`, format version 3. Values are MessagePack with field
//! names, so fields can be added. A higher version is rejected.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | `version`, `checkpoint_id`, `boot_counter`, `boot_id`, `info` | one each |
//! | `meta` | `agent_id`, `fence`, `masters`, `applied`, `failed` | one each |
//! | `meta` | `seen_version` | the last resource version from a leader, with its fence |
//! | `meta` | `mesos` | the state that was imported from Mesos, if any |
//! | `meta` | `stamped_boot` | the last start of a release that keeps `stamps` |
//! | `meta` | `rebuilt` | the last order that a lost checkpoint may have had |
//! | `meta` | `removals` | destroyed volumes whose directory could not be removed |
//! | `resources` | resource without amount, mount and creator | (resource, shares) |
//! | `intents` | seq | order that is started but not settled |
//! | `settled` | seq | unacknowledged outcome, with its operation |
//! | `volumes` | role, volume id | creating order; device, inode and birth of the directory |
//! | `stamps` | role, volume id | contents, generation, parents, last use |
//! | `frameworks` | framework id | info, traits, whether it was removed |
//! | `executors` | framework id, executor id | info, container id |
//! | `heard` | framework id, executor id | number of the last processed supervisor event |
//! | `tasks` | framework id, task id | info, executor, launch order |
//! | `statuses` | framework id, task id | state, unacknowledged statuses |
//!
//! `resources` holds the total at `applied`, so an order writes only the rows that it touches.
//! Version 1 stored the total as `total` in `meta` plus the orders in `journal`, and version 2 had
//! no tasks. Both are readable and are upgraded at the next start.
//!
//! `meta/checkpoint_id` repeats the id as text, to distinguish a lost checkpoint from a new work
//! directory. Only the agent's user can read the two files, because tasks carry secrets.

mod error;
pub mod free_space;
mod load;
mod origin;
mod overlay;
mod preallocated;
mod rebuild;
mod row;

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use agent_core::event::{DurableState, Write};
use msgpack::encode;
/// A custom storage backend for the checkpoint, used by simulations.
pub use redb::{BackendError, StorageBackend as Storage};
use redb::{
    Builder, Database, DatabaseError, ReadableDatabase as _, StorageError, TableDefinition,
};
use rustix::io::Errno;

use agent_protocol::message::AgentInfo;
use resources::set::Resources;
use resources::types::id::CheckpointId;

pub use self::error::{OpenError, StorageFailure};
use self::load::LoadError;
pub use self::origin::{MesosOrigin, is_new};
use self::overlay::Overlay;
use self::preallocated::Preallocated;
use self::row::write;
use crate::failpoint;

/// The format this program writes, and the highest that it reads.
const FORMAT_VERSION: u64 = 3;
/// The size of redb's page cache; the file is small.
const CACHE_BYTES: usize = 4 << 20;
/// Permissions of the files.
const PRIVATE: u32 = 0o600;

const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const RESOURCES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("resources");
const JOURNAL: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("journal");
const INTENTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("intents");
const SETTLED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("settled");
const VOLUMES: TableDefinition<'_, (&str, &str), &[u8]> = TableDefinition::new("volumes");
const STAMPS: TableDefinition<'_, (&str, &str), &[u8]> = TableDefinition::new("stamps");
const FRAMEWORKS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("frameworks");
const EXECUTORS: TableDefinition<'_, (&str, &str), &[u8]> = TableDefinition::new("executors");
const LAST_EVENTS: TableDefinition<'_, (&str, &str), u64> = TableDefinition::new("heard");
const TASKS: TableDefinition<'_, (&str, &str), &[u8]> = TableDefinition::new("tasks");
const STATUSES: TableDefinition<'_, (&str, &str), &[u8]> = TableDefinition::new("statuses");

/// The content of the checkpoint when it was opened.
#[derive(Debug)]
pub struct Stored {
    /// The random id of the work directory.
    pub checkpoint_id: CheckpointId,
    /// The number of starts so far.
    pub boot_counter: u64,
    /// The host's boot id and the agent's info at the last start.
    pub last_start: Option<(String, AgentInfo)>,
    /// The names in `--resources` at the last start. Older releases and rebuilds record none.
    pub explicit_names: BTreeSet<String>,
    /// The core's durable state.
    pub durable: DurableState,
    /// All resources at `durable.applied_seq`.
    pub total: Resources,
    /// Set if the work directory was imported from Mesos.
    pub origin: Option<MesosOrigin>,
    /// The format version of the rows.
    version: u64,
}

impl Stored {
    /// Returns the content of a new checkpoint.
    pub fn fresh(checkpoint_id: CheckpointId) -> Self {
        Self {
            checkpoint_id,
            boot_counter: 0,
            last_start: None,
            explicit_names: BTreeSet::new(),
            durable: DurableState::default(),
            total: Resources::new(),
            origin: None,
            version: FORMAT_VERSION,
        }
    }
}

/// The values that are written once at each start.
#[derive(Debug)]
pub struct StartRecord<'a> {
    /// The current content of the checkpoint.
    pub stored: &'a Stored,
    pub boot_counter: u64,
    /// The host's boot id.
    pub boot_id: &'a str,
    /// The agent's current info.
    pub info: &'a AgentInfo,
    /// The names in `--resources`.
    pub explicit_names: Vec<&'a String>,
    /// The total, based on the currently declared resources.
    pub total: &'a Resources,
    /// Whether to delete the stored agent id.
    pub forgets_agent_id: bool,
}

/// The open checkpoint database.
#[derive(Debug)]
pub struct Checkpoint {
    database: Database,
}

/// Returns the path of a work directory's checkpoint.
pub fn path_of(work_dir: &Path) -> PathBuf {
    work_dir.join("meta/agent.redb")
}

impl Checkpoint {
    /// Verifies and reads the checkpoint without modifying it. Returns `None` for a new work
    /// directory.
    pub fn inspect(work_dir: &Path) -> Result<Option<Stored>, OpenError> {
        let path = path_of(work_dir);
        let recorded_id = read_id_file(work_dir)?;
        if is_absent(&path)? {
            return match evidence_of_use(work_dir, recorded_id.as_deref()) {
                Some(evidence) => {
                    Err(OpenError::Missing { path: path_to_string(&path), because: evidence })
                }
                None => Ok(None),
            };
        }
        let file = open_file(&path)?;
        let overlay = Overlay::new(file).map_err(|source| io_error(&path, source))?;
        let mut builder = Builder::new();
        builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
        let database = builder.create_with_backend(overlay);
        let database = database.map_err(|error| open_error(&path, error))?;
        let stored = load::load(&database).map_err(|error| match error {
            LoadError::Newer(found) => OpenError::Newer { path: path_to_string(&path), found },
            LoadError::Corrupt(reason) => {
                OpenError::Corrupt { path: path_to_string(&path), what: reason }
            }
        })?;
        match recorded_id {
            Some(expected) if expected != stored.checkpoint_id.as_str() => {
                let (path, found) = (path_to_string(&path), stored.checkpoint_id.to_string());
                Err(OpenError::Foreign { path, expected, found })
            }
            Some(_) | None => Ok(Some(stored)),
        }
    }

    /// Opens or creates the checkpoint for writing. [`Self::inspect`] must have accepted it.
    pub fn open(work_dir: &Path, checkpoint_id: &CheckpointId) -> Result<Self, OpenError> {
        let path = path_of(work_dir);
        if is_absent(&path)? {
            create(work_dir, &path, |database| initialize(database, checkpoint_id))?;
        }
        let database = open_database(work_dir, &path)?;
        let name = work_dir.join(ID_FILE);
        if is_absent(&name)? {
            write_id_file(work_dir, checkpoint_id)?;
        }
        // Older agents left both files world-readable.
        for file in [&path, &name] {
            let restricted = fs::set_permissions(file, Permissions::from_mode(PRIVATE));
            restricted.map_err(|source| io_error(file, source))?;
        }
        Ok(Self { database })
    }

    /// Opens or creates a checkpoint on a custom storage backend.
    pub fn open_backend(
        file: impl Storage,
        new_id: impl FnOnce() -> CheckpointId,
    ) -> Result<(Self, Stored), StorageFailure> {
        let mut builder = Builder::new();
        builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
        let database = builder.create_with_backend(file)?;
        if database.begin_read()?.list_tables()?.next().is_none() {
            initialize(&database, &new_id())?;
        }
        let stored = load::load(&database).map_err(StorageFailure::unreadable)?;
        Ok((Self { database }, stored))
    }

    /// For tests: counts a start without vouching for the stamps.
    #[cfg(debug_assertions)]
    pub fn start_as_older_release(&self) -> Result<(), redb::Error> {
        let transaction = self.database.begin_write()?;
        transaction.open_table(META)?.insert("boot_counter", encode(&99_u64).as_slice())?;
        Ok(transaction.commit()?)
    }

    /// Records a start, updates the changed rows of the total and upgrades the format.
    pub fn start(&self, start: &StartRecord<'_>) -> Result<(), StorageFailure> {
        let transaction = self.database.begin_write()?;
        let old = &start.stored.total;
        {
            let mut meta = transaction.open_table(META)?;
            meta.insert("boot_counter", encode(&start.boot_counter).as_slice())?;
            meta.insert("stamped_boot", encode(&start.boot_counter).as_slice())?;
            meta.insert("boot_id", encode(&start.boot_id).as_slice())?;
            meta.insert("info", encode(start.info).as_slice())?;
            meta.insert("explicit", encode(&start.explicit_names).as_slice())?;
            if start.forgets_agent_id {
                meta.remove("agent_id")?;
            }
        }
        if start.stored.version > load::VERSION_WITH_JOURNAL {
            write(&transaction, &[diff_totals(old, start.total)])?;
        } else {
            write(&transaction, &[diff_totals(&Resources::new(), start.total)])?;
            transaction.open_table(META)?.remove("total")?;
            transaction.delete_table(JOURNAL)?;
        }
        if start.stored.version < FORMAT_VERSION {
            let mut meta = transaction.open_table(META)?;
            meta.insert("version", encode(&FORMAT_VERSION).as_slice())?;
        }
        // Rows that were not loaded are outdated, and `stamped_boot` would now vouch for them.
        if start.stored.durable.stamps.is_empty() {
            transaction.delete_table(STAMPS)?;
        }
        for table in [EXECUTORS, TASKS, STATUSES, STAMPS] {
            transaction.open_table(table)?;
        }
        transaction.open_table(FRAMEWORKS)?;
        transaction.open_table(LAST_EVENTS)?;
        transaction.commit()?;
        Ok(())
    }

    /// Makes all `writes` durable, or none.
    pub fn commit(&self, writes: &[Write]) -> Result<(), StorageFailure> {
        let transaction = self.database.begin_write()?;
        write(&transaction, writes)?;
        transaction.commit()?;
        Ok(())
    }
}

/// Returns the write that turns one total into the other.
fn diff_totals(old: &Resources, new: &Resources) -> Write {
    let missing = |from: &Resources, set: &Resources| -> Vec<_> {
        let entries = from.entries().filter(|(resource, count)| {
            set.counterpart(resource) != Some(*resource) || set.count(resource) != *count
        });
        entries.map(|(resource, count)| (resource.clone(), count)).collect()
    };
    let removed = missing(old, new).into_iter().map(|(resource, _)| resource).collect();
    Write::Entries { removed, put: missing(new, old) }
}

/// The file that holds the checkpoint id as text.
const ID_FILE: &str = "meta/checkpoint_id";

/// Reads the id in `meta/checkpoint_id`, if the file exists.
pub fn read_id_file(work_dir: &Path) -> Result<Option<String>, OpenError> {
    let path = work_dir.join(ID_FILE);
    match fs::read(&path) {
        Ok(name) => Ok(Some(String::from_utf8_lossy(&name).trim().to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(io_error(&path, source)),
    }
}

fn write_id_file(work_dir: &Path, checkpoint_id: &CheckpointId) -> Result<(), OpenError> {
    let path = work_dir.join(ID_FILE);
    durable::write(&path, format!("{checkpoint_id}\n").as_bytes(), PRIVATE)
        .map_err(|source| io_error(&path, source))?;
    failpoint::pass("the id file is written");
    Ok(())
}

/// Returns evidence that the work directory once had a checkpoint, if there is any.
fn evidence_of_use(work_dir: &Path, recorded_id: Option<&str>) -> Option<String> {
    if let Some(id) = recorded_id {
        return Some(format!("{ID_FILE} names {id}"));
    }
    let volumes = work_dir.join("volumes/roles");
    let mut entries = fs::read_dir(&volumes).ok()?;
    entries.next().map(|_| format!("{} holds volumes", volumes.display()))
}

/// Creates the file under a temporary name and renames it, so that a partial file is never taken
/// for a checkpoint. The file and its directories are durable on return.
fn create(
    work_dir: &Path,
    path: &Path,
    fill: impl FnOnce(&Database) -> Result<(), StorageFailure>,
) -> Result<(), OpenError> {
    let directory = work_dir.join("meta");
    fs::create_dir_all(&directory).map_err(|source| io_error(&directory, source))?;
    let temp_path = directory.join("agent.redb.new");
    match fs::remove_file(&temp_path) {
        Ok(()) => {}
        Err(source) if source.kind() == ErrorKind::NotFound => {}
        Err(source) => return Err(io_error(&temp_path, source)),
    }
    let file = File::options().write(true).create_new(true).mode(PRIVATE).open(&temp_path);
    file.map_err(|source| io_error(&temp_path, source))?;
    let database = Database::create(&temp_path).map_err(|error| open_error(&temp_path, error))?;
    fill(&database)
        .map_err(|failure| io_error(&temp_path, std::io::Error::other(failure.to_string())))?;
    database.close().map_err(|error| open_error(&temp_path, error))?;
    failpoint::pass("the checkpoint is made under another name");
    durable::rename(&temp_path, path).map_err(|source| io_error(path, source))?;
    failpoint::pass("the checkpoint has its name");
    durable::sync(work_dir).map_err(|source| io_error(work_dir, source))
}

/// Writes the initial rows of a new checkpoint.
fn initialize(database: &Database, checkpoint_id: &CheckpointId) -> Result<(), StorageFailure> {
    let transaction = database.begin_write()?;
    {
        let mut meta = transaction.open_table(META)?;
        meta.insert("version", encode(&FORMAT_VERSION).as_slice())?;
        meta.insert("checkpoint_id", encode(checkpoint_id).as_slice())?;
    }
    transaction.open_table(RESOURCES)?;
    transaction.open_table(INTENTS)?;
    transaction.open_table(SETTLED)?;
    transaction.open_table(VOLUMES)?;
    transaction.commit()?;
    Ok(())
}

/// Returns whether nothing exists at `path`. A dangling link counts as present.
fn is_absent(path: &Path) -> Result<bool, OpenError> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(source) => Err(io_error(path, source)),
    }
}

/// Opens the file after checking its type, because a pipe or device could block forever.
fn open_file(path: &Path) -> Result<File, OpenError> {
    let corrupt =
        |reason: &str| OpenError::Corrupt { path: path_to_string(path), what: reason.to_owned() };
    let found = fs::metadata(path).map_err(|source| match source.kind() {
        ErrorKind::NotFound => corrupt("a symbolic link to a file that does not exist"),
        _ => io_error(path, source),
    })?;
    if !found.is_file() {
        return Err(corrupt("not a regular file"));
    }
    if found.len() == 0 {
        return Err(corrupt("the file is empty"));
    }
    let file = File::options().read(true).write(true).open(path);
    file.map_err(|source| io_error(path, source))
}

fn open_database(work_dir: &Path, path: &Path) -> Result<Database, OpenError> {
    let file =
        Preallocated::new(open_file(path)?, work_dir).map_err(|source| io_error(path, source))?;
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder.create_with_backend(file).map_err(|error| open_error(path, error))
}

fn open_error(path: &Path, error: DatabaseError) -> OpenError {
    let path = path_to_string(path);
    match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
            OpenError::Locked { path }
        }
        DatabaseError::Storage(StorageError::Io(source))
            if source.kind() != std::io::ErrorKind::InvalidData
                // A bad sector in the file.
                && Errno::from_io_error(&source) != Some(Errno::IO)
                && source.kind() != std::io::ErrorKind::UnexpectedEof =>
        {
            OpenError::Io { path, source }
        }
        other => OpenError::Corrupt { path, what: other.to_string() },
    }
}

fn io_error(path: &Path, source: std::io::Error) -> OpenError {
    OpenError::Io { path: path_to_string(path), source }
}

fn path_to_string(path: &Path) -> String {
    path.display().to_string()
}

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod tests;
