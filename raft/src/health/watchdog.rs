//! Takes an unhealthy node out of leadership. A leader whose disk or `apply` is stalled still sends
//! heartbeats, so the cluster would wait for it forever. The watchdog transfers leadership and
//! disables elections during a stall or a quarantine, and also while the disk is full if another
//! voter has space.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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

/// The parts of this node that make no progress. A stalled node rejects vote requests.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    disk_since: Mutex<Option<Instant>>,
    is_apply_hung: AtomicBool,
}

impl Stall {
    pub(crate) fn disk_since(&self) -> Option<Instant> {
        *self.disk_since.lock()
    }

    /// Describes the stall, if any. One of the disk counts once it has lasted for `disk_grace`.
    pub(crate) fn reason(&self, disk_grace: Duration) -> Option<&'static str> {
        if self.disk_since().is_some_and(|since| since.elapsed() >= disk_grace) {
            return Some("the disk of this master is not responding");
        }
        let is_hung = self.is_apply_hung.load(Ordering::Relaxed);
        is_hung.then_some("this master has stopped applying its log")
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.reason(Duration::ZERO).is_some()
    }
}

/// Measures the time that `apply` has spent on one step. It adds up the intervals of the checks
/// instead of reading a clock, so a pause of the whole process does not count.
#[derive(Default)]
struct StepTimer {
    step: Option<u64>,
    elapsed: Duration,
}

impl StepTimer {
    fn observe(&mut self, step: Option<u64>, interval: Duration) -> Duration {
        let is_same = step.is_some() && step == self.step;
        *self =
            Self { step, elapsed: if is_same { self.elapsed + interval } else { Duration::ZERO } };
        self.elapsed
    }
}

pub(crate) struct Watchdog<M: Machine> {
    pub(crate) id: u64,
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) stall: Arc<Stall>,
    pub(crate) digests: Arc<ReplicaDigests<M>>,
    pub(crate) disk_reserve: Arc<DiskReserve>,
    pub(crate) handshake: Arc<Handshake>,
    pub(crate) members: Arc<Members>,
    /// A write that takes longer counts as a stall. At least the longest election timeout.
    pub(crate) timeout: Duration,
    /// A step of `apply` that takes longer counts as a stall.
    pub(crate) apply_timeout: Duration,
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
        let mut timer = StepTimer::default();
        loop {
            let due = Instant::now() + self.heartbeat;
            tokio::time::sleep_until(due).await;
            // The whole process was paused, so give the writer time to finish before blaming the
            // disk.
            if due.elapsed() > self.timeout / 2 {
                continue;
            }
            let since = self.log.writing_since().filter(|since| since.elapsed() > self.timeout);
            self.update_disk_stall(since);
            self.update_apply_stall(
                timer.observe(self.digests.state.current_step(), self.heartbeat),
            );
            let is_healthy = !self.stall.is_stalled() && self.digests.divergence().is_none();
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

    fn update_apply_stall(&self, stalled: Duration) {
        let is_hung = stalled > self.apply_timeout;
        if self.stall.is_apply_hung.swap(is_hung, Ordering::Relaxed) == is_hung {
            return;
        }
        if is_hung {
            tracing::error!(
                applied = self.digests.state.summary().index.0,
                ?stalled,
                "this master has stopped applying its log and will not lead; restart it"
            );
        } else {
            tracing::info!("this master is applying its log again");
        }
    }

    fn update_disk_stall(&self, since: Option<Instant>) {
        let previous = std::mem::replace(&mut *self.stall.disk_since.lock(), since);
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
