//! Captures the state at a given index, computes its digests, and quarantines and rebuilds a
//! diverged state.

use std::io;

use openraft::RaftLogReader;
use tokio::sync::oneshot;

use resources::types::id::LogIndex;

use super::{AppliedState, PanicGuard, StateMachine, index_of};
use crate::adapter::types::LogId;
use crate::hash::{Checksum, Sha256};
use crate::health::quarantine::{Divergence, Quarantine};
use crate::log::store::LogStore;
use crate::machine::{Chunk, Machine};
use crate::snapshot::store::{AppliedPosition, SnapshotHandle};

/// A snapshot of the state at one entry.
pub(crate) struct CapturedState<M: Machine> {
    pub(super) position: AppliedPosition,
    pub(super) snapshot: M::Snapshot,
}

/// The result of requesting a snapshot at an index.
pub(crate) enum Capture<M: Machine> {
    Ready(CapturedState<M>),
    /// The snapshot arrives once the entry is applied.
    Pending(oneshot::Receiver<CapturedState<M>>),
    /// The state is past the entry, or quarantined.
    Unavailable,
}

/// A snapshot request that waits for its entry to be applied.
pub(super) struct PendingCapture<M: Machine> {
    index: u64,
    sender: oneshot::Sender<CapturedState<M>>,
}

/// A replica's digests at one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Digests {
    pub(crate) log_id: LogId,
    /// The digest chain over all batches and responses.
    pub(crate) chain: Checksum,
    /// SHA-256 of the serialized state.
    pub(crate) state: Checksum,
}

impl Digests {
    /// Describes how these digests differ from `other`, taken at the same entry.
    pub(crate) fn divergence_from(&self, other: &Self) -> Divergence {
        let (local, majority) = if self.chain == other.chain {
            (self.state, other.state)
        } else {
            (self.chain, other.chain)
        };
        Divergence { index: LogIndex(self.log_id.index), local, majority }
    }
}

impl<M: Machine> AppliedState<M> {
    pub(super) fn capture_now(&self) -> CapturedState<M> {
        CapturedState { position: self.position.clone(), snapshot: self.machine.snapshot() }
    }

    fn capture(&mut self, index: LogIndex) -> Capture<M> {
        let at = index_of(self.position.last);
        if self.is_quarantined || at > index {
            return Capture::Unavailable;
        }
        if at == index && self.position.last.is_some() {
            return Capture::Ready(self.capture_now());
        }
        let (sender, receiver) = oneshot::channel();
        self.pending_capture = Some(PendingCapture { index: index.0, sender });
        Capture::Pending(receiver)
    }

    /// Fulfils the pending request if its entry was just applied, and drops it if the entry was
    /// skipped.
    pub(super) fn complete_pending_capture(&mut self) {
        let at = index_of(self.position.last).0;
        if let Some(pending) = self.pending_capture.take_if(|pending| pending.index <= at)
            && pending.index == at
        {
            // The requester may have dropped the receiver.
            drop(pending.sender.send(self.capture_now()));
        }
    }
}

impl<M: Machine> StateMachine<M> {
    pub(crate) fn quarantine(&self) -> &Quarantine {
        &self.shared.quarantine
    }

    /// Requests a snapshot of the state right after entry `index`. Replaces any pending request.
    pub(crate) async fn capture(&self, index: LogIndex) -> io::Result<Capture<M>> {
        self.on_apply_thread(move |shared| shared.state.lock().capture(index)).await
    }

    /// Computes the digests of a captured state in a blocking thread.
    pub(crate) async fn digests(&self, captured: CapturedState<M>) -> io::Result<Option<Digests>> {
        let CapturedState { position, snapshot } = captured;
        let Some(log_id) = position.last else { return Ok(None) };
        let state = self.blocking(move || state_digest::<M>(&snapshot)).await?;
        Ok(Some(Digests { log_id, chain: position.digest, state }))
    }

    /// Modifies the machine outside the log, for fault injection.
    pub(crate) fn corrupt(&self, fault: impl FnOnce(&mut M)) {
        fault(&mut self.shared.state.lock().machine);
    }

    /// Quarantines the state: stops applying entries and closes the sink.
    pub(crate) async fn enter_quarantine(&self, divergence: Divergence) -> io::Result<()> {
        self.on_apply_thread(move |shared| {
            let mut applied = shared.state.lock();
            (applied.is_quarantined, applied.sink, applied.pending_capture) = (true, None, None);
            drop(applied);
            shared.quarantine.begin(divergence);
        })
        .await
    }

    /// Replaces the state with the leader's snapshot and replays the later entries onto it. The
    /// snapshot must cover everything that was applied here when it was requested.
    pub(crate) async fn rebuild(
        &self,
        handle: SnapshotHandle,
        log: &mut LogStore<M>,
    ) -> io::Result<()> {
        // A build of the diverged state replaces any older snapshot when it ends.
        let last = handle.head.position.last;
        if last < *self.shared.last_build.lock() {
            return Err(io::Error::other("the leader's snapshot is older than a local build"));
        }
        let snapshots = self.shared.snapshots.clone();
        let built = self.blocking(move || -> io::Result<AppliedState<M>> {
            let chunks: Vec<Chunk> = handle.read_all()?;
            let machine = M::from_chunks(chunks.iter().cloned())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let head = snapshots.install(handle.head.position, chunks.into_iter())?;
            if head.position.last != last {
                return Err(io::Error::other("the leader's snapshot is older than the stored one"));
            }
            Ok(AppliedState::new(machine, head.position))
        });
        let mut rebuilt = Box::new(built.await??);
        loop {
            let upto = self.summary().index.0;
            let from = index_of(rebuilt.position.last).0 + 1;
            let entries =
                if from <= upto { log.try_get_log_entries(from..=upto).await? } else { Vec::new() };
            if entries.len() as u64 != (upto + 1).saturating_sub(from) {
                return Err(io::Error::other("the log does not reach back to the snapshot"));
            }
            let replayed = self.on_apply_thread(move |shared| -> io::Result<_> {
                for entry in &entries {
                    let _guard = PanicGuard { index: entry.log_id.index, shared };
                    rebuilt.apply(entry, &shared.worker).map_err(io::Error::other)?;
                }
                // If more entries were applied meanwhile, the next iteration replays them.
                if shared.summary.lock().index > index_of(rebuilt.position.last) {
                    return Ok(Some(rebuilt));
                }
                shared.replace(*rebuilt);
                Ok(None)
            });
            let Some(behind) = replayed.await?? else { return Ok(()) };
            rebuilt = behind;
        }
    }
}

fn state_digest<M: Machine>(snapshot: &M::Snapshot) -> Checksum {
    let mut hash = Sha256::default();
    for Chunk(bytes) in M::chunks(snapshot) {
        hash.update((bytes.len() as u64).to_be_bytes());
        hash.update(&bytes);
    }
    hash.finalize()
}
