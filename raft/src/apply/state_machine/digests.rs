//! Captures the state at a given index, computes its digests, and quarantines and rebuilds a
//! diverged state.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftLogReader;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use twox_hash::XxHash64;

use resources::types::id::LogIndex;

use super::{AppliedState, PanicGuard, StateMachine, index_of};
use crate::adapter::types::LogId;
use crate::hash::{Checksum, Sha256};
use crate::health::quarantine::{Divergence, Quarantine};
use crate::log::store::LogStore;
use crate::machine::{Chunk, Machine, Section};
use crate::snapshot::store::{AppliedPosition, SnapshotHandle, StoredSections};

/// A snapshot of the state at one entry.
pub(crate) struct CapturedState<M: Machine> {
    pub(super) position: AppliedPosition,
    pub(super) snapshot: M::Snapshot,
    pub(super) sections: Arc<SectionCache>,
}

/// The results of the last snapshot and the last state digest for the sections that have an id.
/// Ids are valid for one machine value, so a new state starts with an empty cache.
#[derive(Default)]
pub(super) struct SectionCache {
    pub(super) stored: Mutex<StoredSections>,
    hashes: Mutex<BTreeMap<u64, u64>>,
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
    /// A hash of the serialized state.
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
        let (position, sections) = (self.position.clone(), self.sections.clone());
        CapturedState { position, snapshot: self.machine.snapshot(), sections }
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

    /// Runs a job on the current state in a blocking thread. Returns `None` in quarantine.
    pub(crate) async fn read_in_background<T: Send + 'static>(
        &self,
        job: impl FnOnce(AppliedPosition, &M::Snapshot) -> T + Send + 'static,
    ) -> io::Result<Option<T>> {
        let captured = self.on_apply_thread(|shared| {
            let state = shared.state.lock();
            (!state.is_quarantined).then(|| state.capture_now())
        });
        let Some(CapturedState { position, snapshot, .. }) = captured.await? else {
            return Ok(None);
        };
        self.blocking(move || Some(job(position, &snapshot))).await
    }

    /// Computes the digests of a captured state in a blocking thread. Also returns how long that
    /// has paused.
    pub(crate) async fn digests(
        &self,
        CapturedState { position, snapshot, sections }: CapturedState<M>,
    ) -> io::Result<Option<(Digests, Duration)>> {
        let Some(log_id) = position.last else { return Ok(None) };
        let shared = self.shared.clone();
        self.blocking(move || {
            let pacer = shared.pacer();
            let state =
                state_digest(pacer.pace(M::sections(&snapshot)), &mut sections.hashes.lock());
            Some((Digests { log_id, chain: position.digest, state }, pacer.paused()))
        })
        .await
    }

    /// Modifies the machine outside the log, for fault injection.
    pub(crate) fn corrupt(&self, fault: impl FnOnce(&mut M)) {
        let mut state = self.shared.state.lock();
        fault(&mut state.machine);
        state.sections = Arc::default();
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
        self.wait_until_written().await?;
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

/// Returns the SHA-256 over a hash of each section, and encodes only the sections that `known`
/// lacks. Masters trust each other and store no state digest, so the inner hash need not be
/// cryptographic.
fn state_digest<'a>(
    sections: impl Iterator<Item = Section<'a>>,
    known: &mut BTreeMap<u64, u64>,
) -> Checksum {
    let (earlier, mut digest) = (std::mem::take(known), Sha256::default());
    for Section { id, chunks } in sections {
        let hash = id.and_then(|id| earlier.get(&id).copied()).unwrap_or_else(|| {
            let mut hasher = XxHash64::default();
            chunks.for_each(|Chunk(bytes)| hasher.write(&bytes));
            hasher.finish()
        });
        known.extend(id.map(|id| (id, hash)));
        digest.update(hash.to_be_bytes());
    }
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::storage_tests::section;

    #[test]
    fn known_sections_are_not_encoded_and_give_the_same_digest() {
        let digest = |sections: [Section<'_>; 2], known: &mut BTreeMap<u64, u64>| {
            state_digest(sections.into_iter(), known)
        };
        let mut known = BTreeMap::new();
        let first = digest([section(None, Some("a")), section(Some(1), Some("b"))], &mut known);
        assert_eq!(digest([section(None, Some("a")), section(Some(1), None)], &mut known), first);
        assert_ne!(digest([section(None, Some("c")), section(Some(1), None)], &mut known), first);
        let diverged = [section(None, Some("a")), section(Some(1), Some("c"))];
        assert_ne!(digest(diverged, &mut BTreeMap::new()), first);
        digest([section(None, Some("a")), section(Some(2), Some("b"))], &mut known);
        assert!(known.keys().eq(&[2]));
    }
}
