//! Schedules elections after the leader's death. Candidates campaign one at a time in order of id,
//! because two at once can split the vote.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::{CurrentLeader, Failover, ProbeTarget, Verdict};
use crate::adapter::types::Vote;
use crate::machine::Machine;

/// Delay between consecutive candidates. It exceeds the skew in detecting the death plus one
/// pre-vote round, after which an ongoing election is visible through its vote.
pub(super) const STAGGER: Duration = Duration::from_millis(25);
/// Minimum time allowed for an election before the next attempt. `backoff.rs` adds the syncs.
const ELECTION_TIME_MIN: Duration = Duration::from_millis(150);
/// Attempts per node, after which the normal election timeout takes over.
const ROUNDS: u32 = 6;

/// Returns the position of `own_id` among the candidates, or `None` if it is not a voter.
pub(super) fn rank(
    voters: &BTreeSet<u64>,
    leader: u64,
    dead: &BTreeSet<u64>,
    own_id: u64,
) -> Option<u32> {
    let mut order = voters.iter().filter(|id| **id != leader && !dead.contains(id));
    order.position(|id| *id == own_id).and_then(|rank| u32::try_from(rank).ok())
}

/// Returns the delay of an attempt, counted from the end of the previous round.
fn slot(round: u32, rank: u32) -> Duration {
    ELECTION_TIME_MIN * round + STAGGER * rank
}

impl<M: Machine> Failover<M> {
    /// Campaigns in this node's time slot, unless a new leader is known by then or the old one has
    /// reconnected.
    pub(super) async fn campaign(&self, current: &CurrentLeader) {
        let voters = self.voters().await;
        for round in 0..ROUNDS {
            let began = Instant::now();
            let dead = self.dead_lower_voters(&voters, current).await;
            // A learner cannot campaign.
            let Some(rank) = rank(&voters, current.leader.node, &dead, self.id) else { return };
            let start = began + slot(round, rank);
            if self.wait_for_slot_or_leader(start, current).await {
                return;
            }
            // Ask the core directly. Its metrics lag while it writes a vote, and campaigning just
            // after granting a vote would depose the new leader.
            let Ok(vote) = self.raft.with_raft_state(|it| *it.vote_ref()).await else { return };
            if is_newer_leader(&vote, current) || self.connections.is_connected(current.leader) {
                return;
            }
            // A candidate that must not lead only delays the others.
            if self.digests.divergence().is_some() {
                return;
            }
            let has_other_candidate = vote != current.vote;
            if has_other_candidate && round == 0 || !self.backoff.allows_campaign() {
                continue;
            }
            self.counts.fast_elections.fetch_add(1, Ordering::Relaxed);
            tracing::info!(round, rank, dead = current.leader.node, "starting an election");
            if self.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }

    /// Returns the voters with lower ids that refuse connections and so need not be waited for. The
    /// probes run concurrently, while this node waits for its slot anyway.
    async fn dead_lower_voters(
        &self,
        voters: &BTreeSet<u64>,
        current: &CurrentLeader,
    ) -> BTreeSet<u64> {
        let lower_ids = voters.iter().filter(|id| **id < self.id && **id != current.leader.node);
        let peers: Vec<_> =
            lower_ids.filter_map(|id| Some((*id, self.dialer.address_of(*id)?))).collect();
        let probes = peers.into_iter().map(|(node, address)| async move {
            let target = ProbeTarget { node, boot: None, address };
            let probe = self.prober.probe(&target);
            let verdict = tokio::time::timeout(STAGGER, probe).await;
            (verdict == Ok(Verdict::Dead)).then_some(node)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Waits for this node's slot. Returns `true` early if a new leader is known or the core stops.
    async fn wait_for_slot_or_leader(&self, start: Instant, current: &CurrentLeader) -> bool {
        let mut metrics = self.raft.server_metrics();
        loop {
            if is_newer_leader(&metrics.borrow_and_update().vote, current) {
                return true;
            }
            match tokio::time::timeout_at(start, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return true,
                Err(_) => return false,
            }
        }
    }
}

fn is_newer_leader(vote: &Vote, current: &CurrentLeader) -> bool {
    vote.is_committed() && *vote != current.vote
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranks(leader: u64, dead: &[u64]) -> Vec<Option<u32>> {
        let (voters, dead) = (BTreeSet::from([1, 2, 4, 5]), dead.iter().copied().collect());
        (1..=5).map(|own_id| rank(&voters, leader, &dead, own_id)).collect()
    }

    #[test]
    fn ranks_follow_the_ids_of_living_voters() {
        assert_eq!(ranks(1, &[]), [None, Some(0), None, Some(1), Some(2)]);
        assert_eq!(ranks(4, &[]), [Some(0), Some(1), None, None, Some(2)]);
        assert_eq!(ranks(4, &[1]), [None, Some(0), None, None, Some(1)]);
    }

    #[test]
    fn slots_leave_time_for_an_election() {
        let millis = Duration::from_millis;
        assert_eq!(slot(0, 0), Duration::ZERO);
        assert_eq!(slot(0, 2), millis(50));
        assert_eq!(slot(1, 0), millis(150));
        assert_eq!(slot(2, 1), millis(325));
    }
}
