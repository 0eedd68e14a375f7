//! Takes an unhealthy node out of leadership. A leader with a stalled disk still sends heartbeats,
//! so the cluster would wait for it forever. The watchdog transfers leadership and disables
//! elections while the disk is stalled or the state is quarantined, and also while the disk is full
//! if another voter has space.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::adapter::types::Raft;
use crate::health::disk_reserve::DiskReserve;
use crate::health::divergence::ReplicaDigests;
use crate::leadership::LeaderContact;
use crate::leadership::handover::{best_successor, has_successor_with_space, step_down};
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::membership::peers::Members;
use crate::network::Handshake;

/// The start of the current disk stall, if any. A stalled node rejects vote requests.
#[derive(Debug, Default)]
pub(crate) struct DiskStall(Mutex<Option<Instant>>);

impl DiskStall {
    pub(crate) fn since(&self) -> Option<Instant> {
        *self.0.lock()
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.since().is_some()
    }
}

pub(crate) struct Watchdog<M: Machine> {
    pub(crate) id: u64,
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) stall: Arc<DiskStall>,
    pub(crate) digests: Arc<ReplicaDigests<M>>,
    pub(crate) disk_reserve: Arc<DiskReserve>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) members: Arc<Members>,
    /// A write that takes longer counts as a stall. Equals the longest election timeout.
    pub(crate) timeout: Duration,
    /// Interval between checks.
    pub(crate) heartbeat: Duration,
}

/// A leadership transfer that the watchdog started.
#[derive(Debug, Clone, Copy)]
struct PendingTransfer {
    term: u64,
    to: u64,
    started_at: Instant,
}

impl<M: Machine> Watchdog<M> {
    /// Checks the node's health periodically. Never returns.
    pub(crate) async fn run(self) {
        let (mut transfer, mut was_eligible) = (None, true);
        loop {
            let due = Instant::now() + self.heartbeat;
            tokio::time::sleep_until(due).await;
            // The whole process was paused, so give the writer time to finish before blaming the
            // disk.
            if due.elapsed() > self.timeout / 2 {
                continue;
            }
            let since = self.log.writing_since().filter(|since| since.elapsed() > self.timeout);
            self.update_stall(since);
            let is_healthy = since.is_none() && self.digests.divergence().is_none();
            let is_eligible = is_healthy && !self.should_yield_for_space();
            if is_eligible != was_eligible {
                self.raft.runtime_config().elect(is_eligible);
                was_eligible = is_eligible;
            }
            if !is_eligible {
                transfer = self.resign(transfer).await;
            }
            // Stepping down writes a vote, which would block on a stalled disk.
            if since.is_none() {
                transfer = self.step_down_if_overdue(transfer).await;
            }
        }
    }

    /// Returns whether the local disk is full and another voter with free space can lead.
    fn should_yield_for_space(&self) -> bool {
        let is_full = |id: u64| self.handshake.is_full(id);
        self.disk_reserve.is_full()
            && has_successor_with_space(&self.raft, self.id, self.timeout, is_full)
    }

    fn update_stall(&self, since: Option<Instant>) {
        let previous = std::mem::replace(&mut *self.stall.0.lock(), since);
        if previous.is_some() == since.is_some() {
            return;
        }
        match since {
            Some(since) => {
                let stalled = since.elapsed();
                tracing::error!(?stalled, "the disk is not responding: this master will not lead");
            }
            None => tracing::info!("the disk is responding again"),
        }
    }

    /// Returns the current term if this node is the leader.
    fn leader_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then(|| metrics.vote.leader_id().term())
    }

    /// Starts a leadership transfer, once per term. A sole voter keeps leading.
    async fn resign(&self, previous: Option<PendingTransfer>) -> Option<PendingTransfer> {
        let Some(term) = self.leader_term() else { return previous };
        if previous.is_some_and(|previous| previous.term == term) {
            return previous;
        }
        let is_full = |id: u64| self.handshake.is_full(id);
        let to = best_successor(&self.raft, self.id, self.timeout, is_full, &self.members);
        let Some(to) = to else { return previous };
        // Stop reporting leadership first, since the transfer may block.
        self.leader_contact.resign(term);
        self.leader_contact.record_handover();
        if let Err(error) = self.raft.trigger().transfer_leader(to).await {
            tracing::debug!(%error, "the consensus core has stopped");
        }
        Some(PendingTransfer { term, to, started_at: Instant::now() })
    }

    /// Steps down if the successor has not taken over within the timeout.
    async fn step_down_if_overdue(
        &self,
        transfer: Option<PendingTransfer>,
    ) -> Option<PendingTransfer> {
        let PendingTransfer { term, to, started_at } = transfer?;
        if self.leader_term() != Some(term) {
            return None;
        }
        if started_at.elapsed() < self.timeout {
            return transfer;
        }
        step_down(&self.raft, term, to).await;
        None
    }
}
