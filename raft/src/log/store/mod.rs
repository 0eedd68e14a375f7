//! openraft's log storage: entries, votes and the directory's identity. The newest entries are
//! cached in `memory.rs`, `evicted.rs` reads the others, `identity.rs` has the metadata accessors,
//! and all writes go to the writer in `log/writer.rs`.
//!
//! Invariants:
//!
//! - An entry is readable when `append` returns, but acknowledged only once it is durable.
//! - Votes, entries, truncations and purges share one queue, so they reach the disk in order.
//! - A vote is visible only once it is durable, or implied by a durable vote.
//! - The queue has a byte budget. Waiting for it suspends the caller and never blocks a thread.

mod evicted;
mod identity;
mod memory;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::vote::RaftLeaderId as _;
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::adapter::codec;
use crate::adapter::env::{Environment, Executor};
use crate::adapter::types::{Entry, LogId, Types, Vote};
use crate::config::Limits;
use crate::error::StartError;
use crate::log::damage::DamageRecord;
use crate::log::files;
use crate::log::files::OpenedLog;
use crate::log::flusher::Flusher;
use crate::log::journal::Record;
use crate::log::rows::Rows;
use crate::log::times::{CommitTimes, Votes};
use crate::log::writer::{Change, PendingChanges, Request, Unflushed, Writer};
use crate::machine::Machine;

use memory::{LogCache, size};

/// The time without a commit after which the log counts as idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// A node's log. Clones share the same log.
pub(crate) struct LogStore<M: Machine> {
    shared: Arc<Shared<M>>,
}

struct Shared<M: Machine> {
    cache: RwLock<LogCache<M>>,
    queue: mpsc::UnboundedSender<Request<M>>,
    /// The newest commit index, which the writer includes in its next group.
    committed: Arc<Mutex<Option<Bytes>>>,
    /// Queue space, one permit per KiB.
    budget: Arc<Semaphore>,
    budget_kib: u32,
    append_bytes: usize,
    commit_times: Arc<Mutex<CommitTimes>>,
    votes: Mutex<Votes>,
    rows: Arc<Rows>,
    executor: Arc<dyn Executor>,
    /// Whether this directory has ever stored a vote or an entry.
    has_history: Arc<AtomicBool>,
}

impl<M: Machine> Clone for LogStore<M> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<M: Machine> LogStore<M> {
    /// Opens the log, checks it, reads it and starts its writer.
    pub(crate) fn open(
        environment: &Environment,
        path: &Path,
        limits: &Limits,
    ) -> Result<Self, StartError> {
        let disk = environment.disk.as_ref();
        let OpenedLog { database, journal, next_segment, checkpoint, stored } =
            files::open::<M>(disk, path, limits.journal_bytes)?;
        let cache = LogCache::from_stored(stored, path, limits.cache_bytes)?;
        let damage = DamageRecord::new(path, environment.fatal.clone());
        let rows = Arc::new(Rows::new(database, cache.end(), damage));
        let commit_times = Arc::new(Mutex::new(CommitTimes::default()));
        let (queue, requests) = mpsc::unbounded_channel();
        let committed = Arc::new(Mutex::new(None));
        let (flusher, flush_requests) = mpsc::unbounded_channel();
        let (recycled_sender, recycled) = mpsc::unbounded_channel();
        drop(recycled_sender.send(next_segment));
        let writer = Writer {
            journal,
            requests,
            committed: committed.clone(),
            commit_bytes: limits.commit_bytes,
            disk: environment.disk.clone(),
            fatal: environment.fatal.clone(),
            times: commit_times.clone(),
            flusher,
            recycled,
            pending: PendingChanges::default(),
            unflushed: Unflushed::default(),
        };
        let flusher = Flusher {
            rows: rows.clone(),
            path: path.to_owned(),
            checkpoint,
            requests: flush_requests,
            recycled: recycled_sender,
            disk: environment.disk.clone(),
            fatal: environment.fatal.clone(),
        };
        let executor = &environment.executor;
        executor
            .spawn_writer("raft-log-filler", Box::pin(flusher.run()))
            .and_then(|()| executor.spawn_writer("raft-log", Box::pin(writer.run())))
            .map_err(|source| StartError::Io { path: path.to_owned(), source })?;
        let budget_kib = kib(limits.queue_bytes).max(1);
        let shared = Shared {
            has_history: Arc::new(cache.has_history().into()),
            cache: cache.into(),
            queue,
            committed,
            budget: Arc::new(Semaphore::new(budget_kib as usize)),
            budget_kib,
            append_bytes: limits.append_bytes,
            commit_times,
            votes: Mutex::default(),
            rows,
            executor: environment.executor.clone(),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the last purged entry.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.cache.read().purged
    }

    /// Returns the lowest index that was not purged.
    pub(crate) fn first_index(&self) -> u64 {
        self.shared.cache.read().first()
    }

    /// Returns the total size of the retained entries after `index`.
    pub(crate) fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.shared.cache.read().bytes_after(index)
    }

    /// Returns the lowest index whose later entries take at most `bytes`, or `None` if the whole
    /// log does.
    pub(crate) fn purge_index_for(&self, bytes: u64) -> Option<u64> {
        self.shared.cache.read().purge_index_for(bytes)
    }

    /// Returns the durations of recent group commits, oldest first.
    pub(crate) fn commit_times(&self) -> Vec<Duration> {
        self.shared.commit_times.lock().recent.iter().map(|(_, time)| *time).collect()
    }

    /// Returns the median duration of recent group commits.
    pub(crate) fn commit_p50(&self) -> Option<Duration> {
        self.shared.commit_times.lock().quantile(50)
    }

    /// Returns the 99th percentile of the duration of recent group commits.
    pub(crate) fn commit_p99(&self) -> Option<Duration> {
        self.shared.commit_times.lock().quantile(99)
    }

    pub(crate) fn first_commit_time(&self) -> Duration {
        self.shared.commit_times.lock().first.unwrap_or_default()
    }

    pub(crate) fn last_commit_time(&self) -> Duration {
        self.shared.commit_times.lock().recent.back().map(|(_, time)| *time).unwrap_or_default()
    }

    pub(crate) fn votes(&self) -> Votes {
        *self.shared.votes.lock()
    }

    /// Returns a number that grows while the writer makes progress. `None` if it has no work.
    pub(crate) fn current_step(&self) -> Option<u64> {
        let has_work = self.shared.budget.available_permits() < self.shared.budget_kib as usize;
        has_work.then(|| self.shared.commit_times.lock().steps)
    }

    /// Passes a synced write through the writer, without changing the log.
    pub(crate) async fn test_sync(&self) -> io::Result<()> {
        self.write(Change::SyncWatermark).await
    }

    /// Has the writer sync the journal's watermark once after each burst of commits. The writer's
    /// thread has no timer of its own.
    pub(crate) async fn sync_watermark_when_idle(self) {
        let (mut previous, mut synced) = (0, 0);
        loop {
            tokio::time::sleep(IDLE_INTERVAL).await;
            let count = self.shared.commit_times.lock().count;
            if count == previous
                && count != synced
                && self.current_step().is_none()
                && let Ok(permit) = self.permit(0).await
            {
                // A writer that has stopped has reported why.
                drop(self.send(Change::SyncWatermark, permit));
                synced = count;
            }
            previous = count;
        }
    }

    /// Writes what is queued and closes the file. Later writes fail.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.write(Change::Close).await
    }

    async fn permit(&self, bytes: usize) -> io::Result<OwnedSemaphorePermit> {
        // Capped, so that a request larger than the budget only waits for an empty queue.
        let cost = kib(bytes).clamp(1, self.shared.budget_kib);
        self.shared.budget.clone().acquire_many_owned(cost).await.map_err(io::Error::other)
    }

    fn send(&self, change: Change<M>, permit: OwnedSemaphorePermit) -> io::Result<()> {
        self.shared.queue.send(Request { change, done: None, permit }).map_err(|_| stopped())
    }

    /// Queues a change and waits until it is durable.
    async fn write(&self, change: Change<M>) -> io::Result<()> {
        let permit = self.permit(0).await?;
        let (done, committed) = oneshot::channel();
        self.shared
            .queue
            .send(Request { change, done: Some(done), permit })
            .map_err(|_| stopped())?;
        committed.await.map_err(|_| stopped())?
    }
}

fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log's writer has stopped")
}

fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX)
}

impl<M: Machine> RaftLogReader<Types<M>> for LogStore<M> {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry<M>>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        // A purge or truncation during the read of the database changes which entries are due.
        loop {
            let (evicted, cached) = {
                let cache = self.shared.cache.read();
                let end = end.min(cache.end());
                if start >= end {
                    return Ok(Vec::new());
                }
                let cached: Vec<Entry<M>> = cache.range(start..end).cloned().collect();
                (start.max(cache.evicted().start)..end.min(cache.evicted().end), cached)
            };
            let wanted = evicted.end.saturating_sub(evicted.start);
            match self.read_evicted(evicted, usize::MAX).await? {
                (_, Some(damage)) => return Err(damage),
                (mut entries, None) if entries.len() as u64 == wanted => {
                    entries.extend(cached);
                    return Ok(entries);
                }
                (_, None) => {}
            }
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.cache.read().vote)
    }

    /// Returns as many entries as fit one message, but at least one. The result ends before a
    /// damaged entry, and may then be empty, because any error would stop openraft.
    /// `network/client.rs` fails the stream instead.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry<M>>> {
        let limit = self.shared.append_bytes;
        let evicted = {
            let cache = self.shared.cache.read();
            if start >= end {
                return Ok(Vec::new());
            }
            if start >= cache.first_cached() {
                let (mut entries, mut bytes) = (Vec::new(), 0);
                for entry in cache.range(start..end) {
                    bytes += size::<M>(entry);
                    if bytes > limit && !entries.is_empty() {
                        break;
                    }
                    entries.push(entry.clone());
                }
                return Ok(entries);
            }
            start..end.min(cache.evicted().end)
        };
        Ok(self.read_evicted(evicted, limit).await?.0)
    }
}

/// Returns whether two votes are for the same candidate in the same term.
fn is_same_candidate(one: &Vote, other: &Vote) -> bool {
    one.leader_id() == other.leader_id()
}

/// Converts range bounds to an inclusive start and an exclusive end.
fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl<M: Machine> RaftLogStorage<Types<M>> for LogStore<M> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<M>>> {
        let cache = self.shared.cache.read();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Saves a vote durably. The exception is a vote that merely commits the one already on disk:
    /// that one excludes every other leader of the term just as well after a restart. Deferring it
    /// to the next group saves one fsync on the leader and on each voter per election.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.shared.has_history.store(true, Ordering::Release);
        let row = codec::vote_to_wire(vote).encode_to_vec().into();
        let durable = self.shared.cache.read().vote;
        self.shared.votes.lock().is_saving = true;
        if vote.is_committed()
            && durable.is_some_and(|vote_before| is_same_candidate(&vote_before, vote))
        {
            let permit = self.permit(0).await?;
            self.send(Change::CommittedVote(row), permit)?;
        } else {
            self.write(Change::Vote(row)).await?;
        }
        self.shared.cache.write().vote = Some(*vote);
        let is_new_term = durable.is_none_or(|it| it.leader_id().term() < vote.leader_id().term());
        let mut votes = self.shared.votes.lock();
        votes.terms_without_commit += u32::from(is_new_term);
        (votes.is_saving, votes.saved_at) = (false, Some(Instant::now()));
        Ok(())
    }

    /// Defers the write to the next group. If it is lost, a restarted node learns the commit index
    /// from the leader again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.shared.cache.write().committed = committed;
        if let Some(committed) = committed {
            let term = self.shared.cache.read().vote.map(|vote| vote.leader_id().term());
            if term == Some(committed.committed_leader_id().term) {
                self.shared.votes.lock().terms_without_commit = 0;
            }
            let id = codec::log_id_to_wire(&committed).encode_to_vec().into();
            *self.shared.committed.lock() = Some(id);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.cache.read().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types<M>>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry<M>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry<M>> = entries.into_iter().collect();
        let record = |entry: &Entry<M>| Record::Entry {
            index: entry.index(),
            row: codec::encode_entry::<M>(entry).into(),
        };
        let records: Vec<Record> = entries.iter().map(record).collect();
        self.shared.has_history.store(true, Ordering::Release);
        let permit = self.permit(records.iter().map(Record::len).sum()).await?;
        {
            let mut cache = self.shared.cache.write();
            for entry in entries {
                cache.insert(entry);
            }
            cache.evict(self.shared.rows.end());
        }
        self.send(Change::Append { entries: records, flushed }, permit)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let first = last.map_or(0, |last| last.index + 1);
        self.shared.cache.write().truncate(first, last);
        self.write(Change::Truncate { first }).await
    }

    /// Does not wait for the write: the queue preserves order, and the snapshot that covers these
    /// entries is already durable.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        {
            let mut cache = self.shared.cache.write();
            cache.drop_upto(upto.index);
            if cache.purged < Some(upto) {
                cache.purged = Some(upto);
            }
        }
        let permit = self.permit(0).await?;
        let id = codec::log_id_to_wire(&upto).encode_to_vec().into();
        self.send(Change::Purge { last: upto.index, id }, permit)
    }
}
