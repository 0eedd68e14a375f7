//! The machine under its lock, driven by the committed log: applies batches, keeps the digest
//! chain, hands outcomes to the sink, builds and installs snapshots. Must not know the network.
//! Next: `state_machine/digests.rs`, `reads.rs`.

mod digests;

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};

use resources::types::id::LogIndex;

use crate::adapter::codec;
use crate::adapter::env::{Environment, Executor, FatalHook};
use crate::adapter::types::{
    CommittedLeaderId, Entry, LogId, Peer, SnapshotMeta, StoredMembership, Types,
};
use crate::apply::audit_log::Trail;
use crate::apply::{audit_log, levels};
use crate::error::{FatalError, StartError};
use crate::health::quarantine::Quarantine;
use crate::log::database::corrupt;
use crate::machine::{AppliedBatch, Chunk, Machine};
use crate::snapshot::store::{Checksum, Coverage, Image, SnapshotStore, Source};

pub(crate) use digests::{Capture, Digests};

/// The replicated state of this node. Clones are handles on the same state.
pub(crate) struct StateMachine<M: Machine> {
    shared: Arc<Shared<M>>,
}

struct Shared<M: Machine> {
    cell: Mutex<Cell<M>>,
    applied: watch::Sender<Option<LogId>>,
    snapshots: Arc<SnapshotStore>,
    trail: Trail,
    quarantine: Quarantine,
    executor: Arc<dyn Executor>,
    fatal: Arc<dyn FatalHook>,
}

/// Everything that moves together with an applied entry.
struct Cell<M: Machine> {
    machine: M,
    at: Coverage,
    sink: Option<Sink<M>>,
    /// The image that is taken when its entry is applied.
    armed: Option<digests::Armed<M>>,
    /// Nobody may trust the machine: it stands still, and only the position moves.
    is_quarantined: bool,
    /// The encoded responses of the last batch, for the trail.
    told: Vec<u8>,
}

struct Sink<M: Machine> {
    term: u64,
    outcomes: mpsc::UnboundedSender<AppliedBatch<M>>,
}

impl<M: Machine> Cell<M> {
    fn new(machine: M, at: Coverage) -> Self {
        Self { machine, at, sink: None, armed: None, is_quarantined: false, told: Vec::new() }
    }

    /// Applies one entry and returns what its proposer hears; nothing where this replica does not
    /// know it: its state is in quarantine, or came from elsewhere and is further already.
    fn advance(&mut self, entry: &Entry<M>) -> Result<Option<Vec<M::Response>>, FatalError> {
        let id = entry.log_id;
        if self.at.last.is_some_and(|last| last.index >= id.index) {
            return Ok(None);
        }
        if self.is_quarantined {
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.at.membership = StoredMembership::new(Some(id), membership.clone());
            }
            self.at.last = Some(id);
            return Ok(None);
        }
        let responses = self.apply(entry)?;
        self.take_armed();
        Ok(Some(responses))
    }

    fn apply(&mut self, entry: &Entry<M>) -> Result<Vec<M::Response>, FatalError> {
        let id = entry.log_id;
        // A sink belongs to one term: what a later leader committed is not this one's to send.
        self.sink.take_if(|sink| sink.term != id.committed_leader_id().term);
        let responses = match &entry.payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Membership(membership) => {
                self.at.membership = StoredMembership::new(Some(id), membership.clone());
                Vec::new()
            }
            EntryPayload::Normal(proposal) => {
                let fail = |reason: String| FatalError::Apply { index: id.index, reason };
                let (needs, known) = (levels::needed(proposal.bytes()), M::LEVEL);
                if needs > known {
                    let what = format!("entry {}", id.index);
                    return Err(FatalError::TooNew { what, needs, known });
                }
                let batch = proposal.batch().map_err(|error| fail(error.to_string()))?;
                let index = LogIndex(id.index);
                let outcomes = self.machine.apply(index, &batch);
                if outcomes.len() != batch.commands.len() {
                    let (found, expected) = (outcomes.len(), batch.commands.len());
                    return Err(fail(format!("{found} outcomes for {expected} commands")));
                }
                let responses: Vec<M::Response> = match &self.sink {
                    // Nobody takes the effects, and the responses need no copy.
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
                self.told = codec::pack(&responses);
                self.at.digest = audit_log::link(&self.at.digest, proposal.bytes(), &self.told);
                responses
            }
        };
        self.at.last = Some(id);
        Ok(responses)
    }
}

/// The library's worker would vanish on a panic and leave a core that leads and applies nothing.
struct PanicWatch<'a, M: Machine> {
    index: u64,
    shared: &'a Shared<M>,
}

impl<M: Machine> Drop for PanicWatch<'_, M> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (index, reason) = (self.index, "the machine panicked".to_owned());
            self.shared.fatal.fatal(&FatalError::Apply { index, reason });
        }
    }
}

impl<M: Machine> Clone for StateMachine<M> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<M: Machine> StateMachine<M> {
    /// The state of the newest snapshot, or the empty one.
    pub(crate) fn open(
        environment: &Environment,
        snapshots: Arc<SnapshotStore>,
        trail: Trail,
    ) -> Result<Self, StartError> {
        let path = snapshots.path().to_owned();
        let dir = path.parent().unwrap_or(Path::new("."));
        let quarantine = Quarantine::open(environment, dir)
            .map_err(|source| StartError::Io { path: dir.to_owned(), source })?;
        let cell = match snapshots.head() {
            // What it holds is thrown away soon, and may not even be readable.
            head if quarantine.is_on() => {
                let at = head.map(|head| head.covers).unwrap_or_default();
                Cell { is_quarantined: true, ..Cell::new(M::default(), at) }
            }
            None => Cell::new(M::default(), Coverage::default()),
            Some(head) => {
                let image = Image { head, source: Source::Stored(snapshots.clone()) };
                let machine = thaw::<M>(&image).map_err(|error| corrupt(&path, error))?;
                Cell::new(machine, image.head.covers)
            }
        };
        let (applied, _) = watch::channel(cell.at.last);
        Ok(Self {
            shared: Arc::new(Shared {
                cell: Mutex::new(cell),
                applied,
                snapshots,
                trail,
                quarantine,
                executor: environment.executor.clone(),
                fatal: environment.fatal.clone(),
            }),
        })
    }

    /// Runs `f` on the state, under the apply lock.
    pub(crate) fn read<T>(&self, f: impl FnOnce(&M) -> T) -> T {
        f(&self.shared.cell.lock().machine)
    }

    /// As `read`, with the applied position.
    pub(crate) fn read_at<T>(&self, f: impl FnOnce(LogIndex, &M) -> T) -> T {
        let cell = self.shared.cell.lock();
        f(index_of(cell.at.last), &cell.machine)
    }

    /// The applied position and an image of the state there.
    pub(crate) fn freeze(&self) -> (LogIndex, M::Frozen) {
        let cell = self.shared.cell.lock();
        (index_of(cell.at.last), cell.machine.freeze())
    }

    /// The applied position with all that belongs to it.
    pub(crate) fn covers(&self) -> Coverage {
        self.shared.cell.lock().at.clone()
    }

    /// Applies an entry where no consensus core does.
    pub(crate) fn replay(&self, entry: &Entry<M>) -> Result<(), FatalError> {
        self.shared.cell.lock().advance(entry).map(drop)
    }

    /// Takes an entry for a blank one.
    pub(crate) fn pass_over(&self, id: LogId) {
        self.shared.cell.lock().at.last = Some(id);
    }

    /// The applied position and the digest there.
    pub(crate) fn digest(&self) -> (LogIndex, Checksum) {
        let cell = self.shared.cell.lock();
        (index_of(cell.at.last), cell.at.digest)
    }

    /// Position of the last applied entry, as it moves.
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
        let mut cell = self.shared.cell.lock();
        let is_of_term = cell.at.last.map(|last| last.committed_leader_id().term) == Some(term);
        if !is_of_term || cell.is_quarantined {
            return None;
        }
        let (outcomes, receiver) = mpsc::unbounded_channel();
        cell.sink = Some(Sink { term, outcomes });
        Some((f(index_of(cell.at.last), &cell.machine), receiver))
    }

    fn fail(&self, error: FatalError) -> io::Error {
        self.shared.fatal.fatal(&error);
        io::Error::new(io::ErrorKind::InvalidData, error)
    }

    /// Runs a job where it may block.
    async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = oneshot::channel();
        let job = Box::new(move || drop(done.send(job())));
        self.shared.executor.blocking(job).await;
        result.await.map_err(|_| io::Error::other("the job was cancelled"))
    }
}

/// 0 while nothing is applied; the first entry of a log has index 0 too, and is a membership.
fn index_of(last: Option<LogId>) -> LogIndex {
    LogIndex(last.map_or(0, |last| last.index))
}

fn thaw<M: Machine>(image: &Image) -> io::Result<M> {
    M::thaw(image.read_all()?.into_iter())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

impl<M: Machine> RaftSnapshotBuilder<Types<M>> for StateMachine<M> {
    type SnapshotData = Image;

    /// Only the freeze happens under the lock; encoding and writing do not hold up `apply`.
    async fn build_snapshot(
        &mut self,
    ) -> io::Result<Snapshot<CommittedLeaderId, u64, Peer, Image>> {
        let (covers, frozen) = {
            let cell = self.shared.cell.lock();
            (cell.at.clone(), cell.machine.freeze())
        };
        // The log lets go of what a snapshot covers: by then the trail has it.
        self.shared.trail.sync().await;
        let snapshots = self.shared.snapshots.clone();
        let stored = self.blocking(move || snapshots.replace(covers, M::chunks(&frozen))).await?;
        let head = stored.map_err(|error| self.fail(FatalError::Snapshot(error)))?;
        let meta = head.meta();
        let source = Source::Stored(self.shared.snapshots.clone());
        Ok(Snapshot { meta, snapshot: Image { head, source } })
    }
}

impl<M: Machine> RaftStateMachine<Types<M>> for StateMachine<M> {
    type SnapshotData = Image;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let cell = self.shared.cell.lock();
        Ok((cell.at.last, cell.at.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<M>>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let responses = {
                let watch = PanicWatch { index: entry.log_id.index, shared: &self.shared };
                let mut cell = watch.shared.cell.lock();
                let before = cell.at.digest;
                let applied = cell.advance(&entry);
                if let (Ok(Some(_)), EntryPayload::Normal(proposal)) = (&applied, &entry.payload) {
                    let told = std::mem::take(&mut cell.told);
                    watch.shared.trail.note(entry.log_id.index, before, (proposal.bytes(), told));
                }
                drop(cell);
                applied.map_err(|error| self.fail(error))?
            };
            self.shared.applied.send_if_modified(|applied| {
                let is_news = *applied < Some(entry.log_id);
                if is_news {
                    *applied = Some(entry.log_id);
                }
                is_news
            });
            // A proposer of whom this replica knows nothing hears that the outcome is unknown.
            if let (Some(responder), Some(responses)) = (responder, responses) {
                responder.send(responses);
            }
        }
        Ok(())
    }

    /// Not while a peer reads the last one; a transfer ends within its limit. Never of a state
    /// that nobody may trust.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self> {
        let may_be_built = force || !self.shared.snapshots.is_served();
        (may_be_built && !self.shared.quarantine.is_on()).then(|| self.clone())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    /// The state is rebuilt and the snapshot is durable before anything is replaced; then the
    /// state moves in one assignment.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, image: Image) -> io::Result<()> {
        if *meta != image.head.meta() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot is not the one that was announced",
            ));
        }
        let snapshots = self.shared.snapshots.clone();
        let (machine, covers) = self
            .blocking(move || -> io::Result<(M, Coverage)> {
                let chunks: Vec<Chunk> = image.read_all()?;
                let machine = M::thaw(chunks.iter().cloned())
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                let head = snapshots.replace(image.head.covers.clone(), chunks.into_iter())?;
                Ok((machine, head.covers))
            })
            .await?
            .map_err(|error| self.fail(FatalError::Snapshot(error)))?;
        let last = covers.last;
        *self.shared.cell.lock() = Cell::new(machine, covers);
        self.shared.applied.send_replace(last);
        self.shared.quarantine.end();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<Snapshot<CommittedLeaderId, u64, Peer, Image>>> {
        Ok(self.shared.snapshots.head().map(|head| {
            let meta = head.meta();
            let source = Source::Stored(self.shared.snapshots.clone());
            Snapshot { meta, snapshot: Image { head, source } }
        }))
    }
}
