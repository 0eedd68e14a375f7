//! The disk of a running node, which defers the writes that fail for lack of space.
//!
//! A database does not survive a failed write: it would have to be reopened, which writes again.
//! So the failed write and all later calls on that file are queued in memory, where reads see
//! them, and are repeated in order. The file on the disk is thus always in a state that a crash
//! could have left. A sync may be queued too, so only [`Disk::written`] shows what is durable.
//!
//! The callers bound the queues by waiting for that. The log's database falls behind by at most the
//! journal, the snapshot's by one build and one installation. While the audit log is behind, no
//! snapshot is stored and no entry is purged, so its queue is no longer than the log.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{BoxFuture, Disk, File, OpenError};
pub(crate) use crate::error::is_out_of_space;

/// The disk stops counting as full at this many free bytes.
pub(crate) const FREE_BYTES: u64 = 4 << 20;

/// Returns whether a wait for space has ended because the node stops. That is not fatal.
pub(crate) fn is_abandoned(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Interrupted
}

fn abandoned() -> io::Error {
    io::Error::new(io::ErrorKind::Interrupted, "the disk is full, and the master is stopping")
}

/// The databases and the audit log. The journal is written directly, since it makes entries
/// durable, and the writers of all other files can do without them.
fn is_deferrable(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "redb")
        || path.file_name().is_some_and(|it| it.to_string_lossy().starts_with("trail-"))
}

/// Wraps the environment's disk.
pub(crate) struct DeferringDisk {
    disk: Arc<dyn Disk>,
    /// In the order of their names, which gives the log's database the first free bytes.
    files: Mutex<BTreeMap<PathBuf, Arc<QueuedFile>>>,
    /// Notified by each retry.
    retries: watch::Sender<()>,
    /// Whether a caller has begun to wait for space since the last retry.
    has_waiter: AtomicBool,
    /// Ends all waits.
    pub(crate) closing: CancellationToken,
}

impl DeferringDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            files: Mutex::default(),
            retries: watch::Sender::new(()),
            has_waiter: AtomicBool::new(false),
            closing: CancellationToken::new(),
        }
    }

    /// Repeats the queued calls, and wakes the callers that wait for space. Returns whether
    /// any write still lacks space.
    pub(crate) fn retry(&self) -> bool {
        let files = self.files.lock().clone();
        for (path, file) in files.iter().filter(|(_, file)| file.is_behind()) {
            if let Err(error) = file.drain() {
                tracing::error!(%error, file = %path.display(), "a deferred write has failed");
            }
        }
        let has_waiter = self.has_waiter.swap(false, Ordering::AcqRel);
        self.retries.send_replace(());
        has_waiter || self.is_behind()
    }

    /// Returns whether any file has queued calls.
    pub(crate) fn is_behind(&self) -> bool {
        self.files.lock().values().any(|file| file.is_behind())
    }
}

impl Disk for DeferringDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }
    fn is_dir(&self, path: &Path) -> bool {
        self.disk.is_dir(path)
    }
    fn has_content(&self, path: &Path) -> io::Result<bool> {
        self.disk.has_content(path)
    }
    fn open(&self, path: &Path) -> Result<Box<dyn File>, OpenError> {
        let file = self.disk.open(path)?;
        if !is_deferrable(path) {
            return Ok(file);
        }
        let state = State { file: Some(file), queue: VecDeque::new() };
        let file = Arc::new(QueuedFile { state: state.into(), counts: watch::Sender::default() });
        self.files.lock().insert(path.to_owned(), file.clone());
        Ok(Box::new(Handle(file)))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        self.disk.free_bytes(dir)
    }
    fn latency(&self) -> Duration {
        self.disk.latency()
    }
    fn page_cache_bytes(&self) -> usize {
        self.disk.page_cache_bytes()
    }

    fn written(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        let files = self.files.lock();
        let below = files.iter().filter(|(name, _)| name.starts_with(path));
        let counts = below.map(|(_, file)| (*file.counts.borrow(), file.counts.subscribe()));
        let waits: Vec<_> = counts.filter(|(now, _)| now.done < now.queued).collect();
        let closing = self.closing.clone();
        Box::pin(async move {
            for (before, mut counts) in waits {
                let has_ended = |now: &Counts| now.done >= before.queued || now.end.is_some();
                drop(closing.run_until_cancelled(counts.wait_for(has_ended)).await);
                match *counts.borrow() {
                    now if now.done >= before.queued => {}
                    Counts { end: Some(End::Failed(kind)), .. } => return Err(kind.into()),
                    Counts { .. } => return Err(abandoned()),
                }
            }
            Ok(())
        })
    }

    fn wait_for_space(&self) -> BoxFuture<'static, io::Result<()>> {
        let (mut retries, closing) = (self.retries.subscribe(), self.closing.clone());
        self.has_waiter.store(true, Ordering::Release);
        Box::pin(async move {
            let retried = closing.run_until_cancelled(retries.changed()).await;
            retried.and_then(Result::ok).ok_or_else(abandoned)
        })
    }
}

#[derive(Debug)]
struct QueuedFile {
    /// Shared while the queue is empty, so that reads need not wait for a sync.
    state: RwLock<State>,
    counts: watch::Sender<Counts>,
}

#[derive(Debug)]
struct State {
    /// `None` once it is closed or has failed.
    file: Option<Box<dyn File>>,
    queue: VecDeque<Call<Box<[u8]>>>,
}

/// The numbers of calls that were ever queued, and of those that have reached the disk.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    queued: u64,
    done: u64,
    end: Option<End>,
}

/// The reason why the rest of the queue will never be written.
#[derive(Debug, Clone, Copy)]
enum End {
    Closed,
    Failed(io::ErrorKind),
}

#[derive(Debug, Clone, Copy)]
enum Call<Data> {
    Write(u64, Data),
    SetLen(u64),
    Sync,
}

impl<Data: AsRef<[u8]>> Call<Data> {
    /// Returns `false` if the call lacks space and may be repeated. A sync may not: after its
    /// failure, the earlier writes may be lost although the next one succeeds.
    fn run(&self, file: &dyn File) -> io::Result<bool> {
        let result = match self {
            Self::Write(offset, data) => file.write(*offset, data.as_ref()),
            Self::SetLen(len) => file.set_len(*len),
            Self::Sync => return file.sync_data().map(|()| true),
        };
        match result {
            Err(error) if is_out_of_space(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }
}

impl State {
    fn file(&self) -> io::Result<&dyn File> {
        self.file.as_deref().ok_or_else(|| io::Error::other("a deferred write has failed"))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.queue.iter().fold(self.file()?.len()?, |len, call| match call {
            Call::Write(offset, data) => len.max(offset + data.len() as u64),
            Call::SetLen(len) => *len,
            Call::Sync => len,
        }))
    }

    /// Reads what the file will hold once the queue is written.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let file = self.file()?;
        if self.queue.is_empty() {
            return file.read(offset, out);
        }
        let length = out.len();
        if offset + length as u64 > self.len()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // Converts a position in the file to the nearest one in `out`.
        let clamp =
            |at: u64| usize::try_from(at.saturating_sub(offset)).unwrap_or(length).min(length);
        let (stored, rest) = out.split_at_mut(clamp(file.len()?));
        if !stored.is_empty() {
            file.read(offset, stored)?;
        }
        rest.fill(0);
        for call in &self.queue {
            match call {
                Call::Write(start, data) => {
                    let end = start + data.len() as u64;
                    let target = &mut out[clamp(*start)..clamp(end)];
                    let skipped = usize::try_from(offset.saturating_sub(*start)).ok();
                    if let Some(source) = skipped.and_then(|skipped| data.get(skipped..)) {
                        target.copy_from_slice(&source[..target.len()]);
                    }
                }
                Call::SetLen(len) => out[clamp(*len)..].fill(0),
                Call::Sync => {}
            }
        }
        Ok(())
    }
}

impl QueuedFile {
    fn is_behind(&self) -> bool {
        let counts = self.counts.borrow();
        counts.done < counts.queued && counts.end.is_none()
    }

    fn run_or_queue(&self, call: Call<&[u8]>) -> io::Result<()> {
        {
            let state = self.state.read();
            let file = state.file()?;
            if state.queue.is_empty() && call.run(file)? {
                return Ok(());
            }
        }
        let mut state = self.state.write();
        state.queue.push_back(match call {
            Call::Write(offset, data) => Call::Write(offset, data.into()),
            Call::SetLen(len) => Call::SetLen(len),
            Call::Sync => Call::Sync,
        });
        self.counts.send_modify(|counts| counts.queued += 1);
        Ok(())
    }

    /// Runs the queued calls until one lacks space.
    fn drain(&self) -> io::Result<()> {
        loop {
            let mut state = self.state.write();
            let (Some(file), Some(call)) = (&state.file, state.queue.front()) else {
                return Ok(());
            };
            match call.run(file.as_ref()) {
                Ok(true) => drop(state.queue.pop_front()),
                Ok(false) => return Ok(()),
                Err(error) => {
                    self.end(&mut state, End::Failed(error.kind()));
                    return Err(error);
                }
            }
            self.counts.send_modify(|counts| counts.done += 1);
        }
    }

    fn end(&self, state: &mut State, end: End) {
        *state = State { file: None, queue: VecDeque::new() };
        self.counts.send_modify(|counts| counts.end = counts.end.or(Some(end)));
    }
}

/// An open file. Closing it drops the queue, which has the effect of a crash.
#[derive(Debug)]
struct Handle(Arc<QueuedFile>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.end(&mut self.0.state.write(), End::Closed);
    }
}

impl File for Handle {
    fn len(&self) -> io::Result<u64> {
        self.0.state.read().len()
    }
    fn allocated_len(&self) -> io::Result<u64> {
        self.0.state.read().file()?.allocated_len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.state.read().read(offset, out)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.run_or_queue(Call::SetLen(len))
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.run_or_queue(Call::Sync)
    }
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.run_or_queue(Call::Write(offset, data))
    }
}
