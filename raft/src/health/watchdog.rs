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
use crate::health::disk_reserve::Room;
use crate::health::divergence::Audited;
use crate::leadership::Heard;
use crate::leadership::handover::{abdicate, best_successor, is_room_elsewhere};
use crate::log::store::LogStore;
use crate::machine::Machine;
use crate::network::Handshake;

/// The start of the current disk stall, if any. A stalled node rejects vote requests.
#[derive(Debug, Default)]
pub(crate) struct Stall(Mutex<Option<Instant>>);

impl Stall {
    pub(crate) fn since(&self) -> Option<Instant> {
        *self.0.lock()
    }

    pub(crate) fn is_on(&self) -> bool {
        self.since().is_some()
    }
}

pub(crate) struct Watchdog<M: Machine> {
    pub(crate) id: u64,
    pub(crate) raft: Raft<M>,
    pub(crate) log: LogStore<M>,
    pub(crate) heard: Arc<Heard>,
    pub(crate) stall: Arc<Stall>,
    pub(crate) audited: Arc<Audited<M>>,
    pub(crate) room: Arc<Room>,
    pub(crate) handshake: Arc<Handshake>,
    /// A write that takes longer counts as a stall. Equals the longest election timeout.
    pub(crate) timeout: Duration,
    /// Interval between checks.
    pub(crate) heartbeat: Duration,
}

/// A leadership transfer that the watchdog started.
#[derive(Debug, Clone, Copy)]
struct Resigned {
    term: u64,
    to: u64,
    at: Instant,
}

impl<M: Machine> Watchdog<M> {
    /// Checks the node's health periodically. Never returns.
    pub(crate) async fn run(self) {
        let (mut resigned, mut was_fit) = (None, true);
        loop {
            let due = Instant::now() + self.heartbeat;
            tokio::time::sleep_until(due).await;
            // The whole process was paused, so give the writer time to finish before blaming the
            // disk.
            if due.elapsed() > self.timeout / 2 {
                continue;
            }
            let since = self.log.writing_since().filter(|since| since.elapsed() > self.timeout);
            self.note(since);
            let is_sound = since.is_none() && self.audited.found().is_none();
            let is_fit = is_sound && !self.gives_way();
            if is_fit != was_fit {
                self.raft.runtime_config().elect(is_fit);
                was_fit = is_fit;
            }
            if !is_fit {
                resigned = self.resign(resigned).await;
            }
            // Stepping down writes a vote, which would block on a stalled disk.
            if since.is_none() {
                resigned = self.conclude(resigned).await;
            }
        }
    }

    /// Returns whether the local disk is full and another voter with free space can lead.
    fn gives_way(&self) -> bool {
        let is_full = |id: u64| self.handshake.is_full(id);
        self.room.is_full() && is_room_elsewhere(&self.raft, self.id, self.timeout, is_full)
    }

    fn note(&self, since: Option<Instant>) {
        let before = std::mem::replace(&mut *self.stall.0.lock(), since);
        if before.is_some() == since.is_some() {
            return;
        }
        match since {
            Some(since) => {
                let stalled = since.elapsed();
                tracing::error!(?stalled, "the disk does not answer: this master will not lead");
            }
            None => tracing::info!("the disk answers again"),
        }
    }

    /// Returns the current term if this node is the leader.
    fn led_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then(|| metrics.vote.leader_id().term())
    }

    /// Starts a leadership transfer, once per term. A sole voter keeps leading.
    async fn resign(&self, before: Option<Resigned>) -> Option<Resigned> {
        let Some(term) = self.led_term() else { return before };
        if before.is_some_and(|before| before.term == term) {
            return before;
        }
        let is_full = |id: u64| self.handshake.is_full(id);
        let to = best_successor(&self.raft, self.id, self.timeout, is_full);
        let Some(to) = to else { return before };
        // Stop reporting leadership first, since the transfer may block.
        self.heard.resign(term);
        self.heard.note_handover();
        if let Err(error) = self.raft.trigger().transfer_leader(to).await {
            tracing::debug!(%error, "the consensus core has stopped");
        }
        Some(Resigned { term, to, at: Instant::now() })
    }

    /// Steps down if the successor has not taken over within the timeout.
    async fn conclude(&self, resigned: Option<Resigned>) -> Option<Resigned> {
        let Resigned { term, to, at } = resigned?;
        if self.led_term() != Some(term) {
            return None;
        }
        if at.elapsed() < self.timeout {
            return resigned;
        }
        abdicate(&self.raft, term, to).await;
        None
    }
}
