//! Stores a snapshot on disk while it is downloaded, so that the transfer can resume after a
//! disconnect or a restart of either side. Each chunk is verified on arrival and again after a
//! restart. A different snapshot restarts the download.
//!
//! File layout: the line `holdfast partial 1`, one `holdfast.raft.SnapshotHead`, then
//! `holdfast.raft.SnapshotChunk` messages in order, each prefixed with its length (4 bytes, big
//! endian). Bytes after the last valid chunk are overwritten.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::holdfast::raft as wire;
use tokio::sync::OwnedMutexGuard;

use crate::adapter::env::{Disk, Environment, File, OpenError};
use crate::adapter::types::LogId;
use crate::snapshot::store::{BadChunks, Checksum, Head, Verifier};

/// Name of the file in the work directory.
const FILE: &str = "raft-snapshot.partial";
const MAGIC: &[u8] = b"holdfast partial 1\n";
/// Maximum size of a part: a chunk of 1 MiB plus its number and checksum, with a margin.
const PART_BYTES_MAX: u64 = 2 << 20;
/// Bytes between two fsyncs.
const SYNC_BYTES: u64 = 16 << 20;

/// The snapshot download in progress, if any.
pub(crate) struct Partial {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    open: Mutex<Option<Incoming>>,
    /// Allows one transfer at a time.
    receiving: Arc<tokio::sync::Mutex<()>>,
    received: AtomicU64,
    resumed: AtomicU64,
}

struct Incoming {
    file: Box<dyn File>,
    head: Head,
    verifier: Verifier,
    /// Offset and length of each encoded chunk.
    chunks: Vec<(u64, usize)>,
    end: u64,
    unsynced: u64,
}

/// The progress of a download.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Reached {
    pub(crate) chunks: u64,
    /// SHA-256 over the checksums of the received chunks.
    pub(crate) checksum: Checksum,
}

impl Partial {
    pub(crate) fn new(environment: &Environment, dir: &Path) -> Self {
        Self {
            path: dir.join(FILE),
            disk: environment.disk.clone(),
            open: Mutex::default(),
            receiving: Arc::default(),
            received: AtomicU64::new(0),
            resumed: AtomicU64::new(0),
        }
    }

    /// Waits for exclusive use of the download.
    pub(crate) async fn turn(&self) -> OwnedMutexGuard<()> {
        self.receiving.clone().lock_owned().await
    }

    /// Discards the download unless it is newer than `newest`, the stored snapshot.
    pub(crate) fn tidy(&self, newest: Option<LogId>) -> io::Result<()> {
        match self.found()? {
            Some((head, _)) if head.covers.last > newest => Ok(()),
            Some(_) | None => self.forget(),
        }
    }

    /// Returns the chunks received since startup, and the chunks skipped by resuming.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.resumed.load(Ordering::Relaxed))
    }

    /// Returns the header and progress of the current download, if any.
    pub(crate) fn found(&self) -> io::Result<Option<(Head, Reached)>> {
        let mut open = self.open.lock();
        self.load(&mut open)?;
        Ok(open.as_ref().map(|incoming| (incoming.head.clone(), incoming.reached())))
    }

    /// Returns the progress of this snapshot, which is zero if another one is being downloaded.
    pub(crate) fn reached(&self, head: &Head) -> io::Result<Reached> {
        let found = self.found()?.filter(|(found, _)| found == head);
        Ok(found.map(|(_, reached)| reached).unwrap_or_default())
    }

    fn load(&self, open: &mut Option<Incoming>) -> io::Result<()> {
        if open.is_none() && self.disk.holds_data(&self.path)? {
            let file = self.file()?;
            *open = read(file)?;
        }
        Ok(())
    }

    fn file(&self) -> io::Result<Box<dyn File>> {
        self.disk.open(&self.path).map_err(|error| match error {
            OpenError::InUse => io::ErrorKind::ResourceBusy.into(),
            OpenError::Io(error) => error,
        })
    }

    /// Starts or resumes a download at chunk `from`. 0 discards any previous data; any other value
    /// must equal the number of chunks received of this snapshot.
    pub(crate) fn begin(&self, head: &Head, from: u64) -> io::Result<()> {
        let mut open = self.open.lock();
        self.load(&mut open)?;
        let reached = open.as_ref().filter(|incoming| incoming.head == *head);
        let reached = reached.map_or(0, |incoming| incoming.chunks.len() as u64);
        if from > 0 && from == reached {
            self.resumed.fetch_add(from, Ordering::Relaxed);
            return Ok(());
        }
        if from > 0 {
            let text = format!("{reached} chunks are there, not {from}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        // Reuse the open file, which holds the lock.
        let file = match open.take() {
            Some(incoming) => incoming.file,
            None => self.file()?,
        };
        file.set_len(0)?;
        let mut opening = MAGIC.to_vec();
        put(&mut opening, &head.to_wire().encode_to_vec());
        file.write(0, &opening)?;
        *open = Some(Incoming::new(file, head.clone(), opening.len() as u64));
        Ok(())
    }

    /// Verifies and appends the next chunk.
    pub(crate) fn add(&self, chunk: &wire::SnapshotChunk) -> io::Result<()> {
        let mut open = self.open.lock();
        let incoming = open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = Vec::new();
        put(&mut bytes, &chunk.encode_to_vec());
        incoming.verify(chunk).map_err(invalid)?;
        incoming.file.write(incoming.end, &bytes)?;
        incoming.note(bytes.len());
        self.received.fetch_add(1, Ordering::Relaxed);
        if incoming.unsynced >= SYNC_BYTES {
            incoming.file.sync_data()?;
            incoming.unsynced = 0;
        }
        Ok(())
    }

    /// Checks that the snapshot is complete. Discards it if it does not match its header.
    pub(crate) fn finish(&self) -> io::Result<Head> {
        let checked = {
            let open = self.open.lock();
            let incoming = open.as_ref().ok_or(io::ErrorKind::NotFound)?;
            let checked = incoming.verifier.clone().finish(&incoming.head);
            checked.map(|()| incoming.head.clone())
        };
        match checked {
            Ok(head) => Ok(head),
            // Keep an incomplete download for a resume.
            Err(error @ BadChunks::Count { .. }) => Err(invalid(error)),
            Err(error) => {
                self.forget()?;
                Err(invalid(error))
            }
        }
    }

    /// Reads and verifies one chunk of this snapshot.
    pub(crate) fn chunk(&self, head: &Head, number: u64) -> io::Result<Bytes> {
        let open = self.open.lock();
        let incoming = open.as_ref().filter(|incoming| incoming.head == *head);
        let incoming = incoming.ok_or(io::ErrorKind::NotFound)?;
        let place = usize::try_from(number).ok().and_then(|at| incoming.chunks.get(at));
        let (at, length) = *place.ok_or(io::ErrorKind::NotFound)?;
        let mut part = vec![0; length];
        incoming.file.read(at, &mut part)?;
        let chunk = wire::SnapshotChunk::decode(part.as_slice()).map_err(invalid)?;
        match crate::snapshot::store::checksum(&chunk.data).as_slice() == &chunk.checksum[..] {
            true => Ok(chunk.data),
            false => Err(invalid(BadChunks::Checksum(number))),
        }
    }

    /// Deletes the download.
    pub(crate) fn forget(&self) -> io::Result<()> {
        drop(self.open.lock().take());
        match self.disk.holds_data(&self.path)? {
            true => self.disk.remove(&self.path),
            false => Ok(()),
        }
    }
}

impl Incoming {
    fn new(file: Box<dyn File>, head: Head, end: u64) -> Self {
        Self { file, head, verifier: Verifier::default(), chunks: Vec::new(), end, unsynced: 0 }
    }

    fn reached(&self) -> Reached {
        let checksum = self.verifier.so_far();
        Reached { chunks: self.chunks.len() as u64, checksum }
    }

    fn verify(&mut self, chunk: &wire::SnapshotChunk) -> Result<(), BadChunks> {
        self.verifier.add(chunk.number, &chunk.data, &chunk.checksum)
    }

    /// Records that a chunk of `bytes`, including its length prefix, was appended.
    fn note(&mut self, bytes: usize) {
        self.chunks.push((self.end + 4, bytes - 4));
        self.end += bytes as u64;
        self.unsynced += bytes as u64;
    }
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn put(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend_from_slice(&u32::try_from(part.len()).unwrap_or(u32::MAX).to_be_bytes());
    bytes.extend_from_slice(part);
}

/// Loads the valid chunks of a download file. Returns `None` if it has no valid header.
fn read(file: Box<dyn File>) -> io::Result<Option<Incoming>> {
    let length = file.len()?;
    let mut magic = [0; MAGIC.len()];
    if length < magic.len() as u64 {
        return Ok(None);
    }
    file.read(0, &mut magic)?;
    let start = magic.len() as u64;
    let Some(head) = part(file.as_ref(), start, length)?.filter(|_| magic == *MAGIC) else {
        return Ok(None);
    };
    let end = start + 4 + head.len() as u64;
    let Some(head) = wire::SnapshotHead::decode(head.as_slice()).ok() else { return Ok(None) };
    let Ok(head) = Head::from_wire(head) else { return Ok(None) };
    let mut incoming = Incoming::new(file, head, end);
    while let Some(bytes) = part(incoming.file.as_ref(), incoming.end, length)? {
        let Ok(chunk) = wire::SnapshotChunk::decode(bytes.as_slice()) else { break };
        if incoming.verify(&chunk).is_err() {
            break;
        }
        incoming.note(bytes.len() + 4);
    }
    Ok(Some(incoming))
}

/// Reads the length-prefixed part at offset `at`, if it is complete.
fn part(file: &dyn File, at: u64, length: u64) -> io::Result<Option<Vec<u8>>> {
    if at + 4 > length {
        return Ok(None);
    }
    let mut size = [0; 4];
    file.read(at, &mut size)?;
    let size = u64::from(u32::from_be_bytes(size));
    if size > PART_BYTES_MAX || at + 4 + size > length {
        return Ok(None);
    }
    let mut bytes = vec![0; usize::try_from(size).unwrap_or_default()];
    file.read(at + 4, &mut bytes)?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::store::{Coverage, checksum};

    fn chunks(seed: u8) -> Vec<wire::SnapshotChunk> {
        let chunk = |number: u64| {
            let data: Bytes = vec![seed ^ u8::try_from(number).unwrap(); 1000].into();
            wire::SnapshotChunk { number, checksum: checksum(&data).to_vec().into(), data }
        };
        (0..10).map(chunk).collect()
    }

    fn head(of: &[wire::SnapshotChunk]) -> Head {
        let mut verifier = Verifier::default();
        for chunk in of {
            verifier.add(chunk.number, &chunk.data, &chunk.checksum).unwrap();
        }
        let (covers, checksum) = (Coverage::default(), verifier.so_far());
        Head { covers, chunks: 10, checksum, length: 10_000 }
    }

    fn open(dir: &Path) -> Partial {
        Partial::new(&Environment::os(), dir)
    }

    #[test]
    fn transfer_goes_on_where_it_ended() {
        let dir = tempfile::tempdir().unwrap();
        let (all, path) = (chunks(0), dir.path().join(FILE));
        let head = head(&all);
        let partial = open(dir.path());
        assert_eq!(partial.reached(&head).unwrap(), Reached::default());
        partial.begin(&head, 0).unwrap();
        for chunk in &all[..6] {
            partial.add(chunk).unwrap();
        }
        assert!(partial.finish().is_err());
        drop(partial);
        // Simulate a torn write of the sixth chunk.
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len() - 10]).unwrap();

        let partial = open(dir.path());
        let reached = partial.reached(&head).unwrap();
        assert_eq!(reached.chunks, 5);
        let mut verifier = Verifier::default();
        for chunk in &all[..5] {
            verifier.add(chunk.number, &chunk.data, &chunk.checksum).unwrap();
        }
        assert_eq!(reached.checksum, verifier.so_far());
        assert!(partial.begin(&head, 6).is_err(), "a gap");
        partial.begin(&head, 5).unwrap();
        assert!(partial.add(&all[6]).is_err(), "a gap");
        for chunk in &all[5..] {
            partial.add(chunk).unwrap();
        }
        assert_eq!(partial.finish().unwrap(), head);
        assert_eq!(partial.counts(), (5, 5));
        for chunk in &all {
            assert_eq!(partial.chunk(&head, chunk.number).unwrap(), chunk.data);
        }
        partial.forget().unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn another_snapshot_or_a_damaged_one_begins_anew() {
        let dir = tempfile::tempdir().unwrap();
        let (one, other) = (chunks(0), chunks(7));
        let partial = open(dir.path());
        partial.begin(&head(&one), 0).unwrap();
        one.iter().for_each(|chunk| partial.add(chunk).unwrap());
        assert_eq!(partial.reached(&head(&other)).unwrap(), Reached::default());
        partial.begin(&head(&other), 0).unwrap();
        assert_eq!(partial.reached(&head(&one)).unwrap(), Reached::default());
        other[..3].iter().for_each(|chunk| partial.add(chunk).unwrap());
        drop(partial);
        let path = dir.path().join(FILE);
        let bytes = std::fs::read(&path).unwrap();
        for place in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[place] ^= 4;
            std::fs::write(&path, &flipped).unwrap();
            let partial = open(dir.path());
            let chunks = partial.reached(&head(&other)).unwrap().chunks;
            assert!(chunks < 3, "byte {place} was flipped but not detected");
        }
    }
}
