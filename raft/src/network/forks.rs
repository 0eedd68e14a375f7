//! Detects a leader that lacks entries which this node has committed. Raft excludes that, unless a
//! majority has gone back to copies of its disks that are older than this node's.
//!
//! openraft assumes that every entry up to the commit index matches its own. The node would thus
//! acknowledge the leader's entries without storing them, and serve the state of another history.

use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId;
use resources::types::id::MasterId;

use crate::adapter::types::{LogId, Raft, Types};
use crate::error::FatalError;
use crate::machine::Machine;

/// Fails if the request is from a log that does not contain this node's last committed entry.
pub(super) fn check<M: Machine>(
    raft: &Raft<M>,
    request: &AppendEntriesRequest<Types<M>>,
) -> Result<(), FatalError> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let leader = request.vote.leader_id();
    // A deposed leader may have any entries, and openraft rejects its request.
    let committed = metrics.local_committed.filter(|_| leader.term() >= metrics.current_term);
    let mut ids = request.prev_log_id.iter().chain(request.entries.iter().map(|it| &it.log_id));
    match committed {
        Some(own) if !ids.all(|id| may_share_a_log(id, &own)) => {
            Err(FatalError::Forked { leader: MasterId(*leader.node_id()), index: own.index })
        }
        _ => Ok(()),
    }
}

/// Ids are ordered by term first, and in one log the terms never decrease.
fn may_share_a_log(one: &LogId, other: &LogId) -> bool {
    one.cmp(other) == one.index.cmp(&other.index)
}
