//! Do all members hold the same state? Now and then the leader asks all of them for their digests
//! at one entry that lies a little ahead, so that each takes an image of its state exactly there.
//! Whoever differs from a majority of the voters is told so, and rebuilt. Digests over commands
//! and answers alone would not see a state that was damaged in memory, so the whole state is
//! digested, too, beside the thread that applies. Must not know what the state means.
//! Reading order: this file (one member), `divergence/auditor.rs` (the leader),
//! `divergence/verdict.rs` (who is right), `divergence/repair.rs` (the way back).

mod auditor;
mod repair;
mod verdict;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::holdfast::raft as wire;
use resources::types::id::LogIndex;
use tokio::time::Instant;

use crate::adapter::codec;
use crate::adapter::codec::Undecodable;
use crate::apply::state_machine::{Capture, Digests, StateMachine};
use crate::health::quarantine::Diverged;
use crate::machine::Machine;
use crate::snapshot::store::array;

pub(crate) use auditor::Auditor;
pub(crate) use repair::Repair;

/// Version of the questions and answers about digests, and the highest that this program reads.
pub(crate) const VERSION: u32 = 1;
/// Programs of other versions may write the same state otherwise.
const PROGRAM: &str = env!("CARGO_PKG_VERSION");
/// Longest wait for the entry at which digests are compared.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often states were compared, and how far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Compared {
    /// The last entry at which this node told its digest.
    pub index: Option<LogIndex>,
    /// How often this node's state was found to differ from that of a majority.
    pub divergences: u64,
}

/// One member's part: its digests, and what it is told about them.
pub(crate) struct Audited<M: Machine> {
    pub(crate) state: StateMachine<M>,
    told: Mutex<Option<Digests>>,
    /// How long it took to make those.
    took: Mutex<Duration>,
    divergences: AtomicU64,
}

impl<M: Machine> Audited<M> {
    pub(crate) fn new(state: StateMachine<M>) -> Self {
        Self {
            state,
            told: Mutex::default(),
            took: Mutex::default(),
            divergences: AtomicU64::new(0),
        }
    }

    pub(crate) fn compared(&self) -> Compared {
        Compared {
            index: self.told.lock().as_ref().map(|told| LogIndex(told.at.index)),
            divergences: self.divergences.load(Ordering::Relaxed),
        }
    }

    /// The digests of the own state at an entry; none if it is behind or further.
    pub(crate) async fn tell(&self, index: LogIndex) -> Option<Digests> {
        let taken = match self.state.capture(index) {
            Capture::Taken(taken) => taken,
            Capture::Later(later) => tokio::time::timeout(PATIENCE, later).await.ok()?.ok()?,
            Capture::Passed => return None,
        };
        let began = Instant::now();
        let digests = self.state.digests(taken).await.ok()??;
        *self.took.lock() = began.elapsed();
        *self.told.lock() = Some(digests.clone());
        Some(digests)
    }

    /// Takes note that a majority holds something else than what was told last. Whether it was
    /// news: what another incarnation of this node told does not matter any more.
    pub(crate) fn hear(&self, ours: &Digests, theirs: &Digests) -> bool {
        let is_ours = self.told.lock().as_ref() == Some(ours);
        if !is_ours || ours == theirs || self.state.quarantine().is_on() {
            return false;
        }
        self.divergences.fetch_add(1, Ordering::Relaxed);
        self.state.condemn(ours.against(theirs));
        true
    }

    pub(crate) fn found(&self) -> Option<Diverged> {
        self.state.quarantine().found()
    }
}

pub(crate) fn digests_to_wire(digests: &Digests) -> wire::Digests {
    wire::Digests {
        at: Some(codec::log_id_to_wire(&digests.at)),
        chain: digests.chain.to_vec().into(),
        state: digests.state.to_vec().into(),
        program: PROGRAM.to_owned(),
    }
}

pub(crate) fn digests_from_wire(from: Option<&wire::Digests>) -> Result<Digests, Undecodable> {
    let from = from.ok_or(Undecodable::Missing("digests"))?;
    let at = from.at.as_ref().ok_or(Undecodable::Missing("at"))?;
    let at = codec::log_id_from_wire(at);
    Ok(Digests { at, chain: array(&from.chain)?, state: array(&from.state)? })
}
