//! Silences a leader that no quorum acknowledges. Its messages would renew the lease of each
//! follower that it still reaches, and a follower under a lease grants no vote: a connected
//! majority that needs this follower could never elect. Silent periods alternate with periods of
//! sending, so the leader recovers without an election when its quorum comes back.
//!
//! The library's `quorum_loss_probe_interval` begins as soon as the lease ends, so a short pause of
//! a healthy leader would cost an election.
//!
//! The silence starts after four election timeouts without a quorum, and lasts as long.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::adapter::types::Raft;
use crate::machine::Machine;

/// The term in which this node currently withholds entries, heartbeats and snapshots; 0 for none.
#[derive(Debug, Default)]
pub(crate) struct Silence(AtomicU64);

impl Silence {
    pub(crate) fn covers(&self, term: u64) -> bool {
        term != 0 && self.0.load(Ordering::Relaxed) == term
    }
}

pub(crate) struct QuorumLoss<M: Machine> {
    pub(crate) raft: Raft<M>,
    pub(crate) silence: Arc<Silence>,
    /// Length of each period: enough for a follower's lease, its timeout and an election.
    pub(crate) period: Duration,
    /// Time between two checks.
    pub(crate) heartbeat: Duration,
}

impl<M: Machine> QuorumLoss<M> {
    /// Updates the silence periodically. Never returns.
    pub(crate) async fn run(self) {
        // The term being led and its start, which stands for the last acknowledgement until there
        // is one.
        let (mut led_term, mut since) = (0, Instant::now());
        loop {
            tokio::time::sleep(self.heartbeat).await;
            let (term, acknowledged) = self.leader_state().unwrap_or_default();
            if term != led_term {
                (led_term, since) = (term, Instant::now());
            }
            let age = acknowledged.unwrap_or(Duration::MAX).min(since.elapsed());
            let silent_term = if is_silent(age, self.period) { term } else { 0 };
            self.silence.0.store(silent_term, Ordering::Relaxed);
        }
    }

    /// Returns the term that this node leads and the age of its last quorum acknowledgement. `None`
    /// for a follower or a sole voter, which is its own quorum.
    fn leader_state(&self) -> Option<(u64, Option<Duration>)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let has_other_voters = metrics.membership_config.voter_ids().any(|id| id != metrics.id);
        (metrics.state.is_leader() && has_other_voters)
            .then(|| (metrics.current_term, metrics.last_quorum_acked.map(|at| at.elapsed())))
    }
}

fn is_silent(age: Duration, period: Duration) -> bool {
    age.as_nanos().checked_div(period.as_nanos()).is_some_and(|periods| periods % 2 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sending_and_silence_alternate() {
        let at = |millis| is_silent(Duration::from_millis(millis), Duration::from_millis(1200));
        assert_eq!(
            [0, 1199, 1200, 2399, 2400, 3600].map(at),
            [false, false, true, true, false, true]
        );
    }
}
