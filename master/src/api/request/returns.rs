//! Remembers which gone agents have called this master, so that `doctor` can name their volumes.
//! Their certificates may be revoked, so a call changes nothing in the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use resources::types::id::CheckpointId;
use tokio::time::Instant;

/// A service manager restarts a refused agent far more often.
const RETENTION: Duration = Duration::from_secs(600);

/// The time of each last call. It has at most one entry for each gone agent.
#[derive(Debug, Default)]
pub(crate) struct Returns(Mutex<BTreeMap<CheckpointId, Instant>>);

impl Returns {
    pub(crate) fn record(&self, id: &CheckpointId, is_gone: bool) {
        let mut calls = self.0.lock();
        calls.remove(id);
        calls.extend(is_gone.then(|| (id.clone(), Instant::now())));
    }

    /// Returns the work directories of the gone agents that have called recently.
    pub(crate) fn recent(&self) -> BTreeSet<CheckpointId> {
        let mut calls = self.0.lock();
        calls.retain(|_, at| at.elapsed() < RETENTION);
        calls.keys().cloned().collect()
    }
}
