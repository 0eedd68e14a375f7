//! A snapshot of everything applied by now. Next: `archive.rs`.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use resources::types::id::LogIndex;

use crate::adapter::types::Raft;
use crate::apply::state_machine::StateMachine;
use crate::error::ProposeError;
use crate::machine::Machine;

/// Builds one and waits until it is durable.
pub(crate) async fn build<M: Machine>(
    raft: &Raft<M>,
    state: &StateMachine<M>,
    heartbeat: Duration,
) -> Result<LogIndex, ProposeError> {
    let wanted = *state.applied().borrow();
    let mut metrics = raft.metrics();
    let mut asked_at = None;
    loop {
        // There is no state worth an image until it is rebuilt.
        if state.quarantine().is_on() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let reached = metrics.borrow_and_update().snapshot;
        if reached >= wanted {
            return Ok(LogIndex(reached.map_or(0, |id| id.index)));
        }
        // A build that was under way when this was called may end short of what is wanted.
        if asked_at != Some(reached) {
            asked_at = Some(reached);
            raft.trigger().snapshot().await.map_err(|_| ProposeError::Stopped)?;
        }
        // A build that is put off, because a peer reads the last one, is not told.
        match tokio::time::timeout(heartbeat, metrics.changed()).await {
            Ok(changed) => changed.map_err(|_| ProposeError::Stopped)?,
            Err(_) => asked_at = None,
        }
    }
}
