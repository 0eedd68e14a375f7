//! The leader's side of divergence detection: picks an index, collects all members' digests and
//! notifies those that differ.
//!
//! A master hashes each full block of settled operations only once after it has loaded its state,
//! so a comparison does not find later damage to their copy in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use proto::holdfast::raft as wire;
use proto::holdfast::raft::digest_response::Result as Answer;
use resources::types::id::LogIndex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::verdict::{Verdict, compare_digests};
use super::{BUILD_VERSION, ReplicaDigests, VERSION, digests_from_wire, digests_to_wire};
use crate::adapter::codec;
use crate::adapter::types::{Raft, Vote};
use crate::apply::state_machine::Digests;
use crate::leadership::Leadership;
use crate::machine::Machine;
use crate::network::Dialer;

/// Timeout for a member's digests. Covers waiting for the entry and hashing a large state.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between comparisons is this multiple of the hashing time, which limits the CPU share.
const PAUSE_FACTOR: u32 = 50;
/// Caps the pause at this many intervals, since one hash may have been slow by chance.
const INTERVALS_MAX: u32 = 30;
/// How far ahead the chosen index lies, in heartbeat intervals at the current apply rate.
const HEARTBEATS_AHEAD: u64 = 5;
/// Heartbeat intervals to wait for the chosen index to be applied.
const HEARTBEATS_TO_WAIT: u32 = 20;

pub(crate) struct DivergenceChecker<M: Machine> {
    pub(crate) id: u64,
    pub(crate) raft: Raft<M>,
    pub(crate) digests: Arc<ReplicaDigests<M>>,
    pub(crate) dialer: Dialer<M>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// Minimum interval between comparisons.
    pub(crate) interval: Duration,
    /// The period over which the apply rate is sampled.
    pub(crate) heartbeat: Duration,
}

/// The members to ask, and the leader's vote that authorizes the request.
struct DigestPeers {
    vote: Vote,
    voters: BTreeSet<u64>,
    others: BTreeSet<u64>,
}

impl<M: Machine> DivergenceChecker<M> {
    /// Runs comparisons while this node leads. Never returns.
    pub(crate) async fn run(self) {
        let (mut paused_since, mut is_disputed) = (Instant::now(), false);
        loop {
            tokio::time::sleep(self.interval).await;
            let Some(peers) = self.peers() else {
                // Restart the pause, so that a new leader is not burdened at once.
                paused_since = Instant::now();
                continue;
            };
            if paused_since.elapsed() < self.pause() {
                continue;
            }
            let index = self.choose_index().await;
            // Abandoning a round is safe: the next request replaces this one on every member.
            let reported = tokio::select! {
                reported = self.collect_digests(&peers, index) => reported,
                () = self.index_not_reached(index) => continue,
            };
            paused_since = Instant::now();
            let verdict = compare_digests(&peers.voters, &reported);
            if verdict == Verdict::Disputed && !is_disputed {
                tracing::error!(
                    index = index.0,
                    members = ?reported.keys().collect::<Vec<_>>(),
                    "masters hold different states, and no majority agrees on one"
                );
            }
            is_disputed = verdict == Verdict::Disputed;
            if let Verdict::Diverged { members, majority } = verdict {
                self.quarantine_members(&peers, &members, &reported, &majority).await;
            }
        }
    }

    /// Returns the pause between comparisons, based on the last local hashing time.
    fn pause(&self) -> Duration {
        (*self.digests.last_duration.lock() * PAUSE_FACTOR).min(self.interval * INTERVALS_MAX)
    }

    /// Returns the other members, or `None` if there are none or this node does not lead.
    fn peers(&self) -> Option<DigestPeers> {
        if !matches!(*self.leadership.borrow(), Leadership::Leading { .. }) {
            return None;
        }
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let others: BTreeSet<u64> =
            membership.nodes().map(|(id, _)| *id).filter(|id| *id != self.id).collect();
        let voters = membership.voter_ids().collect();
        (!others.is_empty()).then_some(DigestPeers { vote: metrics.vote, voters, others })
    }

    /// Picks an index far enough ahead that members get the request before they apply it.
    async fn choose_index(&self) -> LogIndex {
        let applied = || self.digests.state.summary().index.0;
        let before = applied();
        tokio::time::sleep(self.heartbeat).await;
        let now = applied();
        LogIndex(now + (now - before.min(now)) * HEARTBEATS_AHEAD)
    }

    /// Completes only if the chosen index is not applied in time.
    async fn index_not_reached(&self, index: LogIndex) {
        tokio::time::sleep(self.heartbeat * HEARTBEATS_TO_WAIT).await;
        if self.digests.state.summary().index >= index {
            std::future::pending().await
        }
    }

    async fn collect_digests(
        &self,
        peers: &DigestPeers,
        index: LogIndex,
    ) -> BTreeMap<u64, Digests> {
        let request = wire::DigestRequest {
            version: VERSION,
            vote: Some(codec::vote_to_wire(&peers.vote)),
            index: index.0,
        };
        let requests = peers.others.iter().map(|id| async {
            let call = self.dialer.request_digests(*id, request);
            let response = tokio::time::timeout(DIGEST_TIMEOUT, call).await.ok()?.ok()?;
            match response.result? {
                Answer::Digests(digests) if digests.program == BUILD_VERSION => {
                    Some((*id, digests_from_wire(Some(&digests)).ok()?))
                }
                // No digests, or digests from another version.
                Answer::Digests(_) | Answer::Nothing(_) => None,
            }
        });
        let local = self.digests.report(index);
        let (local, reported) = futures::join!(local, join_all(requests));
        let local = local.map(|local| (self.id, local));
        reported.into_iter().flatten().chain(local).collect()
    }

    async fn quarantine_members(
        &self,
        peers: &DigestPeers,
        members: &[u64],
        reported: &BTreeMap<u64, Digests>,
        majority: &Digests,
    ) {
        for (id, digests) in members.iter().filter_map(|id| Some((*id, reported.get(id)?))) {
            if id == self.id {
                // The watchdog then gives up this node's leadership.
                self.digests.handle_verdict(digests, majority).await;
                continue;
            }
            let request = wire::QuarantineRequest {
                version: VERSION,
                vote: Some(codec::vote_to_wire(&peers.vote)),
                yours: Some(digests_to_wire(digests)),
                right: Some(digests_to_wire(majority)),
            };
            tracing::warn!(
                peer = id,
                index = majority.log_id.index,
                "the state of a master differs"
            );
            if let Err(error) = self.dialer.send_quarantine(id, request).await {
                // The next comparison detects it again.
                tracing::debug!(peer = id, %error, "cannot notify a diverged master");
            }
        }
    }
}
