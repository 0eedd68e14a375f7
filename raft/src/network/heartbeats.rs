//! Sends heartbeats to one peer over a link whose round trip may exceed the heartbeat interval.
//!
//! openraft sends no heartbeat before the previous one has returned, so a slow response would look
//! like a silent leader to the peer. Here each heartbeat is a task that is awaited for only one
//! interval, and a late response is returned for the next heartbeat. openraft then overestimates
//! how recently it was acknowledged. That only affects whether it accepts proposals and rejects
//! votes: commits count entries, and reads have their own proof.

use std::io;
use std::time::Duration;

use openraft::raft::{AppendError, AppendResult};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::{RpcError, unreachable};
use crate::adapter::types::{LogId, Types};
use crate::machine::Machine;

pub(super) type HeartbeatResult<M> = Result<AppendResult<Types<M>>, RpcError<M>>;

/// The heartbeats in flight. Each has a timeout, which bounds their number.
pub(super) struct Heartbeats<M: Machine>(JoinSet<FinishedHeartbeat<M>>);

struct FinishedHeartbeat<M: Machine> {
    /// The entry that the heartbeat expected the peer to have.
    previous: Option<LogId>,
    is_late: bool,
    result: HeartbeatResult<M>,
}

impl<M: Machine> FinishedHeartbeat<M> {
    /// Returns whether this response can be reused for a later heartbeat after `previous`. Only a
    /// late one can, or on a fast link every response would stay one heartbeat behind.
    fn is_reusable_for(&self, previous: Option<LogId>) -> bool {
        self.is_late
            && match &self.result {
                Ok(Ok(_) | Err(AppendError::HigherVote(_))) => true,
                // openraft assumes that a conflict refers to its current heartbeat's entry.
                Ok(Err(AppendError::Conflict { .. })) => self.previous == previous,
                Err(_) => false,
            }
    }
}

impl<M: Machine> Heartbeats<M> {
    pub(super) fn new() -> Self {
        Self(JoinSet::new())
    }

    /// Starts `call`. Returns its response, or that of an earlier call that took `late` or longer.
    pub(super) async fn send(
        &mut self,
        previous: Option<LogId>,
        late: Duration,
        call: impl Future<Output = HeartbeatResult<M>> + Send + 'static,
    ) -> HeartbeatResult<M> {
        // Use only the newest finished call. A backlog would make a dead peer look alive for that
        // many heartbeats.
        let finished = std::iter::from_fn(|| self.0.try_join_next()).flatten();
        let reusable = finished.filter(|finished| finished.is_reusable_for(previous)).last();
        let began = Instant::now();
        let task = self.0.spawn(async move {
            let result = call.await;
            FinishedHeartbeat { previous, is_late: began.elapsed() >= late, result }
        });
        if let Some(finished) = reusable {
            return finished.result;
        }
        while let Some(joined) = self.0.join_next_with_id().await {
            let (id, finished) = joined.map_err(|error| unreachable::<M>(&error))?;
            if id == task.id() || finished.is_reusable_for(previous) {
                return finished.result;
            }
        }
        Err(unreachable::<M>(&io::Error::other("the heartbeat was cancelled")))
    }
}
