//! The audit log: applied entries and their responses, retained after the Raft log is purged.
//!
//! Each entry is stored with the preceding digest, so any change, omission or insertion breaks the
//! hash chain, whose end all masters agree on. `apply` only queues entries and a background task
//! writes them. A snapshot first waits until the queued entries are durable. If the queue overflows
//! or the disk fails, the audit log has a gap. `files.rs` implements the ring of files.
//!
//! A reader holds no lock while it reads, so it delays neither the writes nor a snapshot.

mod files;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use resources::types::id::LogIndex;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use self::files::{Files, Frame, Slot};
use crate::adapter::codec;
use crate::adapter::env::{Environment, Executor};
use crate::hash::{Checksum, Sha256};
use crate::machine::Batch;

/// Interval of the background writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum queued bytes. Further entries are dropped, which breaks the chain.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of simultaneous reads, each of which takes a thread. Further readers wait.
const READERS_MAX: usize = 4;

/// A node's audit log, or `None` if disabled. Clones share the same log.
#[derive(Clone)]
pub(crate) struct AuditLog(Option<Arc<Shared>>);

struct Shared {
    queue: Mutex<Queue>,
    files: Mutex<Files>,
    executor: Arc<dyn Executor>,
    readers: Arc<Semaphore>,
}

#[derive(Default)]
struct Queue {
    frames: Vec<Frame>,
    bytes: usize,
}

/// An entry of the audit log.
#[derive(Debug, Clone)]
pub struct AuditEntry<C, R> {
    /// Index in the Raft log.
    pub index: LogIndex,
    /// The applied commands.
    pub batch: Batch<C>,
    /// One response per command.
    pub responses: Vec<R>,
}

/// An entry as stored. A file holds tens of thousands of commands, of which a reader needs few.
#[derive(Debug, Clone)]
pub struct EncodedAuditEntry {
    /// Index in the Raft log.
    pub index: LogIndex,
    batch: Bytes,
    responses: Bytes,
}

impl EncodedAuditEntry {
    /// Decodes the commands and their responses.
    ///
    /// # Errors
    /// `InvalidData` if they are not of these types.
    pub fn decode<C: DeserializeOwned, R: DeserializeOwned>(&self) -> io::Result<AuditEntry<C, R>> {
        let corrupt = |error: String| io::Error::new(io::ErrorKind::InvalidData, error);
        Ok(AuditEntry {
            index: self.index,
            batch: codec::decode_batch(&self.batch).map_err(|error| corrupt(error.to_string()))?,
            responses: msgpack::decode(&self.responses)
                .map_err(|error| corrupt(error.to_string()))?,
        })
    }
}

/// A range of the audit log whose digest chain is intact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuditRange {
    /// Index of the first entry.
    pub first: LogIndex,
    /// Index of the last entry.
    pub last: LogIndex,
    /// The digest after the last entry, equal on every master.
    pub digest: [u8; 32],
}

/// Returns the digest after an entry: SHA-256 over the previous digest, the encoded batch and the
/// encoded responses. It is equal on all replicas at the same index, and is stored in snapshots.
pub(crate) fn chain_digest(previous: &Checksum, batch: &[u8], responses: &[u8]) -> Checksum {
    let mut hash = Sha256::default();
    hash.update(previous);
    hash.update(batch);
    hash.update(responses);
    hash.finalize()
}

impl AuditLog {
    /// Returns a disabled audit log.
    pub(crate) const fn disabled() -> Self {
        Self(None)
    }

    /// Creates the audit log of a work directory, limited to `bytes_max`; 0 disables it.
    pub(crate) fn new(environment: &Environment, dir: &Path, bytes_max: u64) -> Self {
        if bytes_max == 0 {
            return Self::disabled();
        }
        let files = Files::new(environment.disk.clone(), dir.to_owned(), bytes_max);
        Self(Some(Arc::new(Shared {
            queue: Mutex::default(),
            files: Mutex::new(files),
            executor: environment.executor.clone(),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
        })))
    }

    /// Queues an applied entry. Entries that are already on disk are skipped when writing.
    pub(crate) fn append(
        &self,
        index: u64,
        previous_digest: Checksum,
        batch: &Bytes,
        responses: Vec<u8>,
    ) {
        let Some(shared) = &self.0 else { return };
        let mut queue = shared.queue.lock();
        if queue.bytes < QUEUE_BYTES_MAX {
            queue.bytes += batch.len() + responses.len();
            queue.frames.push(Frame { index, previous_digest, batch: batch.clone(), responses });
        }
    }

    /// Writes queued entries periodically. Never returns.
    pub(crate) async fn run(self) {
        let Some(shared) = &self.0 else { return std::future::pending().await };
        loop {
            tokio::time::sleep(WRITE_INTERVAL).await;
            if !shared.queue.lock().frames.is_empty() {
                shared.write(false).await;
            }
        }
    }

    /// Writes and syncs all queued entries.
    pub(crate) async fn sync(&self) {
        if let Some(shared) = &self.0 {
            shared.write(true).await;
        }
    }

    /// Reads the entries of one file, if it exists. The newest file has `age` 0.
    pub(crate) async fn read(&self, age: usize) -> io::Result<Option<Vec<EncodedAuditEntry>>> {
        let Some(shared) = &self.0 else { return Ok(None) };
        let entries = |file: &Slot| Ok(split(file.read()?.unwrap_or_default()));
        shared.read(move |files| files.get(age).map(entries).transpose()).await
    }

    /// Returns the first index of each file, newest file first.
    pub(crate) async fn first_indexes(&self) -> io::Result<Vec<LogIndex>> {
        let Some(shared) = &self.0 else { return Ok(Vec::new()) };
        shared.read(|files| Ok(files.iter().map(|file| LogIndex(file.first)).collect())).await
    }

    /// Returns the intact ranges up to `upto`, oldest first.
    pub(crate) async fn verify(&self, upto: LogIndex) -> io::Result<Vec<AuditRange>> {
        let Some(shared) = &self.0 else { return Ok(Vec::new()) };
        shared.read(move |files| intact_ranges(files, upto)).await
    }
}

impl Shared {
    async fn write(self: &Arc<Self>, is_durable: bool) {
        let shared = self.clone();
        self.executor.blocking(Box::new(move || shared.write_queued(is_durable))).await;
    }

    fn write_queued(&self, is_durable: bool) {
        // Emptying the queue under this lock keeps the writes in order.
        let mut files = self.files.lock();
        let Queue { frames, .. } = std::mem::take(&mut *self.queue.lock());
        if is_durable || !frames.is_empty() {
            files.append_or_warn(&frames, is_durable);
        }
    }

    /// Runs a job on the current files, newest first, in a thread that may block.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&[Slot]) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.readers.clone().acquire_owned().await.map_err(io::Error::other)?;
        let shared = self.clone();
        let reading = move || {
            // The job owns the permit, because it continues if the reader gives up.
            let _permit = permit;
            shared.write_queued(false);
            let files = shared.files.lock().by_age()?;
            job(&files)
        };
        self.executor.run(reading).await?
    }
}

/// Returns the intact ranges of a stopped master's audit log, oldest first.
///
/// # Errors
/// Any I/O error, or `ResourceBusy` if a master has the files open.
pub fn verify_audit_log(work_dir: &Path) -> io::Result<Vec<AuditRange>> {
    let mut files = Files::new(Environment::os().disk, work_dir.to_owned(), 1);
    intact_ranges(&files.by_age()?, LogIndex(u64::MAX))
}

fn split(file: Vec<u8>) -> Vec<EncodedAuditEntry> {
    let file = Bytes::from(file);
    let entries = files::frames(&file).map(|frame| EncodedAuditEntry {
        index: LogIndex(frame.index),
        batch: file.slice_ref(frame.batch),
        responses: file.slice_ref(frame.responses),
    });
    entries.collect()
}

fn intact_ranges(files: &[Slot], upto: LogIndex) -> io::Result<Vec<AuditRange>> {
    let mut ranges: Vec<AuditRange> = Vec::new();
    for file in files.iter().rev() {
        let Some(bytes) = file.read()? else {
            // The older files are gone too, so this is no gap.
            ranges.clear();
            continue;
        };
        for frame in files::frames(&bytes).take_while(|frame| frame.index <= upto.0) {
            let (index, digest) = (
                LogIndex(frame.index),
                chain_digest(&frame.previous_digest, frame.batch, frame.responses),
            );
            match ranges.last_mut() {
                Some(range) if range.digest == frame.previous_digest => {
                    (range.last, range.digest) = (index, digest);
                }
                Some(_) | None => ranges.push(AuditRange { first: index, last: index, digest }),
            }
        }
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests;
