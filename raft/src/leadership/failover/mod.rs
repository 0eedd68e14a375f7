//! Fast failover, which does not wait for the leader lease to expire.
//!
//! When the leader's process dies, its connections close. Each follower notices that, confirms the
//! death with its own probe, releases its own lease on that leader, and campaigns in order of id.
//! Releasing the lease is the only change to consensus: votes, terms, the log and the commit rule
//! are untouched, so a false verdict costs at most an election. It does rule out lease reads, so
//! `apply/reads.rs` always uses ReadIndex.
//!
//! - `connections.rs`: tracks the connections of each peer process
//! - `probe.rs`: checks whether a process is dead
//! - `election.rs`: schedules the candidates
//! - `silence.rs`: replaces a leader whose connections stay open

mod connections;
mod election;
mod probe;
mod silence;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::RaftState;
use openraft::raft::TransferLeaderRequest;
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;

use crate::adapter::types::{Raft, Types, Vote};
use crate::health::disk_reserve::DiskReserve;
use crate::health::divergence::ReplicaDigests;
use crate::leadership::LeaderContact;
use crate::leadership::backoff::Backoff;
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::network::Dialer;
use crate::status::FailoverCounts;

pub(crate) use connections::{Incarnation, PeerConnection, PeerConnections};
pub(crate) use probe::{ProbeTarget, Prober, Verdict};

/// How long a voter waits for a disconnect that a candidate has already seen. The resets from a
/// dying process reach its peers within this time of each other.
const RESET_SKEW: Duration = Duration::from_millis(10);

/// Monitors the leader that this node follows.
pub(crate) struct Failover<M: Machine> {
    pub(crate) id: u64,
    /// How long this node rejects votes after a message from its leader.
    pub(crate) lease: Duration,
    /// The silence after which a leader is presumed dead: the longest election timeout.
    pub(crate) timeout: Duration,
    /// The shortest election timeout.
    pub(crate) timeout_min: Duration,
    pub(crate) heartbeat: Duration,
    pub(crate) early_role: Mutex<silence::EarlyRole>,
    pub(crate) dialer: Dialer<M>,
    pub(crate) disk_reserve: Arc<DiskReserve>,
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) connections: Arc<PeerConnections>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) prober: Prober,
    pub(crate) counts: Arc<FailoverCounters>,
    pub(crate) backoff: Backoff<M>,
    pub(crate) digests: Arc<ReplicaDigests<M>>,
}

/// The leader that this node follows, according to the consensus core.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CurrentLeader {
    vote: Vote,
    /// The leader's incarnation, from its last message.
    leader: Incarnation,
    address: String,
}

impl CurrentLeader {
    fn probe_target(&self) -> ProbeTarget {
        ProbeTarget {
            node: self.leader.node,
            boot: Some(self.leader.boot),
            address: self.address.clone(),
        }
    }
}

impl<M: Machine> Failover<M> {
    /// Checks the leader whenever some process loses its last connection. A disconnect during a
    /// check triggers another check. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.connections.lost().await;
            self.check_leader().await;
        }
    }

    async fn check_leader(&self) {
        let Some(current) = self.current_leader().await else { return };
        if self.connections.is_connected(current.leader) {
            return;
        }
        if self.is_dead(&current).await {
            self.release_lease(&current).await;
            self.campaign(&current).await;
        }
    }

    /// Runs before a vote or pre-vote request for `term` is decided. A node that still holds a
    /// lease on a dead leader would reject it, so if the leader's connections are gone, this probes
    /// the leader first. The candidate's request alone is never taken as evidence.
    pub(crate) async fn before_vote(&self, term: u64) {
        // A probe of an unresponsive address takes longer than a candidate waits. Skip it once the
        // lease has expired anyway, or no election could succeed.
        if self.leader_contact.last().is_none_or(|last_contact| last_contact.elapsed() > self.lease)
        {
            return;
        }
        let Some(current) = self.current_leader().await else { return };
        let (is_stale_term, is_already_dead) = (
            term <= current.vote.leader_id().term(),
            self.leader_contact.is_marked_dead(&current.vote),
        );
        if is_stale_term || is_already_dead {
            return;
        }
        self.connections.wait_for_disconnect(current.leader, RESET_SKEW).await;
        if !self.connections.is_connected(current.leader) && self.is_dead(&current).await {
            self.release_lease(&current).await;
        }
    }

    /// Returns the leader that this node follows, if it has received a message from it.
    async fn current_leader(&self) -> Option<CurrentLeader> {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
        let node = *vote.leader_id().node_id();
        let address = self.dialer.address_of(node)?;
        if !vote.is_committed() || node == self.id {
            return None;
        }
        let boot = self.leader_contact.boot_of(&vote)?;
        Some(CurrentLeader { vote, leader: Incarnation { node, boot }, address })
    }

    /// Probes the leader. A process that reconnected during the probe does not count as dead.
    async fn is_dead(&self, current: &CurrentLeader) -> bool {
        let verdict = self.prober.probe(&current.probe_target()).await;
        self.counts.record(verdict);
        let (peer, term) = (current.leader.node, current.vote.leader_id().term());
        tracing::info!(peer, term, "the leader's connections ended; a probe found it {verdict}");
        verdict == Verdict::Dead && !self.connections.is_connected(current.leader)
    }

    /// Releases the local lease on exactly this leader and term. openraft does just that when it
    /// handles a transfer to another node, and ignores the request if the vote is not current. The
    /// lease stays released until the term changes, even if the leader is alive. This node then
    /// grants votes sooner, but by the same rules.
    async fn release_lease(&self, current: &CurrentLeader) {
        let to = current.leader.node;
        debug_assert_ne!(to, self.id, "a transfer to this node would start an election");
        let release = TransferLeaderRequest::new(current.vote, to, None);
        let is_released = self.raft.handle_transfer_leader(release).await.is_ok();
        // Mark the leader dead only after the release is queued, because `before_vote` relies on
        // it.
        if is_released && self.leader_contact.mark_dead(&current.vote) {
            self.counts.leases_released.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the voters of the last committed membership.
    async fn voters(&self) -> BTreeSet<u64> {
        let read =
            |state: &RaftState<Types<M>>| state.membership_state.committed().voter_ids().collect();
        self.raft.with_raft_state(read).await.unwrap_or_default()
    }
}

/// Failover counters since startup.
#[derive(Debug, Default)]
pub(crate) struct FailoverCounters {
    dead: AtomicU64,
    alive: AtomicU64,
    unknown: AtomicU64,
    leases_released: AtomicU64,
    fast_elections: AtomicU64,
}

impl FailoverCounters {
    fn record(&self, verdict: Verdict) {
        let counter = match verdict {
            Verdict::Dead => &self.dead,
            Verdict::Alive => &self.alive,
            Verdict::Unknown => &self.unknown,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> FailoverCounts {
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        FailoverCounts {
            found_dead: value(&self.dead),
            found_alive: value(&self.alive),
            found_unknown: value(&self.unknown),
            leases_released: value(&self.leases_released),
            fast_elections: value(&self.fast_elections),
        }
    }
}
