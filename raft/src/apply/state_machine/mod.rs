//! openraft's state machine. It applies committed batches to the `Machine` under one lock, extends
//! the digest chain, sends outcomes to the leader's sink, and builds and installs snapshots.
//! `digests.rs` adds the support for divergence detection and repair, and `pacing.rs` slows
//! snapshots and digests down under load.
//!
//! An entry can hold the lock for any time. Code on the consensus thread therefore never takes it,
//! but reads the published position or sends a job to the `apply` thread.

mod digests;
mod pacing;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use resources::types::id::LogIndex;

use self::digests::{CapturedState, SectionCache};
use self::pacing::Pacer;
use crate::adapter::env::deferring::is_abandoned;
use crate::adapter::env::{Disk, Environment, Executor, FatalHook};
use crate::adapter::types::{
    CommittedLeaderId, Entry, LogId, Membership, SnapshotMeta, StoredMembership, Types,
};
use crate::apply::audit_log::AuditLog;
use crate::apply::worker::{Worker, lock_for_read};
use crate::apply::{audit_log, levels};
use crate::error::{Damage, FatalError, StartError};
use crate::hash::Checksum;
use crate::health::quarantine::Quarantine;
use crate::log::database::corrupt;
use crate::machine::{AppliedBatch, Chunk, Machine};
use crate::snapshot::store::{
    AppliedPosition, SnapshotHandle, SnapshotHeader, SnapshotSource, SnapshotStore,
};

pub(crate) use digests::{Capture, Digests};

/// This node's replicated state. Clones share the same state.
pub(crate) struct StateMachine<M: Machine> {
    shared: Arc<Shared<M>>,
}

struct Shared<M: Machine> {
    state: Mutex<AppliedState<M>>,
    worker: Worker,
    applied: watch::Sender<Option<LogId>>,
    summary: Mutex<Summary>,
    snapshots: Arc<SnapshotStore>,
    /// The position of the newest build, which may still be running.
    last_build: Mutex<Option<LogId>>,
    audit_log: AuditLog,
    quarantine: Quarantine,
    disk: Arc<dyn Disk>,
    executor: Arc<dyn Executor>,
    fatal: Arc<dyn FatalHook>,
}

/// The facts about the applied state that can be read without its lock.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    pub(crate) index: LogIndex,
    pub(crate) digest: Checksum,
    pub(crate) level: u32,
}

/// The data that changes atomically with each applied entry.
struct AppliedState<M: Machine> {
    machine: M,
    /// Cached locations and hashes of the sections of this machine's snapshots.
    sections: Arc<SectionCache>,
    position: AppliedPosition,
    sink: Option<Sink<M>>,
    /// A snapshot request that waits for its entry to be applied.
    pending_capture: Option<digests::PendingCapture<M>>,
    /// Whether the machine has diverged. If so, entries only advance the applied position.
    is_quarantined: bool,
    /// The encoded responses of the last batch, for the audit log.
    encoded_responses: Vec<u8>,
}

struct Sink<M: Machine> {
    term: u64,
    outcomes: mpsc::UnboundedSender<AppliedBatch<M>>,
}

impl<M: Machine> AppliedState<M> {
    fn new(machine: M, position: AppliedPosition) -> Self {
        Self {
            machine,
            sections: Arc::default(),
            position,
            sink: None,
            pending_capture: None,
            is_quarantined: false,
            encoded_responses: Vec::new(),
        }
    }

    fn summary(&self) -> Summary {
        let (index, digest) = (index_of(self.position.last), self.position.digest);
        Summary { index, digest, level: self.machine.level() }
    }

    /// Applies one entry and returns its responses. Returns `None` if they are unknown here,
    /// because the state is quarantined or was rebuilt beyond this entry.
    fn advance(
        &mut self,
        entry: &Entry<M>,
        worker: &Worker,
    ) -> Result<Option<Vec<M::Response>>, FatalError> {
        let id = entry.log_id;
        if self.position.last.is_some_and(|last| last.index >= id.index) {
            return Ok(None);
        }
        if self.is_quarantined {
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.position.membership = StoredMembership::new(Some(id), membership.clone());
            }
            self.position.last = Some(id);
            return Ok(None);
        }
        let responses = self.apply(entry, worker)?;
        self.complete_pending_capture();
        Ok(Some(responses))
    }

    fn apply(&mut self, entry: &Entry<M>, worker: &Worker) -> Result<Vec<M::Response>, FatalError> {
        let id = entry.log_id;
        // A sink is valid for one term: effects of a later leader's entries are not ours to
        // execute.
        self.sink.take_if(|sink| sink.term != id.committed_leader_id().term);
        let responses = match &entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Membership(membership) => {
                self.position.membership = StoredMembership::new(Some(id), membership.clone());
                Vec::new()
            }
            EntryPayload::Normal(proposal) => {
                let fail = |reason: String| FatalError::Apply { index: id.index, reason };
                let (needs, known) = (levels::encoded_level(proposal.bytes()), M::LEVEL);
                if needs > known {
                    let what = format!("entry {}", id.index);
                    return Err(FatalError::TooNew { what, needs, known });
                }
                let batch = proposal.batch().map_err(|error| fail(error.to_string()))?;
                let index = LogIndex(id.index);
                let outcomes = self.machine.apply(index, &batch, || worker.finish_step());
                if outcomes.len() != batch.commands.len() {
                    let (found, expected) = (outcomes.len(), batch.commands.len());
                    return Err(fail(format!("{found} outcomes for {expected} commands")));
                }
                let responses: Vec<M::Response> = match &self.sink {
                    // Without a sink the effects are dropped and the responses need no copy.
                    None => outcomes.into_iter().map(|(response, _)| response).collect(),
                    Some(sink) => {
                        let responses =
                            outcomes.iter().map(|(response, _)| response.clone()).collect();
                        let applied = AppliedBatch { index, at: batch.at, outcomes };
                        if sink.outcomes.send(applied).is_err() {
                            self.sink = None;
                        }
                        responses
                    }
                };
                self.encoded_responses = msgpack::encode(&responses);
                self.position.digest = audit_log::chain_digest(
                    &self.position.digest,
                    proposal.bytes(),
                    &self.encoded_responses,
                );
                responses
            }
        };
        self.position.last = Some(id);
        worker.finish_step();
        Ok(responses)
    }
}

/// Makes a panic in `apply` fatal. Otherwise the `apply` thread would die silently and leave a
/// leader that applies nothing.
struct PanicGuard<'a, M: Machine> {
    index: u64,
    shared: &'a Shared<M>,
}

impl<M: Machine> Drop for PanicGuard<'_, M> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (index, reason) = (self.index, "the machine panicked".to_owned());
            self.shared.fatal.fatal(&FatalError::Apply { index, reason });
        }
    }
}

/// The work of the `apply` thread.
impl<M: Machine> Shared<M> {
    fn pacer(&self) -> Pacer<impl Fn() -> LogIndex> {
        Pacer::new(self.executor.clone(), || self.summary.lock().index)
    }

    fn apply(&self, (entry, responder): EntryResponder<Types<M>>) -> Result<(), FatalError> {
        let index = entry.log_id.index;
        let _guard = PanicGuard { index, shared: self };
        let mut state = self.state.lock();
        let previous_digest = state.position.digest;
        let responses = state.advance(&entry, &self.worker)?;
        if let (Some(_), EntryPayload::Normal(proposal)) = (&responses, &entry.payload) {
            let encoded_responses = std::mem::take(&mut state.encoded_responses);
            self.audit_log.append(index, previous_digest, proposal.bytes(), encoded_responses);
        }
        self.publish(&state);
        drop(state);
        // Without responses the responder is dropped, and the proposer gets `Unknown`.
        if let (Some(responder), Some(responses)) = (responder, responses) {
            responder.send(responses);
        }
        Ok(())
    }

    /// Replaces the state and ends a quarantine. The old state is freed outside the lock.
    fn replace(&self, new: AppliedState<M>) {
        let mut state = self.state.lock();
        let _old = std::mem::replace(&mut *state, new);
        self.publish(&state);
        drop(state);
        self.quarantine.end();
    }

    /// Runs under the lock, so that the published position is never behind a state that was read.
    fn publish(&self, state: &AppliedState<M>) {
        *self.summary.lock() = state.summary();
        self.applied.send_replace(state.position.last);
    }
}

impl<M: Machine> Clone for StateMachine<M> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<M: Machine> StateMachine<M> {
    /// Loads the state from the stored snapshot, or starts with the empty state.
    pub(crate) fn open(
        environment: &Environment,
        snapshots: Arc<SnapshotStore>,
        audit_log: AuditLog,
    ) -> Result<Self, StartError> {
        let path = snapshots.path().to_owned();
        let dir = path.parent().unwrap_or(Path::new("."));
        let io = |source| StartError::Io { path: dir.to_owned(), source };
        let quarantine = Quarantine::open(environment, dir).map_err(io)?;
        let state = match snapshots.head() {
            // A quarantined snapshot is about to be replaced and may not even decode.
            head if quarantine.is_active() => {
                let position = head.map(|head| head.position).unwrap_or_default();
                AppliedState { is_quarantined: true, ..AppliedState::new(M::default(), position) }
            }
            None => AppliedState::new(M::default(), AppliedPosition::default()),
            Some(head) => {
                let handle =
                    SnapshotHandle { head, source: SnapshotSource::Stored(snapshots.clone()) };
                let machine = decode_snapshot::<M>(&handle).map_err(|error| {
                    let reason = error.downcast::<Damage>().map(|damage| damage.reason);
                    corrupt(&path, reason.unwrap_or_else(|other| other.to_string()))
                })?;
                AppliedState::new(machine, handle.head.position)
            }
        };
        let (applied, _) = watch::channel(state.position.last);
        Ok(Self {
            shared: Arc::new(Shared {
                summary: Mutex::new(state.summary()),
                state: Mutex::new(state),
                worker: Worker::start(environment.executor.as_ref()).map_err(io)?,
                applied,
                snapshots,
                last_build: Mutex::default(),
                audit_log,
                quarantine,
                disk: environment.disk.clone(),
                executor: environment.executor.clone(),
                fatal: environment.fatal.clone(),
            }),
        })
    }

    /// Runs `f` on the state, under the apply lock.
    pub(crate) fn read<T>(&self, f: impl FnOnce(&M) -> T) -> T {
        f(&lock_for_read(&self.shared.state).machine)
    }

    /// Like `read`, but also passes the applied index.
    pub(crate) fn read_at<T>(&self, f: impl FnOnce(LogIndex, &M) -> T) -> T {
        let state = lock_for_read(&self.shared.state);
        f(index_of(state.position.last), &state.machine)
    }

    /// Returns the applied index and a snapshot of the state at it.
    pub(crate) fn snapshot(&self) -> (LogIndex, M::Snapshot) {
        let state = lock_for_read(&self.shared.state);
        (index_of(state.position.last), state.machine.snapshot())
    }

    /// Returns the applied position with its membership and digest, under the apply lock.
    pub(crate) fn position(&self) -> AppliedPosition {
        self.shared.state.lock().position.clone()
    }

    /// Applies an entry without a consensus core, for offline replay.
    pub(crate) fn replay(&self, entry: &Entry<M>) -> Result<(), FatalError> {
        self.shared.state.lock().advance(entry, &self.shared.worker).map(drop)
    }

    /// Advances past an entry without applying it.
    pub(crate) fn skip(&self, id: LogId) {
        self.shared.state.lock().position.last = Some(id);
    }

    pub(crate) fn summary(&self) -> Summary {
        *self.shared.summary.lock()
    }

    /// Returns a number that grows while the `apply` thread makes progress. `None` if it is idle.
    pub(crate) fn current_step(&self) -> Option<u64> {
        self.shared.worker.current_step()
    }

    /// Waits until `committed` is applied, and passes a job through the `apply` thread and lock.
    pub(crate) async fn test_apply(&self, committed: Option<LogId>) -> io::Result<()> {
        self.applied().wait_for(|it| *it >= committed).await.map(drop).map_err(io::Error::other)?;
        self.on_apply_thread(|shared| drop(shared.state.lock())).await
    }

    /// Subscribes to the id of the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.shared.applied.subscribe()
    }

    /// Installs a fresh sink for `term` and runs `f`, both under the apply lock, so that no
    /// entry falls between the state that `f` sees and the first outcome in the sink. `None`
    /// unless the last applied entry is of that term.
    pub(crate) fn install_sink<T>(
        &self,
        term: u64,
        f: impl FnOnce(LogIndex, &M) -> T,
    ) -> Option<(T, mpsc::UnboundedReceiver<AppliedBatch<M>>)> {
        let mut state = self.shared.state.lock();
        let is_of_term =
            state.position.last.map(|last| last.committed_leader_id().term) == Some(term);
        if !is_of_term || state.is_quarantined {
            return None;
        }
        let (outcomes, receiver) = mpsc::unbounded_channel();
        state.sink = Some(Sink { term, outcomes });
        Some((f(index_of(state.position.last), &state.machine), receiver))
    }

    fn fail(&self, error: FatalError) -> io::Error {
        self.shared.fatal.fatal(&error);
        io::Error::new(io::ErrorKind::InvalidData, error)
    }

    /// Waits until a full disk has taken the deferred writes of the snapshot and the audit log.
    async fn wait_until_written(&self) -> io::Result<()> {
        let path = self.shared.snapshots.path();
        match self.shared.disk.written(path.parent().unwrap_or(path)).await {
            Err(error) if !is_abandoned(&error) => Err(self.fail(FatalError::Snapshot(error))),
            written => written,
        }
    }

    /// Runs a job on the `apply` thread, where it may take the lock.
    async fn on_apply_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Shared<M>) -> T + Send + 'static,
    ) -> io::Result<T> {
        let shared = self.shared.clone();
        self.shared.worker.run(move || job(&shared)).await
    }

    /// Runs a job in a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.shared.executor.run(job).await
    }
}

/// Returns 0 if nothing is applied. The first entry also has index 0, but it is a membership entry
/// and leaves the machine unchanged.
fn index_of(last: Option<LogId>) -> LogIndex {
    LogIndex(last.map_or(0, |last| last.index))
}

fn decode_snapshot<M: Machine>(handle: &SnapshotHandle) -> io::Result<M> {
    M::from_chunks(handle.read_all()?.into_iter())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

type StoredSnapshot = Snapshot<CommittedLeaderId, Membership, SnapshotHandle>;

/// Stores a state that was captured before, so encoding and writing do not block `apply`.
pub(crate) struct SnapshotBuilder<M: Machine> {
    state: StateMachine<M>,
    captured: Option<CapturedState<M>>,
}

impl<M: Machine> RaftSnapshotBuilder<Types<M>> for SnapshotBuilder<M> {
    type SnapshotData = SnapshotHandle;

    async fn build_snapshot(&mut self) -> io::Result<StoredSnapshot> {
        let captured = self.captured.take();
        self.state.store(captured.ok_or_else(|| io::Error::other("no state was captured"))?).await
    }
}

impl<M: Machine> StateMachine<M> {
    /// Replaces a damaged snapshot by one of the current state. It bypasses openraft, for which a
    /// failed build is fatal. A quarantined state is left to the leader's snapshot.
    pub(crate) async fn repair_snapshot(&self) -> io::Result<()> {
        let captured = self.clone().get_snapshot_builder().await.captured;
        let Some(captured) = captured else { return Ok(()) };
        self.write_snapshot(captured).await?.map(drop)
    }

    /// Stores a captured state. The inner error is that of the snapshot's file.
    async fn write_snapshot(
        &self,
        CapturedState { position, snapshot, sections }: CapturedState<M>,
    ) -> io::Result<io::Result<SnapshotHeader>> {
        // The log is purged after a snapshot, so the audit log must be durable first.
        self.shared.audit_log.sync().await;
        self.wait_until_written().await?;
        let shared = self.shared.clone();
        let build = move || {
            let pacer = shared.pacer();
            let paced = pacer.pace(M::sections(&snapshot));
            shared.snapshots.advance(position, paced, &mut sections.stored.lock())
        };
        self.blocking(build).await
    }

    async fn store(&self, captured: CapturedState<M>) -> io::Result<StoredSnapshot> {
        // If a newer snapshot stays, openraft still gets this position, which it has seen applied.
        let meta = captured.position.meta();
        let stored = self.write_snapshot(captured).await?;
        let head = stored.map_err(|error| self.fail(FatalError::Snapshot(error)))?;
        self.wait_until_written().await?;
        let source = SnapshotSource::Stored(self.shared.snapshots.clone());
        Ok(Snapshot { meta, snapshot: SnapshotHandle { head, source } })
    }
}

impl<M: Machine> RaftStateMachine<Types<M>> for StateMachine<M> {
    type SnapshotData = SnapshotHandle;
    type SnapshotBuilder = SnapshotBuilder<M>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let position = self.on_apply_thread(|shared| shared.state.lock().position.clone()).await?;
        Ok((position.last, position.membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<M>>>> + Unpin + OptionalSend,
    {
        // openraft has read them all already.
        let entries: Vec<EntryResponder<Types<M>>> =
            entries.try_collect().await.map_err(|error| match error.downcast::<Damage>() {
                Ok(damage) => self.fail(FatalError::Damaged(damage)),
                Err(other) => other,
            })?;
        let apply =
            move |shared: &Shared<M>| entries.into_iter().try_for_each(|it| shared.apply(it));
        self.on_apply_thread(apply).await?.map_err(|error| self.fail(error))
    }

    /// Declines while the state is quarantined or, unless forced, while a peer downloads the
    /// current snapshot or that is being repaired. The transfer timeout bounds the former delay.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder<M>> {
        let snapshots = &self.shared.snapshots;
        if !force && (snapshots.is_leased() || snapshots.damage.is_pending()) {
            return None;
        }
        Some(self.get_snapshot_builder().await).filter(|builder| builder.captured.is_some())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<M> {
        let captured = self.on_apply_thread(|shared| {
            let state = shared.state.lock();
            (!state.is_quarantined).then(|| {
                *shared.last_build.lock() = state.position.last;
                state.capture_now()
            })
        });
        SnapshotBuilder { captured: captured.await.ok().flatten(), state: self.clone() }
    }

    /// Decodes the snapshot and stores it durably before it swaps the in-memory state.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        handle: SnapshotHandle,
    ) -> io::Result<()> {
        if *meta != handle.head.meta() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot does not match its metadata",
            ));
        }
        let snapshots = self.shared.snapshots.clone();
        let (machine, position) = self
            .blocking(move || -> io::Result<(M, AppliedPosition)> {
                let chunks: Vec<Chunk> = handle.read_all()?;
                let machine = M::from_chunks(chunks.iter().cloned())
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                snapshots.install(handle.head.position.clone(), chunks.into_iter())?;
                Ok((machine, handle.head.position))
            })
            .await?
            .map_err(|error| self.fail(FatalError::Snapshot(error)))?;
        self.wait_until_written().await?;
        let state = Box::new(AppliedState::new(machine, position));
        self.on_apply_thread(move |shared| shared.replace(*state)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<StoredSnapshot>> {
        Ok(self.shared.snapshots.head().map(|head| {
            let meta = head.meta();
            let source = SnapshotSource::Stored(self.shared.snapshots.clone());
            Snapshot { meta, snapshot: SnapshotHandle { head, source } }
        }))
    }
}
