//! The trail: every applied entry with what came of it, kept for a while after the log has let it
//! go. Each stands there with the digest before it, so that nothing can be changed, left out or put
//! in without breaking the chain, whose end all masters agree on. Written behind `apply`, which
//! waits for nothing; a snapshot waits until everything before it is on the disk. Must not know
//! what entries mean. Next: `trail/files.rs`.

mod files;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use resources::types::id::LogIndex;
use sha2::{Digest as _, Sha256};

use self::files::{Files, Frame};
use crate::adapter::codec;
use crate::adapter::env::{Environment, Executor};
use crate::machine::{Batch, Machine};
use crate::snapshot::store::Checksum;

/// Longest time that an entry waits to be written.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
/// Bytes that wait at most. What comes on top is not in the trail, and breaks the chain.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The trail of one node. Clones are handles on the same one.
#[derive(Clone)]
pub(crate) struct Trail(Option<Arc<Shared>>);

struct Shared {
    waiting: Mutex<Waiting>,
    files: Arc<Mutex<Files>>,
    executor: Arc<dyn Executor>,
    /// Writes happen in the order in which entries were taken.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Waiting {
    frames: Vec<Frame>,
    bytes: usize,
}

/// An entry of the trail.
#[derive(Debug, Clone)]
pub struct Recorded<C, R> {
    /// Its place in the log.
    pub index: LogIndex,
    /// What was asked.
    pub batch: Batch<C>,
    /// What came of it, one for each command.
    pub responses: Vec<R>,
}

/// A part of the trail in which nothing is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stretch {
    /// Its first entry.
    pub first: LogIndex,
    /// Its last one.
    pub last: LogIndex,
    /// The digest there, equal on every master.
    pub digest: [u8; 32],
}

/// The digest after an entry: SHA-256 over the digest before it, the bytes of its batch and the
/// encoding of its responses. Equal on all replicas at the same index; survives in the snapshot.
pub(crate) fn link(previous: &Checksum, batch: &[u8], responses: &[u8]) -> Checksum {
    let mut hash = Sha256::new();
    hash.update(previous);
    hash.update(batch);
    hash.update(responses);
    hash.finalize().into()
}

impl Trail {
    /// No trail.
    pub(crate) const fn off() -> Self {
        Self(None)
    }

    /// The trail of a work directory, of at most so many bytes; 0 for none.
    pub(crate) fn new(environment: &Environment, dir: &Path, bytes_max: u64) -> Self {
        if bytes_max == 0 {
            return Self::off();
        }
        let files = Files::new(environment.disk.clone(), dir.to_owned(), bytes_max);
        Self(Some(Arc::new(Shared {
            waiting: Mutex::default(),
            files: Arc::new(Mutex::new(files)),
            executor: environment.executor.clone(),
            turn: tokio::sync::Mutex::default(),
        })))
    }

    /// Takes note of an applied entry. One that is on record already is not written again.
    pub(crate) fn note(&self, index: u64, before: Checksum, (batch, responses): (&Bytes, Vec<u8>)) {
        let Some(shared) = &self.0 else { return };
        let mut waiting = shared.waiting.lock();
        if waiting.bytes < WAITING_BYTES_MAX {
            waiting.bytes += batch.len() + responses.len();
            waiting.frames.push(Frame { index, before, batch: batch.clone(), responses });
        }
    }

    /// Writes what was noted, again and again. Never returns.
    pub(crate) async fn run(self) {
        let Some(shared) = &self.0 else { return std::future::pending().await };
        loop {
            tokio::time::sleep(WRITE_INTERVAL).await;
            shared.write(false).await;
        }
    }

    /// Returns when everything that was noted before is on the disk.
    pub(crate) async fn sync(&self) {
        if let Some(shared) = &self.0 {
            shared.write(true).await;
        }
    }

    /// The entries of one file; the newest has age 0. None where there is no such file.
    pub(crate) async fn read<M: Machine>(
        &self,
        age: usize,
    ) -> io::Result<Option<Vec<Recorded<M::Command, M::Response>>>> {
        let Some(shared) = &self.0 else { return Ok(None) };
        shared.write(false).await;
        shared.on_files(move |files| files.read(age)?.map(|b| decode::<M>(&b)).transpose()).await
    }

    /// The first entry of each file, the newest file first.
    pub(crate) async fn begins(&self) -> io::Result<Vec<LogIndex>> {
        let Some(shared) = &self.0 else { return Ok(Vec::new()) };
        shared.write(false).await;
        shared.on_files(Files::begins).await
    }

    /// The unbroken parts of the trail up to an entry, oldest first.
    pub(crate) async fn verify(&self, upto: LogIndex) -> io::Result<Vec<Stretch>> {
        let Some(shared) = &self.0 else { return Ok(Vec::new()) };
        shared.write(false).await;
        shared.on_files(move |files| stretches(files, upto)).await
    }
}

impl Shared {
    async fn write(&self, is_durable: bool) {
        let _turn = self.turn.lock().await;
        let frames = {
            let mut waiting = self.waiting.lock();
            waiting.bytes = 0;
            std::mem::take(&mut waiting.frames)
        };
        if frames.is_empty() && !is_durable {
            return;
        }
        let files = self.files.clone();
        let job = Box::new(move || files.lock().keep(&frames, is_durable));
        self.executor.blocking(job).await;
    }

    /// Runs a job that reads files where it may block.
    async fn on_files<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Files) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = tokio::sync::oneshot::channel();
        let files = self.files.clone();
        let job = Box::new(move || drop(done.send(job(&mut files.lock()))));
        self.executor.blocking(job).await;
        result.await.map_err(|_| io::Error::other("the job was cancelled"))?
    }
}

/// The unbroken parts of the trail of a directory that no master has open, oldest first.
///
/// # Errors
/// Whatever the system says, or that a master has it open.
pub fn verify_trail(work_dir: &Path) -> io::Result<Vec<Stretch>> {
    let mut files = Files::new(Environment::os().disk, work_dir.to_owned(), 1);
    stretches(&mut files, LogIndex(u64::MAX))
}

fn decode<M: Machine>(bytes: &[u8]) -> io::Result<Vec<Recorded<M::Command, M::Response>>> {
    let corrupt = |error: String| io::Error::new(io::ErrorKind::InvalidData, error);
    let recorded = files::frames(bytes).map(|frame| {
        Ok(Recorded {
            index: LogIndex(frame.index),
            batch: codec::decode_batch(frame.batch).map_err(|error| corrupt(error.to_string()))?,
            responses: rmp_serde::from_slice(frame.responses)
                .map_err(|error| corrupt(error.to_string()))?,
        })
    });
    recorded.collect()
}

fn stretches(files: &mut Files, upto: LogIndex) -> io::Result<Vec<Stretch>> {
    let mut found: Vec<Stretch> = Vec::new();
    for age in (0..files::COUNT).rev() {
        let Some(bytes) = files.read(age)? else { continue };
        for frame in files::frames(&bytes).take_while(|frame| frame.index <= upto.0) {
            let (index, digest) =
                (LogIndex(frame.index), link(&frame.before, frame.batch, frame.responses));
            match found.last_mut() {
                Some(stretch) if stretch.digest == frame.before => {
                    (stretch.last, stretch.digest) = (index, digest);
                }
                Some(_) | None => found.push(Stretch { first: index, last: index, digest }),
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
