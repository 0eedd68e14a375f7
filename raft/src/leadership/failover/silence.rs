//! Replaces a leader that has gone silent, as after a power loss or a partition.
//!
//! openraft's lease is fixed and sized for slow links. Where messages have been punctual, a
//! follower does not wait for it, but sends an *early pre-vote* after the shortest election timeout
//! plus an allowance for the measured delays. A voter grants it only if it has lost the leader too,
//! by its own measurements. With a quorum of grants, the candidate starts an election that
//! overrides the leases. A failed early pre-vote changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::RaftState;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::vote::RaftLeaderId as _;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::Failover;
use super::election::{STAGGER, rank};
use crate::adapter::runtime;
use crate::adapter::types::{LogId, Types, Vote, is_quorum};
use crate::leadership::Contact;
use crate::machine::Machine;

/// Heartbeat intervals for which a leader must have been followed before an early pre-vote. A new
/// leader is busiest at first, and no gaps may have been measured yet.
const HEARTBEATS_MIN: u32 = 5;

/// The part of the consensus core's state that decides a vote.
struct VoterState {
    vote: Vote,
    last_log: Option<LogId>,
    /// One set of voters, or two during a membership change.
    configs: Vec<BTreeSet<u64>>,
}

/// This node's part in the early election of one silence. Two candidates that grant each other's
/// pre-vote would split the vote, so a node campaigns or yields to a lower id, but never both.
#[derive(Debug, Default)]
pub(crate) struct EarlyRole(Option<(Instant, Role)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Candidate,
    Voter,
}

impl EarlyRole {
    /// Takes a role for the silence that began at `since`. Fails if it has the other one.
    fn take(&mut self, since: Instant, role: Role) -> bool {
        self.0.take_if(|(at, _)| *at != since);
        self.0.get_or_insert((since, role)).1 == role
    }
}

impl<M: Machine> Failover<M> {
    /// Handles each silence of a leader once. Never returns.
    pub(crate) async fn watch_silence(self: Arc<Self>) {
        let mut handled = None;
        loop {
            let Some(contact) = self.leader_contact.latest().filter(|it| Some(it.at) != handled)
            else {
                sleep(self.heartbeat).await;
                continue;
            };
            handled = Some(contact.at);
            sleep_until(contact.at + self.timeout_min).await;
            if self.is_silent_since(&contact) {
                // Once the leases have expired, an ordinary election follows.
                drop(timeout_at(contact.at + self.lease, self.campaign_early(&contact)).await);
                self.campaign_after_timeout(&contact).await;
            }
        }
    }

    fn is_silent_since(&self, contact: &Contact) -> bool {
        self.leader_contact.last() == Some(contact.at)
    }

    fn is_eligible(&self) -> bool {
        self.backoff.allows_campaign() && self.digests.divergence().is_none()
    }

    /// Returns the time from which the silence after `contact` suggests a failure.
    fn suspicion_time(&self, contact: &Contact, round_trip: Duration) -> Instant {
        let latency = round_trip + self.log.commit_p99().unwrap_or_default();
        contact.at + self.timeout_min + contact.gaps.allowance(self.heartbeat, latency)
    }

    /// Returns the core's state, if it still follows the leader of `contact`.
    async fn voter_state(&self, contact: &Contact) -> Option<VoterState> {
        let read = |state: &RaftState<Types<M>>| VoterState {
            vote: *state.vote_ref(),
            last_log: state.log_ids.last().copied(),
            configs: state.membership_state.effective().get_joint_config().clone(),
        };
        let state = self.raft.with_raft_state(read).await.ok()?;
        (state.vote.is_committed() && contact.matches(&state.vote)).then_some(state)
    }

    /// Repeats the early pre-vote until it succeeds or has become pointless.
    async fn campaign_early(&self, contact: &Contact) -> Option<()> {
        // Voters skip this check, so that one that has just rejoined does not delay the election.
        if contact.at < contact.first_at + self.heartbeat * HEARTBEATS_MIN {
            return None;
        }
        let state = self.voter_state(contact).await?;
        let voters: BTreeSet<u64> = state.configs.iter().flatten().copied().collect();
        let rank = rank(&voters, contact.leader, &BTreeSet::new(), self.id)?;
        // Short heartbeats are only usable on a network with short round trips.
        let stagger = STAGGER.min(self.heartbeat / 4);
        // If this process was paused, the leader's messages are read during the first stagger.
        let start = self.suspicion_time(contact, Duration::ZERO).max(Instant::now() + stagger);
        sleep_until(start + stagger * rank).await;
        let may_campaign = || {
            self.is_silent_since(contact)
                && self.is_eligible()
                && !self.disk_reserve.is_full()
                && self.early_role.lock().0 != Some((contact.at, Role::Voter))
        };
        while may_campaign() {
            let (state, began) = (self.voter_state(contact).await?, Instant::now());
            let is_granted = self.early_pre_vote(&state, &voters, contact.leader).await;
            // The pre-vote has measured a round trip. On a slow link, this is not yet the time.
            let is_due = Instant::now() >= self.suspicion_time(contact, began.elapsed());
            if is_granted
                && is_due
                && may_campaign()
                && self.early_role.lock().take(contact.at, Role::Candidate)
            {
                let (leader, silence) = (contact.leader, contact.at.elapsed());
                tracing::info!(leader, ?silence, "a quorum lost the leader; starting an election");
                // Voters name this node before it serves, so reads must wait instead of failing.
                self.leader_contact.record_handover();
                // The core ignores this if its vote has changed meanwhile.
                let takeover = TransferLeaderRequest::new(state.vote, self.id, None);
                return self.raft.handle_transfer_leader(takeover).await.ok()?.ok();
            }
            sleep(stagger).await;
        }
        None
    }

    /// Returns whether a quorum grants an early pre-vote within a heartbeat interval.
    async fn early_pre_vote(
        &self,
        state: &VoterState,
        voters: &BTreeSet<u64>,
        leader: u64,
    ) -> bool {
        let request = &VoteRequest {
            vote: Vote::new(state.vote.leader_id().term() + 1, self.id),
            last_log_id: state.last_log,
            leadership_transfer_from: Some(state.vote),
        };
        let peers = voters.iter().copied().filter(|id| ![self.id, leader].contains(id));
        let mut calls: FuturesUnordered<_> = peers
            .map(|id| async move { self.dialer.grants_pre_vote(id, request).await.then_some(id) })
            .collect();
        let (mut granted, deadline) = (BTreeSet::from([self.id]), Instant::now() + self.heartbeat);
        while let Ok(Some(voter)) = timeout_at(deadline, calls.next()).await {
            granted.extend(voter);
            if is_quorum(&state.configs, |id| granted.contains(&id)) {
                return true;
            }
        }
        false
    }

    /// Grants an early pre-vote if this node has lost the same leader and the candidate's log is up
    /// to date. With `None`, the request is decided like any other pre-vote.
    pub(crate) async fn grant_early(
        &self,
        request: &VoteRequest<Types<M>>,
    ) -> Option<VoteResponse<Types<M>>> {
        let leader = request.leadership_transfer_from?;
        let contact = self.leader_contact.latest().filter(|it| it.matches(&leader))?;
        let state = self.voter_state(&contact).await?;
        let candidate = request.vote.leader_id();
        let is_granted = request.last_log_id >= state.last_log
            && self.is_silent_since(&contact)
            && Instant::now() >= self.suspicion_time(&contact, Duration::ZERO)
            && (*candidate.node_id() > self.id
                || self.early_role.lock().take(contact.at, Role::Voter));
        is_granted.then(|| VoteResponse::new(state.vote, state.last_log, true))
    }

    /// Campaigns once after the longest election timeout plus a random jitter of up to a third of
    /// it. openraft's own timer fires later and handles the retries.
    async fn campaign_after_timeout(&self, contact: &Contact) {
        if !self.is_silent_since(contact) {
            return;
        }
        // With a full disk, this node goes after the others. It cannot leave the election to
        // openraft's timer, which may outlast the silence of a leader without a quorum.
        let delay = if self.disk_reserve.is_full() { self.timeout / 3 } else { Duration::ZERO };
        sleep_until(contact.at + self.timeout + delay).await;
        let jitter = u32::from(runtime::random().to_le_bytes()[0]);
        sleep(self.timeout / 3 * jitter / 256).await;
        if self.is_eligible()
            && self.is_silent_since(contact)
            && self.current_leader().await.is_some()
        {
            // Fails only when the core has stopped.
            drop(self.raft.trigger().elect(true).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_role_holds_until_the_next_silence() {
        let (mut role, start) = (EarlyRole::default(), Instant::now());
        assert!(role.take(start, Role::Candidate) && !role.take(start, Role::Voter));
        let next = start + STAGGER;
        assert!(role.take(next, Role::Voter) && role.take(next, Role::Voter));
        assert!(!role.take(next, Role::Candidate));
    }
}
