//! Opens, verifies and compacts a redb database on the environment's disk, and converts its errors.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt as _;
use redb::{
    BackendError, Builder, CompactionMode, Database, DatabaseError, StorageBackend, StorageError,
};

use crate::adapter::codec::DecodeError;
use crate::adapter::env::deferring::{FREE_BYTES, is_out_of_space};
use crate::adapter::env::{Disk, File, OpenError};
use crate::error::StartError;

/// A redb file does not shrink while a single page at its end is in use. It is compacted at startup
/// if it exceeds both this size and `COMPACT_MIN_RATIO` times its contents.
const COMPACT_MIN_BYTES: u64 = 256 << 20;
const COMPACT_MIN_RATIO: u64 = 4;
/// Bytes after which a file is synced in the middle of a transaction. A journal fsync waits for
/// earlier writes to the disk, so behind a whole snapshot it would count as a stall and cost the
/// leader its leadership.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;

/// Adapts an environment `File` to redb. The environment has already locked the file.
#[derive(Debug)]
struct Backend {
    file: Box<dyn File>,
    /// Bytes written since the last sync.
    unsynced: AtomicUsize,
}

impl Backend {
    fn new(file: Box<dyn File>) -> Self {
        Self { file, unsynced: AtomicUsize::new(0) }
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read(offset, out)?)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        self.unsynced.store(0, Ordering::Relaxed);
        Ok(self.file.sync_data()?)
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write(offset, data)?;
        let unsynced = self.unsynced.fetch_add(data.len(), Ordering::Relaxed) + data.len();
        if unsynced >= UNSYNCED_BYTES_MAX { self.sync_data() } else { Ok(()) }
    }
}

/// Opens or creates a database and verifies every page's checksum. Otherwise a corrupt file could
/// cause a panic or return wrong data long after startup.
pub(crate) fn open(disk: &dyn Disk, path: &Path) -> Result<Database, StartError> {
    open_with(disk, path, || false)
}

/// Like [`open`], but also compacts the file if the disk is full. A snapshot that did not fit
/// leaves pages behind that nothing else would free. The log does not use this, because its free
/// pages let it take entries on a full disk.
pub(crate) fn open_and_release_space(disk: &dyn Disk, path: &Path) -> Result<Database, StartError> {
    open_with(disk, path, || free_bytes_if_full(disk, path).is_some())
}

/// Returns the free space on the disk of a file, if that disk is full or almost full.
pub(crate) fn free_bytes_if_full(disk: &dyn Disk, path: &Path) -> Option<u64> {
    disk.free_bytes(path.parent()?).ok()?.filter(|free| *free < FREE_BYTES)
}

fn open_with(
    disk: &dyn Disk,
    path: &Path,
    needs_space: impl FnOnce() -> bool,
) -> Result<Database, StartError> {
    let io = |source| StartError::Io { path: path.to_owned(), source };
    if !disk.has_content(path).map_err(io)? {
        // Create it under a temporary name, so that a power failure cannot leave a file that looks
        // corrupt.
        let unfinished = path.with_extension("new");
        let file = open_file(disk, &unfinished)?;
        file.set_len(0).map_err(io)?;
        let created = Builder::new().create_with_backend(Backend::new(file));
        let closed = created.and_then(Database::close);
        closed.map_err(|error| to_start_error(&unfinished, error))?;
        disk.rename(&unfinished, path).map_err(io)?;
    }
    let open_checked = |file| {
        Builder::new()
            .set_cache_size(disk.page_cache_bytes())
            .set_check_integrity_on_open(true)
            .create_with_backend(Backend::new(file))
            .map_err(|error| to_start_error(path, error))
    };
    let file = open_file(disk, path)?;
    let length = file.len().map_err(io)?;
    // Moving pages into the file's holes would take the last free bytes, so holes do not count.
    let allocated = if length > FREE_BYTES { file.allocated_len().map_err(io)? } else { 0 };
    let needs_space = allocated > FREE_BYTES && needs_space();
    let mut database = open_checked(file)?;
    if length <= COMPACT_MIN_BYTES && !needs_space {
        return Ok(database);
    }
    let held_max = if needs_space { allocated - FREE_BYTES } else { length / COMPACT_MIN_RATIO };
    match compact(&mut database, path, held_max) {
        Ok(()) if !needs_space || disk.written(path).now_or_never().is_some() => {
            return Ok(database);
        }
        // The writes were deferred. Closing the database drops them, as a crash would.
        Ok(()) => {}
        Err(redb::Error::Io(error)) if is_out_of_space(&error) => {}
        Err(error) => return Err(io(io::Error::other(error.to_string()))),
    }
    tracing::warn!(file = %path.display(), "not enough disk space to compact a file");
    drop(database);
    open_checked(open_file(disk, path)?)
}

/// Compacts the file if it holds less than `held_max` bytes. Compaction uses ordinary transactions
/// and is crash safe.
pub(crate) fn compact(
    database: &mut Database,
    path: &Path,
    held_max: u64,
) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let stats = transaction.stats()?;
    transaction.abort()?;
    let held = stats.allocated_pages() * stats.page_size() as u64;
    if held < held_max {
        tracing::info!(file = %path.display(), held, "compacting");
        database.compact(CompactionMode::Balanced)?;
    }
    Ok(())
}

/// Opens a file and maps failures to `StartError`.
pub(crate) fn open_file(disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>, StartError> {
    disk.open(path).map_err(|error| match error {
        OpenError::InUse => StartError::InUse { path: path.to_owned() },
        OpenError::Io(source) => StartError::Io { path: path.to_owned(), source },
    })
}

fn to_start_error(path: &Path, error: DatabaseError) -> StartError {
    match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
            StartError::InUse { path: path.to_owned() }
        }
        DatabaseError::Storage(StorageError::Io(source))
            if !matches!(
                source.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
            ) =>
        {
            StartError::Io { path: path.to_owned(), source }
        }
        other => corrupt(path, other),
    }
}

/// Returns the error for a file with unusable contents.
pub(crate) fn corrupt(path: &Path, reason: impl ToString) -> StartError {
    StartError::Corrupt { path: path.to_owned(), reason: reason.to_string() }
}

/// Converts a redb error to an I/O error.
pub(crate) fn io_error(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// Converts a decoding failure of stored bytes to an I/O error.
pub(crate) fn invalid_data(error: DecodeError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};

    use super::*;
    use crate::adapter::env::Environment;

    const ROWS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("rows");

    /// Counts the bytes that were written before each sync.
    #[derive(Debug)]
    struct CountingFile(Box<dyn File>, Arc<Mutex<Vec<usize>>>);

    impl File for CountingFile {
        fn len(&self) -> io::Result<u64> {
            self.0.len()
        }
        fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            self.0.read(offset, out)
        }
        fn set_len(&self, len: u64) -> io::Result<()> {
            self.0.set_len(len)
        }
        fn sync_data(&self) -> io::Result<()> {
            self.1.lock().push(0);
            Ok(())
        }
        fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
            *self.1.lock().last_mut().unwrap() += data.len();
            self.0.write(offset, data)
        }
    }

    #[test]
    fn a_large_transaction_reaches_the_disk_in_steps() {
        let (folder, steps) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(vec![0])));
        let file = Environment::os().disk.open(&folder.path().join("snapshot")).unwrap();
        let backend = Backend::new(Box::new(CountingFile(file, Arc::clone(&steps))));
        let database = Builder::new().create_with_backend(backend).unwrap();
        let (write, row) = (database.begin_write().unwrap(), vec![7; 100_000]);
        for key in 0..200 {
            write.open_table(ROWS).unwrap().insert(key, &row[..]).unwrap();
        }
        write.commit().unwrap();
        let steps = steps.lock().clone();
        assert!(steps.iter().sum::<usize>() > 4 * UNSYNCED_BYTES_MAX);
        assert!(steps.iter().all(|bytes| *bytes < 2 * UNSYNCED_BYTES_MAX), "{steps:?}");
    }

    #[test]
    fn l18_a_file_that_is_mostly_free_is_compacted() {
        let folder = tempfile::tempdir().unwrap();
        let (path, row) = (folder.path().join("log"), vec![7; 100_000]);
        let mut database = open(Environment::os().disk.as_ref(), &path).unwrap();
        let write = database.begin_write().unwrap();
        for key in 0..100 {
            write.open_table(ROWS).unwrap().insert(key, &row[..]).unwrap();
        }
        write.commit().unwrap();
        let write = database.begin_write().unwrap();
        write.open_table(ROWS).unwrap().retain(|key, _| key == 99).unwrap();
        write.commit().unwrap();
        database.begin_write().unwrap().commit().unwrap();

        let length = || std::fs::metadata(&path).unwrap().len();
        assert!(length() > 8 << 20);
        compact(&mut database, &path, length() / COMPACT_MIN_RATIO).unwrap();
        assert!(length() < 4 << 20);
        let rows = database.begin_read().unwrap().open_table(ROWS).unwrap();
        assert_eq!(rows.get(99).unwrap().unwrap().value(), row);
    }
}
