//! Builds a snapshot on demand.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use resources::types::id::LogIndex;

use crate::adapter::types::Raft;
use crate::apply::state_machine::StateMachine;
use crate::error::ProposeError;
use crate::machine::Machine;

/// Triggers a snapshot of everything applied so far and waits until it is durable.
pub(crate) async fn build<M: Machine>(
    raft: &Raft<M>,
    state: &StateMachine<M>,
    heartbeat: Duration,
) -> Result<LogIndex, ProposeError> {
    let wanted = *state.applied().borrow();
    let mut metrics = raft.metrics();
    let mut requested_at = None;
    loop {
        // A quarantined state must not be snapshotted.
        if state.quarantine().is_active() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let reached = metrics.borrow_and_update().snapshot;
        if reached >= wanted {
            return Ok(LogIndex(reached.map_or(0, |id| id.index)));
        }
        // A build that was already running may end before the wanted index, so trigger again.
        if requested_at != Some(reached) {
            requested_at = Some(reached);
            raft.trigger().snapshot().await.map_err(|_| ProposeError::Stopped)?;
        }
        // There is no notification if a build is declined during a transfer, so retry after a
        // timeout.
        match tokio::time::timeout(heartbeat, metrics.changed()).await {
            Ok(changed) => changed.map_err(|_| ProposeError::Stopped)?,
            Err(_) => requested_at = None,
        }
    }
}
