//! The log's only writer. It takes all queued changes, writes them to the journal as one group,
//! syncs once, and only then acknowledges them. Once a full disk has used up the journal, it waits
//! for space, which to the rest of the node looks like a hung disk.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;

use crate::adapter::env::deferring::{is_abandoned, is_out_of_space};
use crate::adapter::env::{Disk, FatalHook};
use crate::adapter::types::Types;
use crate::error::FatalError;
use crate::log::flusher::{AfterFlush, FlushRequest, FreeSegment};
use crate::log::journal::{Journal, Record};
use crate::log::times::CommitTimes;
use crate::machine::Machine;

/// Bytes of records to collect before waking the flusher, so that it is not woken for each group.
const FLUSH_BYTES: usize = 256 << 10;

/// A change to the log.
pub(crate) enum Change<M: Machine> {
    Append {
        entries: Vec<Record>,
        flushed: IOFlushed<Types<M>>,
    },
    Vote(Bytes),
    /// A durable vote that has become committed. Written with the next group.
    CommittedVote(Bytes),
    /// Also reaches the database before it is acknowledged, because old entries are read from
    /// there.
    Truncate {
        first: u64,
    },
    /// Written with the next group.
    Purge {
        last: u64,
        id: Bytes,
    },
    /// A metadata row. Also reaches the database before it is acknowledged, so that a build that
    /// reads only the database sees the identity's version.
    Meta(&'static str, Bytes),
    /// Sent once the log is idle, and to test the disk. Skipped if a group is written with it.
    SyncWatermark,
    Close,
}

/// A queued change and its share of the queue budget.
pub(crate) struct Request<M: Machine> {
    pub(crate) change: Change<M>,
    pub(crate) done: Option<oneshot::Sender<io::Result<()>>>,
    pub(crate) permit: OwnedSemaphorePermit,
}

/// The callbacks of a change in the current group, and its share of the queue budget.
struct Waiter<M: Machine> {
    flushed: Option<IOFlushed<Types<M>>>,
    done: Option<oneshot::Sender<io::Result<()>>>,
    _permit: OwnedSemaphorePermit,
}

/// The durability that a group needs before its changes are acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RequiredSync {
    Deferred,
    Watermark,
    Journal,
    Database,
}

pub(crate) struct Writer<M: Machine> {
    pub(crate) journal: Journal,
    pub(crate) requests: mpsc::UnboundedReceiver<Request<M>>,
    /// The newest commit index, to include in the next group. It bypasses the queue because it is
    /// not worth waking the writer.
    pub(crate) committed: Arc<Mutex<Option<Bytes>>>,
    pub(crate) commit_bytes: usize,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) fatal: Arc<dyn FatalHook>,
    pub(crate) times: Arc<Mutex<CommitTimes>>,
    pub(crate) flusher: mpsc::UnboundedSender<FlushRequest>,
    /// Receives each segment that is free for reuse.
    pub(crate) recycled: mpsc::UnboundedReceiver<FreeSegment>,
    pub(crate) pending: PendingChanges,
    pub(crate) unflushed: Unflushed,
}

/// Changes that are not in any group yet.
#[derive(Default)]
pub(crate) struct PendingChanges {
    /// In arrival order.
    records: Vec<Record>,
    /// The newest commit index whose entry was already dequeued.
    committed: Option<Bytes>,
    committed_vote: Option<Bytes>,
}

/// Records that are in the journal but not yet sent to the flusher.
#[derive(Default)]
pub(crate) struct Unflushed {
    records: Vec<Record>,
    bytes: usize,
}

impl<M: Machine> Writer<M> {
    /// Runs until it is asked to close, all senders are gone, or a write fails. It never writes
    /// again after a failure, because the disk's contents are then unknown.
    pub(crate) async fn run(mut self) {
        while let Some(first) = self.requests.recv().await {
            self.times.lock().steps += 1;
            let mut requests = self.drain(first);
            let closing = requests
                .pop_if(|request| matches!(request.change, Change::Close))
                .and_then(|request| request.done);
            if let Err(error) = self.commit(requests).await {
                if let Some(done) = closing {
                    let _ = done.send(Err(error));
                }
                return;
            }
            if let Some(done) = closing {
                let _ = done.send(self.close().await);
                return;
            }
        }
        if let Err(error) = self.close().await {
            tracing::warn!(%error, "the log was not closed cleanly");
        }
    }

    /// Dequeues the changes that arrived during the last write, so that one fsync covers them all.
    fn drain(&mut self, first: Request<M>) -> Vec<Request<M>> {
        // A committed entry was queued before its commit index was set. Write the index only once
        // the queue is empty, so that a restart never finds it beyond the end of the log.
        let committed = self.committed.lock().clone();
        let mut bytes = first.change.bytes();
        let mut requests = vec![first];
        while bytes < self.commit_bytes
            && !matches!(requests.last(), Some(Request { change: Change::Close, .. }))
        {
            let Ok(request) = self.requests.try_recv() else { break };
            bytes += request.change.bytes();
            requests.push(request);
        }
        if self.requests.is_empty() {
            self.pending.committed = committed;
        }
        requests
    }

    async fn commit(&mut self, requests: Vec<Request<M>>) -> io::Result<()> {
        let (mut required, mut waiting) =
            (RequiredSync::Deferred, Vec::with_capacity(requests.len()));
        for Request { change, done, permit } in requests {
            let (needed, flushed) = self.pending.add(change);
            required = required.max(needed);
            waiting.push(Waiter::<M> { flushed, done, _permit: permit });
        }
        if required == RequiredSync::Deferred {
            return Ok(());
        }
        let (started, latency) = (Instant::now(), self.disk.latency());
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        if required == RequiredSync::Watermark {
            // No data depends on the watermark, so its failure is not fatal.
            let result = self.journal.sync_watermark();
            if let Err(error) = &result {
                tracing::warn!(%error, "cannot sync the journal's watermark");
            }
            complete_all(waiting, &result);
            return Ok(());
        }
        let result = self.write(required).await;
        self.times.lock().record(started.elapsed());
        if let Err(error) = &result
            && !is_abandoned(error)
        {
            // Report first: the production hook exits before any caller sees the error.
            self.fatal.fatal(&FatalError::Log(clone_error(error)));
        }
        complete_all(waiting, &result);
        result?;
        self.seal_if_idle()
    }

    async fn write(&mut self, required: RequiredSync) -> io::Result<()> {
        let records = self.pending.take();
        if !self.journal.stage(&records) {
            self.rotate_segment().await?;
        }
        while let Err(error) = self.journal.commit() {
            // An oversized group grows its segment, and a copy-on-write file system needs new
            // blocks for any group.
            if !is_out_of_space(&error) {
                return Err(error);
            }
            self.disk.wait_for_space().await?;
            self.journal.stage(&records);
        }
        self.unflushed.add(records);
        if required == RequiredSync::Database {
            let (done, synced) = oneshot::channel();
            self.request_flush(AfterFlush::Sync(done))?;
            synced.await.map_err(|_| stopped())?;
        } else if self.unflushed.bytes >= FLUSH_BYTES {
            self.request_flush(AfterFlush::Nothing)?;
        }
        Ok(())
    }

    /// Switches to the other segment, once its previous contents are durable in the database.
    async fn rotate_segment(&mut self) -> io::Result<()> {
        self.request_flush(AfterFlush::Recycle { slot: self.journal.slot() })?;
        let FreeSegment { generation, stored } = self.recycled.recv().await.ok_or_else(stopped)?;
        stored.await?;
        self.journal.rotate(generation);
        Ok(())
    }

    /// Seals the journal if no further change is waiting.
    fn seal_if_idle(&mut self) -> io::Result<()> {
        if !self.requests.is_empty() {
            return Ok(());
        }
        let sealed = self.journal.seal();
        if let Err(error) = &sealed {
            self.fatal.fatal(&FatalError::Log(clone_error(error)));
        }
        sealed
    }

    /// Sends the unflushed records to the flusher.
    fn request_flush(&mut self, after_flush: AfterFlush) -> io::Result<()> {
        let Unflushed { records, .. } = std::mem::take(&mut self.unflushed);
        let request = FlushRequest { records, upto: self.journal.sequence(), after_flush };
        self.flusher.send(request).map_err(|_| stopped())
    }

    async fn close(mut self) -> io::Result<()> {
        let records = self.pending.take();
        self.unflushed.add(records);
        let (done, closed) = oneshot::channel();
        self.request_flush(AfterFlush::Close(done))?;
        closed.await.map_err(|_| stopped())?
    }
}

impl PendingChanges {
    /// Adds a change and returns how durable it must be. A change that a restart can do without
    /// gets no fsync of its own.
    fn add<M: Machine>(
        &mut self,
        change: Change<M>,
    ) -> (RequiredSync, Option<IOFlushed<Types<M>>>) {
        let mut callback = None;
        let required = match change {
            Change::Append { entries, flushed } => {
                self.records.extend(entries);
                callback = Some(flushed);
                RequiredSync::Journal
            }
            Change::Vote(vote) => {
                self.committed_vote = None;
                self.records.push(Record::Vote(vote));
                RequiredSync::Journal
            }
            Change::CommittedVote(vote) => {
                self.committed_vote = Some(vote);
                RequiredSync::Deferred
            }
            Change::Truncate { first } => {
                self.records.push(Record::Truncate { first });
                RequiredSync::Database
            }
            Change::Purge { last, id } => {
                self.records.push(Record::Purge { last, id });
                RequiredSync::Deferred
            }
            Change::Meta(key, row) => {
                self.records.push(Record::Meta { key: Bytes::from_static(key.as_bytes()), row });
                RequiredSync::Database
            }
            Change::SyncWatermark => RequiredSync::Watermark,
            Change::Close => RequiredSync::Deferred,
        };
        (required, callback)
    }

    fn take(&mut self) -> Vec<Record> {
        let mut records = std::mem::take(&mut self.records);
        records.extend(self.committed.take().map(Record::Committed));
        // Goes last. A vote that arrived after it has already cleared it.
        records.extend(self.committed_vote.take().map(Record::Vote));
        records
    }
}

impl Unflushed {
    fn add(&mut self, records: Vec<Record>) {
        self.bytes += records.iter().map(Record::len).sum::<usize>();
        if self.records.is_empty() {
            self.records = records;
        } else {
            self.records.extend(records);
        }
    }
}

impl<M: Machine> Change<M> {
    fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(Record::len).sum(),
            Self::Vote(_)
            | Self::CommittedVote(_)
            | Self::Truncate { .. }
            | Self::Purge { .. }
            | Self::Meta(..)
            | Self::SyncWatermark
            | Self::Close => 0,
        }
    }
}

impl<M: Machine> Waiter<M> {
    fn complete(self, result: io::Result<()>) {
        match (self.flushed, self.done) {
            (Some(flushed), _) => flushed.io_completed(result),
            // The caller may have dropped the receiver.
            (None, Some(done)) => drop(done.send(result)),
            (None, None) => {}
        }
    }
}

fn complete_all<M: Machine>(waiters: Vec<Waiter<M>>, result: &io::Result<()>) {
    for waiter in waiters {
        waiter.complete(result.as_ref().copied().map_err(clone_error));
    }
}

fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log's flusher has stopped")
}

fn clone_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}
