//! Leadership transfer: chooses the successor, and steps down if it does not take over.

use std::cmp::Reverse;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::vote::RaftLeaderId;
use openraft::{Instant as _, RaftState};
use tokio::sync::oneshot;

use crate::adapter::types::{LogId, Raft, Types, Vote, is_quorum};
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::network::Handshake;

/// Picks the best other voter: responsive first, then with free disk space, then not degraded, then
/// not unfit, then with the longest known log. Returns `None` unless this node leads.
pub(crate) fn best_successor<M: Machine>(
    raft: &Raft<M>,
    handshake: &Handshake,
    members: &Members,
    timeout: Duration,
    is_allowed: impl Fn(u64) -> bool,
) -> Option<u64> {
    let unfit = members.unfit.lock().clone();
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.as_ref()?;
    let last_acks = metrics.heartbeat.as_ref()?;
    let is_responsive =
        |id: &u64| last_acks.get(id).copied().flatten().is_some_and(|at| at.elapsed() < timeout);
    let others = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id);
    others.filter(|id| is_allowed(*id)).max_by_key(|id| {
        let faults = [handshake.is_full(*id), handshake.is_degraded(*id), unfit.contains(id)];
        (is_responsive(id), Reverse(faults), matched.get(id).copied().flatten())
    })
}

/// Returns whether this node leads, and another voter with free disk space can take over.
///
/// The voters with space must be a majority. Otherwise no leader could add data, and if the few
/// with space had other faults, each full leader would hand over to one that cannot keep the lead.
/// A silent voter counts as having space, because a successor may be able to reach it.
///
/// A full follower skips only the early elections, so that the others try first. It must still
/// campaign, because they may be full too, or lack some of its entries.
///
/// A transfer gives the successor `timeout` to store the rest of the log. If syncs are too slow for
/// that, it must have the whole log already. Otherwise each full leader would step down in vain.
pub(crate) fn has_successor_with_space<M: Machine>(
    raft: &Raft<M>,
    handshake: &Handshake,
    timeout: Duration,
    sync_time: Duration,
) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let Some(last_acks) = &metrics.heartbeat else { return false };
    let matched = |id| Some(metrics.replication.as_ref()?.get(&id)?.as_ref()?.index);
    let answers =
        |id| last_acks.get(&id).copied().flatten().is_some_and(|at| at.elapsed() < timeout);
    let is_full = |id| id == metrics.id || (answers(id) && handshake.is_full(id));
    let can_take_over = |id| {
        answers(id)
            && !is_full(id)
            && !handshake.is_degraded(id)
            && (sync_time * 3 < timeout || matched(id) == metrics.last_log_index)
    };
    is_quorum(metrics.membership_config.membership().get_joint_config(), |id| !is_full(id))
        && metrics.membership_config.voter_ids().any(can_take_over)
}

/// Steps down after a transfer that `to` did not complete.
///
/// Once a transfer has started, openraft sends no heartbeats and accepts no proposals in that term.
/// It leaves the term only by an election, which needs a quorum and a node that may campaign. So
/// this node votes for the successor in the next term, as if asked to, which makes it an ordinary
/// follower. An unrequested vote is safe in Raft.
pub(crate) async fn step_down<M: Machine>(raft: &Raft<M>, term: u64, to: u64) {
    let (sender, receiver) = oneshot::channel();
    let read = move |state: &RaftState<Types<M>>| {
        let last: Option<LogId> = state.log_ids.last().copied();
        // The receiver is gone only if the caller was cancelled.
        let _ = sender.send((*state.vote_ref(), last));
    };
    if raft.external_request(read).await.is_err() {
        return;
    }
    let Ok((vote, last_log_id)) = receiver.await else { return };
    if vote.leader_id().term() != term {
        return;
    }
    tracing::info!(term, to, "the leadership transfer did not complete; stepping down");
    let request = VoteRequest {
        vote: Vote::new(term + 1, to),
        last_log_id,
        leadership_transfer_from: Some(vote),
    };
    if let Err(error) = raft.vote(request).await {
        tracing::debug!(%error, "the consensus core has stopped");
    }
}
