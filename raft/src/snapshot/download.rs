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

use crate::adapter::env::{Disk, Environment, Executor, File, OpenError};
use crate::adapter::types::LogId;
use crate::hash::Checksum;
use crate::snapshot::store::{ChunkError, ChunkVerifier, SnapshotHeader};

/// Name of the file in the work directory.
const FILE: &str = "raft-snapshot.partial";
const MAGIC: &[u8] = b"holdfast partial 1\n";
/// Maximum size of a part: a chunk of 1 MiB plus its number and checksum, with a margin.
const PART_BYTES_MAX: u64 = 2 << 20;
/// Bytes between two fsyncs.
const SYNC_BYTES: u64 = 16 << 20;

/// The snapshot download in progress, if any.
pub(crate) struct SnapshotDownload {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    pub(crate) executor: Arc<dyn Executor>,
    open: Mutex<Option<DownloadFile>>,
    /// Allows one transfer at a time.
    receiving: Arc<tokio::sync::Mutex<()>>,
    /// Allows one job of [`Self::run`] at a time.
    running: Arc<tokio::sync::Mutex<()>>,
    received: AtomicU64,
    resumed: AtomicU64,
}

struct DownloadFile {
    file: Box<dyn File>,
    head: SnapshotHeader,
    verifier: ChunkVerifier,
    /// Offset and length of each encoded chunk.
    chunks: Vec<(u64, usize)>,
    end: u64,
    unsynced: u64,
}

/// The progress of a download.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct DownloadProgress {
    pub(crate) chunks: u64,
    /// SHA-256 over the checksums of the received chunks.
    pub(crate) checksum: Checksum,
}

impl SnapshotDownload {
    pub(crate) fn new(environment: &Environment, dir: &Path) -> Self {
        Self {
            path: dir.join(FILE),
            disk: environment.disk.clone(),
            executor: environment.executor.clone(),
            open: Mutex::default(),
            receiving: Arc::default(),
            running: Arc::default(),
            received: AtomicU64::new(0),
            resumed: AtomicU64::new(0),
        }
    }

    /// Waits for exclusive use of the download.
    pub(crate) async fn lock(&self) -> OwnedMutexGuard<()> {
        self.receiving.clone().lock_owned().await
    }

    /// Runs methods that use the file outside the consensus thread. Jobs run in order, also if
    /// their callers give up, so the retries of a peer take only one thread on a hung disk.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (turn, download) = (self.running.clone().lock_owned().await, self.clone());
        let job = move || {
            let _turn = turn;
            job(&download)
        };
        self.executor.run(job).await?
    }

    /// Discards the download unless it is newer than `newest`, the stored snapshot.
    pub(crate) fn discard_if_stale(&self, newest: Option<LogId>) -> io::Result<()> {
        match self.current()? {
            Some((head, _)) if head.position.last > newest => Ok(()),
            Some(_) | None => self.discard(),
        }
    }

    /// Returns the chunks received since startup, and the chunks skipped by resuming.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.received.load(Ordering::Relaxed), self.resumed.load(Ordering::Relaxed))
    }

    /// Returns the header and progress of the current download, if any.
    pub(crate) fn current(&self) -> io::Result<Option<(SnapshotHeader, DownloadProgress)>> {
        let mut open = self.open.lock();
        self.load(&mut open)?;
        Ok(open.as_ref().map(|current| (current.head.clone(), current.progress())))
    }

    /// Returns the progress of this snapshot, which is zero if another one is being downloaded.
    pub(crate) fn progress(&self, head: &SnapshotHeader) -> io::Result<DownloadProgress> {
        let found = self.current()?.filter(|(found, _)| found == head);
        Ok(found.map(|(_, progress)| progress).unwrap_or_default())
    }

    fn load(&self, open: &mut Option<DownloadFile>) -> io::Result<()> {
        if open.is_none() && self.disk.has_content(&self.path)? {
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
    pub(crate) fn begin(&self, head: &SnapshotHeader, from: u64) -> io::Result<()> {
        let mut open = self.open.lock();
        self.load(&mut open)?;
        let progress = open.as_ref().filter(|current| current.head == *head);
        let progress = progress.map_or(0, |current| current.chunks.len() as u64);
        if from > 0 && from == progress {
            self.resumed.fetch_add(from, Ordering::Relaxed);
            return Ok(());
        }
        if from > 0 {
            let text = format!("{progress} chunks were received, not {from}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        // Reuse the open file, which holds the lock.
        let file = match open.take() {
            Some(current) => current.file,
            None => self.file()?,
        };
        file.set_len(0)?;
        let mut opening = MAGIC.to_vec();
        put(&mut opening, &head.to_wire().encode_to_vec());
        file.write(0, &opening)?;
        *open = Some(DownloadFile::new(file, head.clone(), opening.len() as u64));
        Ok(())
    }

    /// Verifies and appends the next chunk.
    pub(crate) fn add(&self, chunk: &wire::SnapshotChunk) -> io::Result<()> {
        let mut open = self.open.lock();
        let current = open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = Vec::new();
        put(&mut bytes, &chunk.encode_to_vec());
        // The verifier advances only with the file, so that a transfer resumes after a full disk.
        let mut verifier = current.verifier.clone();
        verifier.add(chunk.number, &chunk.data, &chunk.checksum).map_err(invalid)?;
        current.file.write(current.end, &bytes)?;
        current.verifier = verifier;
        current.record_chunk(bytes.len());
        self.received.fetch_add(1, Ordering::Relaxed);
        if current.unsynced >= SYNC_BYTES {
            current.file.sync_data()?;
            current.unsynced = 0;
        }
        Ok(())
    }

    /// Checks that the snapshot is complete. Discards it if it does not match its header.
    pub(crate) fn finish(&self) -> io::Result<SnapshotHeader> {
        let checked = {
            let open = self.open.lock();
            let current = open.as_ref().ok_or(io::ErrorKind::NotFound)?;
            let checked = current.verifier.clone().finish(&current.head);
            checked.map(|()| current.head.clone())
        };
        match checked {
            Ok(head) => Ok(head),
            // Keep an incomplete download for a resume.
            Err(error @ ChunkError::Count { .. }) => Err(invalid(error)),
            Err(error) => {
                self.discard()?;
                Err(invalid(error))
            }
        }
    }

    /// Reads and verifies one chunk of this snapshot.
    pub(crate) fn chunk(&self, head: &SnapshotHeader, number: u64) -> io::Result<Bytes> {
        let open = self.open.lock();
        let current = open.as_ref().filter(|current| current.head == *head);
        let current = current.ok_or(io::ErrorKind::NotFound)?;
        let position = usize::try_from(number).ok().and_then(|at| current.chunks.get(at));
        let (at, length) = *position.ok_or(io::ErrorKind::NotFound)?;
        let mut part = vec![0; length];
        current.file.read(at, &mut part)?;
        let chunk = wire::SnapshotChunk::decode(part.as_slice()).ok();
        let chunk = chunk.filter(|it| crate::hash::checksum(&it.data) == it.checksum[..]);
        chunk.map(|it| it.data).ok_or_else(|| {
            let (path, error) = (self.path.display(), ChunkError::Checksum(number));
            io::Error::new(io::ErrorKind::InvalidData, format!("{path} is corrupt: {error}"))
        })
    }

    /// Deletes the download.
    pub(crate) fn discard(&self) -> io::Result<()> {
        drop(self.open.lock().take());
        if self.disk.has_content(&self.path)? { self.disk.remove(&self.path) } else { Ok(()) }
    }
}

impl DownloadFile {
    fn new(file: Box<dyn File>, head: SnapshotHeader, end: u64) -> Self {
        Self {
            file,
            head,
            verifier: ChunkVerifier::default(),
            chunks: Vec::new(),
            end,
            unsynced: 0,
        }
    }

    fn progress(&self) -> DownloadProgress {
        let checksum = self.verifier.running_checksum();
        DownloadProgress { chunks: self.chunks.len() as u64, checksum }
    }

    fn verify(&mut self, chunk: &wire::SnapshotChunk) -> Result<(), ChunkError> {
        self.verifier.add(chunk.number, &chunk.data, &chunk.checksum)
    }

    /// Records that a chunk of `bytes`, including its length prefix, was appended.
    fn record_chunk(&mut self, bytes: usize) {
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
fn read(file: Box<dyn File>) -> io::Result<Option<DownloadFile>> {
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
    let Ok(head) = SnapshotHeader::from_wire(head) else { return Ok(None) };
    let mut current = DownloadFile::new(file, head, end);
    while let Some(bytes) = part(current.file.as_ref(), current.end, length)? {
        let Ok(chunk) = wire::SnapshotChunk::decode(bytes.as_slice()) else { break };
        if current.verify(&chunk).is_err() {
            break;
        }
        current.record_chunk(bytes.len() + 4);
    }
    Ok(Some(current))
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
    use crate::hash::checksum;
    use crate::snapshot::store::AppliedPosition;

    fn chunks(seed: u8) -> Vec<wire::SnapshotChunk> {
        let chunk = |number: u64| {
            let data: Bytes = vec![seed ^ u8::try_from(number).unwrap(); 1000].into();
            wire::SnapshotChunk { number, checksum: checksum(&data).to_vec().into(), data }
        };
        (0..10).map(chunk).collect()
    }

    fn head(chunks: &[wire::SnapshotChunk]) -> SnapshotHeader {
        let mut verifier = ChunkVerifier::default();
        for chunk in chunks {
            verifier.add(chunk.number, &chunk.data, &chunk.checksum).unwrap();
        }
        let (position, checksum) = (AppliedPosition::default(), verifier.running_checksum());
        SnapshotHeader { position, chunks: 10, checksum, length: 10_000 }
    }

    fn open(dir: &Path) -> SnapshotDownload {
        SnapshotDownload::new(&Environment::os(), dir)
    }

    #[tokio::test]
    async fn an_abandoned_job_keeps_its_turn_but_not_the_runtime() {
        use futures::FutureExt as _;
        let dir = tempfile::tempdir().unwrap();
        let download = Arc::new(open(dir.path()));
        let (release, released) = std::sync::mpsc::channel();
        let hung = download.run(move |it| {
            released.recv().unwrap();
            it.begin(&head(&chunks(0)), 0)
        });
        assert!(hung.now_or_never().is_none() && download.running.try_lock().is_err());
        release.send(()).unwrap();
        assert!(download.run(SnapshotDownload::current).await.unwrap().is_some());
    }

    #[test]
    fn transfer_resumes_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (all, path) = (chunks(0), dir.path().join(FILE));
        let head = head(&all);
        let download = open(dir.path());
        assert_eq!(download.progress(&head).unwrap(), DownloadProgress::default());
        download.begin(&head, 0).unwrap();
        for chunk in &all[..6] {
            download.add(chunk).unwrap();
        }
        assert!(download.finish().is_err());
        drop(download);
        // Simulate a torn write of the sixth chunk.
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(&path, &bytes[..bytes.len() - 10]).unwrap();

        let download = open(dir.path());
        let progress = download.progress(&head).unwrap();
        assert_eq!(progress.chunks, 5);
        let mut verifier = ChunkVerifier::default();
        for chunk in &all[..5] {
            verifier.add(chunk.number, &chunk.data, &chunk.checksum).unwrap();
        }
        assert_eq!(progress.checksum, verifier.running_checksum());
        assert!(download.begin(&head, 6).is_err(), "a gap");
        download.begin(&head, 5).unwrap();
        assert!(download.add(&all[6]).is_err(), "a gap");
        for chunk in &all[5..] {
            download.add(chunk).unwrap();
        }
        assert_eq!(download.finish().unwrap(), head);
        assert_eq!(download.counts(), (5, 5));
        for chunk in &all {
            assert_eq!(download.chunk(&head, chunk.number).unwrap(), chunk.data);
        }
        download.discard().unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn different_or_corrupt_snapshot_restarts_the_download() {
        let dir = tempfile::tempdir().unwrap();
        let (one, other) = (chunks(0), chunks(7));
        let download = open(dir.path());
        download.begin(&head(&one), 0).unwrap();
        one.iter().for_each(|chunk| download.add(chunk).unwrap());
        assert_eq!(download.progress(&head(&other)).unwrap(), DownloadProgress::default());
        download.begin(&head(&other), 0).unwrap();
        assert_eq!(download.progress(&head(&one)).unwrap(), DownloadProgress::default());
        other[..3].iter().for_each(|chunk| download.add(chunk).unwrap());
        drop(download);
        let path = dir.path().join(FILE);
        let bytes = std::fs::read(&path).unwrap();
        for position in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[position] ^= 4;
            std::fs::write(&path, &flipped).unwrap();
            let download = open(dir.path());
            let chunks = download.progress(&head(&other)).unwrap().chunks;
            assert!(chunks < 3, "byte {position} was flipped but not detected");
        }
    }
}
