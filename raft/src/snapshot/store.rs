//! The snapshot database. A snapshot is replaced in one durable transaction, before the log entries
//! that it covers are purged, and never by an older one.
//!
//! Table `snapshot_head` holds one `holdfast.raft.SnapshotHead` under the key `head`. Table
//! `snapshot_chunks` maps a chunk's number (u64, from 0) to its SHA-256 (32 bytes) followed by its
//! data.
//!
//! Once damage was found, the next snapshot goes to a new file that replaces this one, because a
//! transaction would rely on the damaged pages.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use proto::holdfast::raft as wire;
use redb::{
    AccessGuard, Database, Durability, ReadOnlyTable, ReadTransaction, ReadableDatabase,
    ReadableTable as _, TableDefinition, TableError,
};
use thiserror::Error;
use tokio::time::Instant;

use crate::adapter::codec;
use crate::adapter::codec::DecodeError;
use crate::adapter::env::{Disk, Environment, Executor};
use crate::adapter::types::{LogId, Membership, SnapshotMeta, StoredMembership};
use crate::error::StartError;
use crate::hash::{CHECKSUM_BYTES, Checksum, Sha256, checksum};
use crate::log::damage::DamageRecord;
use crate::log::database;
use crate::log::database::{corrupt, invalid_data, io_error};
use crate::machine::{Chunk, Section};
use crate::snapshot::download::SnapshotDownload;

const HEAD: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("snapshot_head");
const CHUNKS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("snapshot_chunks");
const HEAD_KEY: &str = "head";
const HEAD_VERSION: u32 = 1;
/// The extension of the file that will replace a damaged one.
pub(crate) const REPAIR_EXTENSION: &str = "repair";
/// How long a snapshot is retained so that an interrupted transfer can resume.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);

/// The sections of the last snapshot that one machine has built, by id. Each chunk has its number
/// and the CRC-32 of its row.
pub(crate) type StoredSections = BTreeMap<u64, Vec<(u64, u32)>>;

/// A snapshot's log position, size and checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotHeader {
    pub(crate) position: AppliedPosition,
    pub(crate) chunks: u64,
    /// SHA-256 over the checksums of all chunks.
    pub(crate) checksum: Checksum,
    /// Total size of the chunks in bytes; 0 in headers written by older builds.
    pub(crate) length: u64,
}

/// The log position that a state or snapshot covers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct AppliedPosition {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// Digest chain at `last`.
    pub(crate) digest: Checksum,
}

impl AppliedPosition {
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() }
    }
}

impl SnapshotHeader {
    pub(crate) fn meta(&self) -> SnapshotMeta {
        self.position.meta()
    }

    pub(crate) fn to_wire(&self) -> wire::SnapshotHead {
        wire::SnapshotHead {
            version: HEAD_VERSION,
            last: self.position.last.as_ref().map(codec::log_id_to_wire),
            membership: Some(codec::stored_membership_to_wire(&self.position.membership)),
            digest: self.position.digest.to_vec().into(),
            chunks: self.chunks,
            checksum: self.checksum.to_vec().into(),
            length: self.length,
            saved_at: 0,
        }
    }

    pub(crate) fn from_wire(from: wire::SnapshotHead) -> Result<Self, DecodeError> {
        codec::check_version(from.version, HEAD_VERSION)?;
        let position = AppliedPosition {
            last: from.last.as_ref().map(codec::log_id_from_wire),
            membership: codec::stored_membership_from_wire(from.membership)?,
            digest: checksum_from_bytes(&from.digest)?,
        };
        let checksum = checksum_from_bytes(&from.checksum)?;
        Ok(Self { position, chunks: from.chunks, checksum, length: from.length })
    }
}

pub(crate) fn checksum_from_bytes(bytes: &[u8]) -> Result<Checksum, DecodeError> {
    bytes
        .try_into()
        .map_err(|_| DecodeError::Encoding(format!("the hash has {} bytes", bytes.len())))
}

/// A mismatch between chunks and their header.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum ChunkError {
    #[error("chunk {0} does not match its checksum")]
    Checksum(u64),
    #[error("expected chunk {expected}, found chunk {found}")]
    Order { expected: u64, found: u64 },
    #[error("the snapshot has {expected} chunks, but {found} were found")]
    Count { expected: u64, found: u64 },
    #[error("the chunks do not belong to this snapshot")]
    OverallChecksum,
}

/// Verifies each chunk as it is added, and the overall checksum at the end.
#[derive(Default, Clone)]
pub(crate) struct ChunkVerifier {
    hasher: Sha256,
    chunks: u64,
}

impl ChunkVerifier {
    fn add_checksum(&mut self, checksum: &Checksum) {
        self.hasher.update(checksum);
        self.chunks += 1;
    }

    pub(crate) fn add(&mut self, number: u64, data: &[u8], sum: &[u8]) -> Result<(), ChunkError> {
        if number != self.chunks {
            return Err(ChunkError::Order { expected: self.chunks, found: number });
        }
        let expected = checksum(data);
        if expected.as_slice() != sum {
            return Err(ChunkError::Checksum(number));
        }
        self.add_checksum(&expected);
        Ok(())
    }

    /// Returns the SHA-256 over the checksums of the chunks added so far.
    pub(crate) fn running_checksum(&self) -> Checksum {
        self.hasher.clone().finalize()
    }

    pub(crate) fn finish(self, head: &SnapshotHeader) -> Result<(), ChunkError> {
        if self.chunks != head.chunks {
            return Err(ChunkError::Count { expected: head.chunks, found: self.chunks });
        }
        let overall: Checksum = self.hasher.finalize();
        if overall == head.checksum { Ok(()) } else { Err(ChunkError::OverallChecksum) }
    }
}

/// A handle to a snapshot, either in the store or in a verified download.
#[derive(Clone)]
pub(crate) struct SnapshotHandle {
    pub(crate) head: SnapshotHeader,
    pub(crate) source: SnapshotSource,
}

#[derive(Clone)]
pub(crate) enum SnapshotSource {
    Stored(Arc<SnapshotStore>),
    Received(Arc<SnapshotDownload>),
}

/// The database that holds the newest snapshot.
pub(crate) struct SnapshotStore {
    pub(crate) damage: DamageRecord,
    disk: Arc<dyn Disk>,
    executor: Arc<dyn Executor>,
    /// `None` once closed.
    database: RwLock<Option<Database>>,
    head: RwLock<Option<SnapshotHeader>>,
    /// Held from the comparison with `head` until its update.
    writing: Mutex<()>,
    /// Number of active leases.
    leases: AtomicUsize,
    /// The snapshot of an interrupted transfer and the deadline for resuming it. The deadline runs
    /// from the first interruption, so that a failing peer cannot block snapshots forever.
    retained: Mutex<Option<(Checksum, Instant)>>,
}

/// A lease held by a transfer. No new snapshot is built while one exists.
pub(crate) struct SnapshotLease {
    store: Arc<SnapshotStore>,
    /// Whether the transfer has started but not finished.
    is_incomplete: bool,
}

impl SnapshotLease {
    /// Sets whether the transfer has started but not finished.
    pub(crate) fn set_incomplete(&mut self, is_incomplete: bool) {
        self.is_incomplete = is_incomplete;
    }
}

impl Drop for SnapshotLease {
    fn drop(&mut self) {
        if self.is_incomplete {
            self.store.retain_for_resume();
        }
        self.store.leases.fetch_sub(1, Ordering::AcqRel);
    }
}

impl SnapshotStore {
    /// Opens the database and reads the snapshot's header.
    pub(crate) fn open(environment: &Environment, path: &Path) -> Result<Self, StartError> {
        let database = database::open_and_release_space(environment.disk.as_ref(), path)?;
        let head = database.begin_read().map_err(io_error).and_then(|it| stored_head(&it));
        let head = head.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => corrupt(path, error),
            _ => StartError::Io { path: path.to_owned(), source: error },
        })?;
        Ok(Self {
            damage: DamageRecord::new(path, environment.fatal.clone()),
            disk: environment.disk.clone(),
            executor: environment.executor.clone(),
            database: RwLock::new(Some(database)),
            head: RwLock::new(head),
            writing: Mutex::default(),
            leases: AtomicUsize::new(0),
            retained: Mutex::default(),
        })
    }

    /// Pins the snapshot while a peer reads it. A new snapshot would abort the transfer and allow
    /// purging the entries that the peer needs next, so a peer slower than the snapshot rate would
    /// never catch up.
    pub(crate) fn lease(self: &Arc<Self>) -> SnapshotLease {
        self.leases.fetch_add(1, Ordering::AcqRel);
        SnapshotLease { store: self.clone(), is_incomplete: false }
    }

    fn retain_for_resume(&self) {
        let Some(head) = self.head() else { return };
        let mut retained = self.retained.lock();
        if retained.is_none_or(|(checksum, _)| checksum != head.checksum) {
            *retained = Some((head.checksum, Instant::now() + RESUME_TIMEOUT));
        }
    }

    pub(crate) fn is_leased(&self) -> bool {
        let is_retained = self.retained.lock().is_some_and(|(_, until)| until > Instant::now());
        is_retained || self.leases.load(Ordering::Acquire) > 0
    }

    pub(crate) fn path(&self) -> &Path {
        self.damage.path()
    }

    pub(crate) fn head(&self) -> Option<SnapshotHeader> {
        self.head.read().clone()
    }

    /// Returns the snapshot's size in bytes, or 0 without one.
    pub(crate) fn length(&self) -> u64 {
        self.head.read().as_ref().map_or(0, |head| head.length)
    }

    /// Returns the last entry that the snapshot covers.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.head.read().as_ref().and_then(|head| head.position.last)
    }

    /// Returns the membership as of the snapshot.
    pub(crate) fn membership(&self) -> Option<Membership> {
        let head = self.head.read();
        head.as_ref().map(|head| head.position.membership.membership().clone())
    }

    /// Stores a snapshot of the local state if it is newer than the stored one, and returns the
    /// header that is stored afterwards. The leader's snapshot may have arrived during the build,
    /// and the log may be purged up to it. A damaged snapshot is also replaced at its own position.
    pub(crate) fn advance<'a>(
        &self,
        position: AppliedPosition,
        sections: impl Iterator<Item = Section<'a>>,
        stored: &mut StoredSections,
    ) -> io::Result<SnapshotHeader> {
        let _writing = self.writing.lock();
        let kept = self.head().filter(|head| {
            let last = head.position.last;
            last > position.last || (last == position.last && !self.damage.is_pending())
        });
        kept.map_or_else(|| self.write(position, sections, stored), Ok)
    }

    /// Like [`Self::advance`], for the leader's snapshot. It also replaces one at the same
    /// position, which may hold a diverged state.
    pub(crate) fn install(
        &self,
        position: AppliedPosition,
        chunks: impl Iterator<Item = Chunk>,
    ) -> io::Result<SnapshotHeader> {
        let _writing = self.writing.lock();
        let kept = self.head().filter(|head| head.position.last > position.last);
        kept.map_or_else(|| self.replace(position, chunks), Ok)
    }

    /// Replaces the snapshot durably, at any position, so only offline commands call it directly.
    /// On failure the old one remains, but the file must not be written again.
    pub(crate) fn replace(
        &self,
        position: AppliedPosition,
        chunks: impl Iterator<Item = Chunk>,
    ) -> io::Result<SnapshotHeader> {
        self.write(position, std::iter::once(Section::of(chunks)), &mut StoredSections::new())
    }

    fn write<'a>(
        &self,
        position: AppliedPosition,
        sections: impl Iterator<Item = Section<'a>>,
        stored: &mut StoredSections,
    ) -> io::Result<SnapshotHeader> {
        let written = self.damage.guard(|| {
            let write = |database: &Database| self.write_to(database, position, sections, stored);
            if self.damage.is_pending() {
                self.write_new_file(write)
            } else {
                write(self.database.read().as_ref().ok_or_else(closed)?)
            }
        });
        let head = written.map_err(|error| self.damage.named(&error))?;
        *self.head.write() = Some(head.clone());
        Ok(head)
    }

    /// Replaces the file by a new one. The old one remains until the new one is durable.
    fn write_new_file(
        &self,
        write: impl FnOnce(&Database) -> io::Result<SnapshotHeader>,
    ) -> io::Result<SnapshotHeader> {
        let (disk, unfinished) = (self.disk.as_ref(), self.path().with_extension(REPAIR_EXTENSION));
        let open = |path: &Path| match database::open(disk, path) {
            Err(StartError::Io { source, .. }) => Err(source),
            opened => opened.map_err(io::Error::other),
        };
        // `close` waits for this lock, so the directory is not written after it has returned.
        let mut current = self.database.write();
        current.as_ref().ok_or_else(closed)?;
        if disk.has_content(&unfinished)? {
            disk.remove(&unfinished)?;
        }
        let written = open(&unfinished).and_then(|new| {
            let head = write(&new)?;
            new.close().map(|()| head).map_err(io_error)
        });
        // The rest of a failed attempt would keep the disk full.
        let head = written.inspect_err(|_| drop(disk.remove(&unfinished)))?;
        drop(current.take());
        disk.rename(&unfinished, self.path())?;
        *current = Some(open(self.path())?);
        self.damage.mark_repaired();
        Ok(head)
    }

    /// Writes a snapshot. The sections in `stored` are copied from the previous one with their
    /// checksums, and so are neither encoded nor hashed.
    fn write_to<'a>(
        &self,
        database: &Database,
        position: AppliedPosition,
        sections: impl Iterator<Item = Section<'a>>,
        stored: &mut StoredSections,
    ) -> io::Result<SnapshotHeader> {
        let mut transaction = database.begin_write().map_err(io_error)?;
        transaction.set_durability(Durability::Immediate).map_err(io_error)?;
        let mut verifier = ChunkVerifier::default();
        let (mut length, mut buffer) = (0, Vec::new());
        transaction.delete_table(CHUNKS).map_err(io_error)?;
        {
            let (earlier, previous) = (std::mem::take(stored), database.begin_read());
            let previous = previous.map_err(io_error)?.open_table(CHUNKS).ok();
            let mut table = transaction.open_table(CHUNKS).map_err(io_error)?;
            for Section { id, chunks } in sections {
                let known = id.and_then(|id| earlier.get(&id)).zip(previous.as_ref());
                let kept = known.and_then(|(rows, table)| self.read_intact(table, rows));
                let encoded = kept.is_none().then_some(chunks).into_iter().flatten();
                let mut insert = |row: &[u8]| -> io::Result<()> {
                    let (number, (sum, data)) =
                        (verifier.chunks, row.split_first_chunk().expect("a row has a checksum"));
                    table.insert(number, row).map_err(io_error)?;
                    if let Some(id) = id {
                        stored.entry(id).or_default().push((number, crc32fast::hash(row)));
                    }
                    verifier.add_checksum(sum);
                    length += data.len() as u64;
                    Ok(())
                };
                kept.iter().flatten().try_for_each(|row| insert(row.value()))?;
                for Chunk(data) in encoded {
                    buffer.clear();
                    buffer.extend(checksum(&data));
                    buffer.extend(data);
                    insert(&buffer)?;
                }
            }
        }
        let (chunks, checksum) = (verifier.chunks, verifier.hasher.finalize());
        let head = SnapshotHeader { position, chunks, checksum, length };
        {
            let mut heads = transaction.open_table(HEAD).map_err(io_error)?;
            let row = head.to_wire().encode_to_vec();
            heads.insert(HEAD_KEY, row.as_slice()).map_err(io_error)?;
        }
        transaction.commit().map_err(io_error)?;
        Ok(head)
    }

    /// Reads the rows of a section, unless one has changed. A copy would carry damage into every
    /// later snapshot, so the section is then encoded again.
    fn read_intact<'a>(
        &self,
        table: &'a ReadOnlyTable<u64, &'static [u8]>,
        rows: &[(u64, u32)],
    ) -> Option<Vec<AccessGuard<'a, &'static [u8]>>> {
        let read = |(number, crc): &(u64, u32)| {
            let row = table.get(number).ok()??;
            let is_same = crc32fast::hash(row.value()) == *crc;
            if !is_same && verified(row.value()).is_none() {
                drop(self.damage.report(ChunkError::Checksum(*number)));
            }
            is_same.then_some(row)
        };
        rows.iter().map(read).collect()
    }

    /// Reads and verifies one chunk. Returns `NotFound` if the snapshot was replaced. Each call
    /// uses its own short transaction, because a long one would prevent page reuse.
    pub(crate) fn chunk(&self, head: &SnapshotHeader, number: u64) -> io::Result<Bytes> {
        let read = {
            let guard = self.database.read();
            let database = guard.as_ref().ok_or_else(closed)?;
            self.damage.guard(|| read_chunk(database, head, number))
        };
        read.map_err(|error| {
            // A write changes the file before `self.head`, so wait for its end.
            let _writing = self.writing.lock();
            if self.head().as_ref() != Some(head) {
                io::Error::new(io::ErrorKind::NotFound, "the snapshot has been replaced")
            } else if number < head.chunks {
                self.damage.report(error)
            } else {
                error
            }
        })
    }

    /// Verifies every page of the file, past redb's cache.
    pub(crate) fn scrub(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut guard = self.database.write();
        let database = guard.as_mut().ok_or_else(closed)?;
        match self.damage.guard(|| database.check_integrity().map_err(io_error)) {
            Ok(true) => Ok(()),
            // redb may have gone back to the previous snapshot, which the log no longer continues.
            Ok(false) => Err(self.damage.report("it has failed the integrity check")),
            Err(error) => Err(self.damage.report(error)),
        }
    }

    /// Returns the free space on this file's disk, if that is full.
    pub(crate) fn free_bytes_if_full(&self) -> Option<u64> {
        database::free_bytes_if_full(self.disk.as_ref(), self.path())
    }

    /// Returns the pages of earlier snapshots to the file system.
    pub(crate) fn compact(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut guard = self.database.write();
        let database = guard.as_mut().ok_or_else(closed)?;
        let compact = || database::compact(database, self.path(), u64::MAX).map_err(io_error);
        self.damage.guard(compact).map_err(|error| self.damage.report(error))
    }

    pub(crate) fn close(&self) -> io::Result<()> {
        match self.database.write().take() {
            Some(database) => self.damage.guard(|| database.close().map_err(io_error)),
            None => Ok(()),
        }
    }
}

fn read_chunk(database: &Database, head: &SnapshotHeader, number: u64) -> io::Result<Bytes> {
    // One transaction reads both, so that the chunk belongs to the header.
    let transaction = database.begin_read().map_err(io_error)?;
    if stored_head(&transaction)?.as_ref() != Some(head) {
        return Err(io::Error::other("the snapshot's header has changed"));
    }
    let rows = transaction.open_table(CHUNKS).map_err(io_error)?;
    let row = rows.get(number).map_err(io_error)?;
    let data = row.as_ref().and_then(|row| verified(row.value())).map(Bytes::copy_from_slice);
    data.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, ChunkError::Checksum(number)))
}

/// Returns the data of a chunk's row, if it matches its checksum.
fn verified(row: &[u8]) -> Option<&[u8]> {
    let (sum, data) = row.split_at_checked(CHECKSUM_BYTES)?;
    (checksum(data) == sum).then_some(data)
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the snapshot file is closed")
}

fn stored_head(transaction: &ReadTransaction) -> io::Result<Option<SnapshotHeader>> {
    let heads = match transaction.open_table(HEAD) {
        Ok(heads) => heads,
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(error) => return Err(io_error(error)),
    };
    let Some(row) = heads.get(HEAD_KEY).map_err(io_error)? else { return Ok(None) };
    let head = wire::SnapshotHead::decode(row.value()).map_err(DecodeError::from);
    head.and_then(SnapshotHeader::from_wire).map(Some).map_err(invalid_data)
}

impl SnapshotHandle {
    /// Pins a stored snapshot while the lease exists, and a while longer if the transfer is
    /// interrupted.
    pub(crate) fn lease(&self) -> Option<SnapshotLease> {
        match &self.source {
            SnapshotSource::Stored(store) => Some(store.lease()),
            SnapshotSource::Received(_) => None,
        }
    }

    /// Runs a job that reads the snapshot in a thread that may block.
    pub(crate) async fn read_in_background<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let executor = match &self.source {
            SnapshotSource::Stored(store) => &store.executor,
            SnapshotSource::Received(download) => &download.executor,
        };
        let handle = self.clone();
        executor.run(move || job(&handle)).await?
    }

    /// Reads the chunk with this number.
    pub(crate) fn chunk(&self, number: u64) -> io::Result<Bytes> {
        match &self.source {
            SnapshotSource::Stored(store) => store.chunk(&self.head, number),
            SnapshotSource::Received(download) => download.chunk(&self.head, number),
        }
    }

    /// Returns the SHA-256 over the checksums of the first `chunks` chunks.
    pub(crate) fn checksum_of(&self, chunks: u64) -> io::Result<Checksum> {
        let mut verifier = ChunkVerifier::default();
        for number in 0..chunks.min(self.head.chunks) {
            verifier.add_checksum(&checksum(&self.chunk(number)?));
        }
        Ok(verifier.running_checksum())
    }

    /// Reads all chunks in order.
    pub(crate) fn read_all(&self) -> io::Result<Vec<Chunk>> {
        (0..self.head.chunks).map(|number| Ok(Chunk(self.chunk(number)?.to_vec()))).collect()
    }
}
