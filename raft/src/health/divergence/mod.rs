//! Detects replicas whose state has diverged.
//!
//! The leader periodically picks an index slightly ahead of the applied one and asks all members
//! for their digests there. A member that differs from a majority of the voters is quarantined and
//! rebuilt. The digest chain over commands and responses would miss memory corruption, so each
//! member also hashes its whole state, outside the apply thread. Only members that run the same
//! version are compared.
//!
//! - `mod.rs`: a member's side of the comparison
//! - `auditor.rs`: the leader's side
//! - `verdict.rs`: the majority decision
//! - `repair.rs`: rebuilding a quarantined state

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
use crate::adapter::codec::DecodeError;
use crate::apply::state_machine::{Capture, Digests, StateMachine};
use crate::health::quarantine::Divergence;
use crate::machine::Machine;
use crate::snapshot::store::checksum_from_bytes;

pub(crate) use auditor::DivergenceChecker;
pub(crate) use repair::Repair;

/// Version of the digest messages that this build sends, and the highest that it reads.
pub(crate) const VERSION: u32 = 1;
/// The build's version. Other versions may serialize the same state differently.
const BUILD_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Timeout for the entry to compare at to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Progress and results of the state comparisons.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ComparisonStats {
    /// The last index for which this node reported its digests.
    pub index: Option<LogIndex>,
    /// Number of times that this node's state differed from the majority's.
    pub divergences: u64,
}

/// A member's side of the comparison: reports its digests and handles the verdict.
pub(crate) struct ReplicaDigests<M: Machine> {
    pub(crate) state: StateMachine<M>,
    last_reported: Mutex<Option<Digests>>,
    /// Time taken to compute the last digests.
    last_duration: Mutex<Duration>,
    divergences: AtomicU64,
}

impl<M: Machine> ReplicaDigests<M> {
    pub(crate) fn new(state: StateMachine<M>) -> Self {
        Self {
            state,
            last_reported: Mutex::default(),
            last_duration: Mutex::default(),
            divergences: AtomicU64::new(0),
        }
    }

    pub(crate) fn stats(&self) -> ComparisonStats {
        ComparisonStats {
            index: self
                .last_reported
                .lock()
                .as_ref()
                .map(|reported| LogIndex(reported.log_id.index)),
            divergences: self.divergences.load(Ordering::Relaxed),
        }
    }

    /// Returns the local digests at `index`, or `None` if the state is past it or does not reach it
    /// in time.
    pub(crate) async fn report(&self, index: LogIndex) -> Option<Digests> {
        let captured = match self.state.capture(index).await.ok()? {
            Capture::Ready(captured) => captured,
            Capture::Pending(receiver) => {
                tokio::time::timeout(APPLY_TIMEOUT, receiver).await.ok()?.ok()?
            }
            Capture::Unavailable => return None,
        };
        let began = Instant::now();
        let (digests, paused) = self.state.digests(captured).await.ok()??;
        *self.last_duration.lock() = began.elapsed().saturating_sub(paused);
        *self.last_reported.lock() = Some(digests.clone());
        Some(digests)
    }

    /// Quarantines the state because the majority's digests differ from `local`. Ignores a verdict
    /// about any but the last reported digests, such as those of a previous process.
    pub(crate) async fn handle_verdict(&self, local: &Digests, majority: &Digests) {
        let is_last_reported = self.last_reported.lock().as_ref() == Some(local);
        if !is_last_reported || local == majority || self.state.quarantine().is_active() {
            return;
        }
        // Fails only after a panic of the `apply` thread, which is fatal.
        drop(self.state.enter_quarantine(local.divergence_from(majority)).await);
        // A counted divergence without a quarantine would look like a finished repair.
        self.divergences.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn divergence(&self) -> Option<Divergence> {
        self.state.quarantine().divergence()
    }
}

pub(crate) fn digests_to_wire(digests: &Digests) -> wire::Digests {
    wire::Digests {
        at: Some(codec::log_id_to_wire(&digests.log_id)),
        chain: digests.chain.to_vec().into(),
        state: digests.state.to_vec().into(),
        program: BUILD_VERSION.to_owned(),
    }
}

pub(crate) fn digests_from_wire(from: Option<&wire::Digests>) -> Result<Digests, DecodeError> {
    let from = from.ok_or(DecodeError::Missing("digests"))?;
    let log_id = from.at.as_ref().ok_or(DecodeError::Missing("at"))?;
    let log_id = codec::log_id_from_wire(log_id);
    Ok(Digests {
        log_id,
        chain: checksum_from_bytes(&from.chain)?,
        state: checksum_from_bytes(&from.state)?,
    })
}
