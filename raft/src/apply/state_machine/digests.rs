//! Captures the state at a given index, computes its digests, and quarantines and rebuilds a
//! diverged state.

use std::io;

use openraft::RaftLogReader;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;

use resources::types::id::LogIndex;

use super::{Cell, StateMachine, index_of};
use crate::adapter::types::LogId;
use crate::health::quarantine::{Diverged, Quarantine};
use crate::log::store::LogStore;
use crate::machine::{Chunk, Machine};
use crate::snapshot::store::{Checksum, Coverage, Image};

/// A snapshot of the state at one entry.
pub(crate) struct Taken<M: Machine> {
    covers: Coverage,
    frozen: M::Frozen,
}

/// The result of requesting a snapshot at an index.
pub(crate) enum Capture<M: Machine> {
    Taken(Taken<M>),
    /// The snapshot arrives once the entry is applied.
    Later(oneshot::Receiver<Taken<M>>),
    /// The state is past the entry, or quarantined.
    Passed,
}

/// A snapshot request that waits for its entry to be applied.
pub(super) struct Armed<M: Machine> {
    index: u64,
    taken: oneshot::Sender<Taken<M>>,
}

/// A replica's digests at one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Digests {
    pub(crate) at: LogId,
    /// The digest chain over all batches and responses.
    pub(crate) chain: Checksum,
    /// SHA-256 of the serialized state.
    pub(crate) state: Checksum,
}

impl Digests {
    /// Describes how these digests differ from `other`, taken at the same entry.
    pub(crate) fn against(&self, other: &Self) -> Diverged {
        let (ours, theirs) = match self.chain == other.chain {
            true => (self.state, other.state),
            false => (self.chain, other.chain),
        };
        Diverged { index: LogIndex(self.at.index), ours, theirs }
    }
}

impl<M: Machine> Cell<M> {
    fn take(&self) -> Taken<M> {
        Taken { covers: self.at.clone(), frozen: self.machine.freeze() }
    }

    /// Fulfils the pending request if its entry was just applied, and drops it if the entry was
    /// skipped.
    pub(super) fn take_armed(&mut self) {
        let at = index_of(self.at.last).0;
        if let Some(armed) = self.armed.take_if(|armed| armed.index <= at)
            && armed.index == at
        {
            // The requester may have dropped the receiver.
            drop(armed.taken.send(self.take()));
        }
    }
}

impl<M: Machine> StateMachine<M> {
    pub(crate) fn quarantine(&self) -> &Quarantine {
        &self.shared.quarantine
    }

    /// Requests a snapshot of the state right after entry `index`. Replaces any pending request.
    pub(crate) fn capture(&self, index: LogIndex) -> Capture<M> {
        let mut cell = self.shared.cell.lock();
        let at = index_of(cell.at.last);
        if cell.is_quarantined || at > index {
            return Capture::Passed;
        }
        if at == index && cell.at.last.is_some() {
            return Capture::Taken(cell.take());
        }
        let (taken, later) = oneshot::channel();
        cell.armed = Some(Armed { index: index.0, taken });
        Capture::Later(later)
    }

    /// Computes the digests of a captured state in a blocking thread.
    pub(crate) async fn digests(&self, taken: Taken<M>) -> io::Result<Option<Digests>> {
        let Taken { covers, frozen } = taken;
        let Some(at) = covers.last else { return Ok(None) };
        let state = self.blocking(move || whole::<M>(&frozen)).await?;
        Ok(Some(Digests { at, chain: covers.digest, state }))
    }

    /// Modifies the machine outside the log, for fault injection.
    pub(crate) fn damage(&self, fault: impl FnOnce(&mut M)) {
        fault(&mut self.shared.cell.lock().machine);
    }

    /// Quarantines the state: stops applying entries and closes the sink.
    pub(crate) fn condemn(&self, found: Diverged) {
        {
            let mut cell = self.shared.cell.lock();
            (cell.is_quarantined, cell.sink, cell.armed) = (true, None, None);
        }
        self.shared.quarantine.begin(found);
    }

    /// Replaces the state with the leader's snapshot and replays the later entries onto it. The
    /// snapshot must cover everything that was applied here when it was requested.
    pub(crate) async fn rebuild(&self, image: Image, log: &mut LogStore<M>) -> io::Result<()> {
        let snapshots = self.shared.snapshots.clone();
        let built = self.blocking(move || -> io::Result<Cell<M>> {
            let chunks: Vec<Chunk> = image.read_all()?;
            let machine = M::thaw(chunks.iter().cloned())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            let head = snapshots.replace(image.head.covers, chunks.into_iter())?;
            Ok(Cell::new(machine, head.covers))
        });
        let mut fresh = built.await??;
        loop {
            let upto = index_of(self.shared.cell.lock().at.last).0;
            let from = index_of(fresh.at.last).0 + 1;
            let entries = match from <= upto {
                true => log.try_get_log_entries(from..=upto).await?,
                false => Vec::new(),
            };
            if entries.len() as u64 != (upto + 1).saturating_sub(from) {
                return Err(io::Error::other("the log does not reach back to the snapshot"));
            }
            for entry in &entries {
                fresh.apply(entry).map_err(io::Error::other)?;
            }
            let mut cell = self.shared.cell.lock();
            // If more entries were applied meanwhile, the next iteration replays them.
            let at = index_of(cell.at.last).0;
            if at <= index_of(fresh.at.last).0 {
                let last = fresh.at.last;
                *cell = fresh;
                drop(cell);
                self.shared.applied.send_replace(last);
                self.shared.quarantine.end();
                return Ok(());
            }
        }
    }
}

fn whole<M: Machine>(frozen: &M::Frozen) -> Checksum {
    let mut hash = Sha256::new();
    for Chunk(bytes) in M::chunks(frozen) {
        hash.update((bytes.len() as u64).to_be_bytes());
        hash.update(&bytes);
    }
    hash.finalize().into()
}
