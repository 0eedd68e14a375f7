//! Watches the start of each term for live drills. The successor of a drill's fault gives the lead
//! back if agents do not register with it, whether or not the drill is still running. It cannot
//! tell a dead agent from a blocked path, so one missing agent is enough.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::MemberChange;
use resources::types::id::{AgentId, MasterId, Term};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Handle;
use crate::leader::types::view::{Consistency, Leadership};
use crate::machine::Replica;
use crate::state::values::ElectionCause;

/// An isolation lasts this many election timeouts, within the two bounds.
const ISOLATION_TIMEOUTS: u32 = 10;
const ISOLATION_MIN: Duration = Duration::from_secs(5);
const ISOLATION_MAX: Duration = Duration::from_secs(30);
/// Followers use their longest timeout for a term's first five heartbeats, and a former leader
/// starts to count them later.
const SETTLE_HEARTBEATS: u32 = 15;
const SETTLE_MIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A predecessor that takes longer to return does not get the lead back.
const WATCH_MAX: Duration = Duration::from_secs(120);

/// Decides when the successor has waited long enough for its agents.
struct Wait {
    limit: Duration,
    missing: usize,
    since: Instant,
}

impl Wait {
    /// The time restarts while agents arrive. It also restarts while the predecessor is isolated,
    /// because agents that get no hint stay with it until then.
    fn is_over(&mut self, now: Instant, missing: usize, predecessor_answers: bool) -> bool {
        if missing < self.missing || !predecessor_answers {
            (self.missing, self.since) = (missing, now);
        }
        now - self.since >= self.limit
    }
}

impl Handle {
    /// Returns the length of a drill's isolation, for which a successor also waits for agents.
    pub fn isolation_time(&self) -> Duration {
        let timeout = self.status().timing.election_timeout;
        (timeout * ISOLATION_TIMEOUTS).clamp(ISOLATION_MIN, ISOLATION_MAX)
    }

    /// Calls `on_settled` with each term of this master once it is ready for a drill's next fault.
    /// Runs until the event loop exits.
    pub async fn watch_successions(&self, on_settled: impl Fn(Term) + Sync) {
        let mut changes = self.leadership_changes();
        let (mut previous, mut drill, mut absent) = (None, None, BTreeSet::new());
        loop {
            let current = changes.borrow_and_update().clone();
            if let Leadership::Following { master_id, term, .. } = &current {
                previous = Some((*master_id, *term));
            }
            let settle = async {
                let Leadership::Leading { term } = &current else { return };
                let heartbeats = self.status().timing.heartbeat * SETTLE_HEARTBEATS;
                let settled_at = Instant::now() + heartbeats.max(SETTLE_MIN);
                if let Some((predecessor, ended)) = previous
                    && let Some((id, faulted)) = self.node().read(Replica::drill_fault)
                    && faulted == ended
                {
                    if drill.replace(id) != Some(id) {
                        absent.clear();
                    }
                    timeout(WATCH_MAX, self.await_agents(predecessor, &mut absent)).await.ok();
                }
                // Not before, so that a successor that is elected again goes on waiting.
                previous = None;
                sleep_until(settled_at).await;
                on_settled(*term);
            };
            // A leader that briefly loses its quorum keeps its term.
            let is_other = |now: &Leadership| *now != current && *now != Leadership::Unknown;
            tokio::select! {
                biased;
                () = Box::pin(settle) => {}
                _ = changes.wait_for(is_other) => {}
            }
            if changes.wait_for(is_other).await.is_err() {
                return;
            }
        }
    }

    /// Returns once the agents have registered. `absent` has those for which this master has given
    /// the lead back before. The drill has gone on, so they are down and are not awaited again.
    async fn await_agents(&self, predecessor: MasterId, absent: &mut BTreeSet<AgentId>) {
        let Ok(view) = self.view(Consistency::Stale).await else { return };
        let present = view.state.agents().filter(|it| it.presence.is_present());
        let mut missing: Vec<_> =
            present.map(|it| it.id.clone()).filter(|id| !absent.contains(id)).collect();
        let change = MemberChange::TransferLeader { to: Some(predecessor) };
        let mut wait =
            Wait { limit: self.isolation_time(), missing: missing.len(), since: Instant::now() };
        loop {
            sleep(POLL_INTERVAL).await;
            let registered = self.shared.sessions.borrow().registered.clone();
            missing.retain(|id| !registered.contains_key(id));
            let Some(first) = missing.first() else { return };
            let answers = self.check_member_change(&change).await.is_ok();
            if wait.is_over(Instant::now(), missing.len(), answers) {
                tracing::warn!(
                    missing = missing.len(), %first, to = predecessor.0,
                    "agents have not registered after a drill's failover; giving the lead back"
                );
                self.plan_election(ElectionCause::Drill).await;
                // A failure is logged, and retried after another wait.
                if self.transfer_as_planned(Some(predecessor)).await.is_ok() {
                    absent.extend(missing.iter().cloned());
                }
                wait.since = Instant::now();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_restarts_during_an_isolation_and_while_agents_arrive() {
        let start = Instant::now();
        let mut wait = Wait { limit: Duration::from_secs(5), missing: 9, since: start };
        for (second, missing, answers, expected) in [
            (6, 9, false, false),
            (10, 9, true, false),
            (12, 1, true, false),
            (16, 1, true, false),
            (17, 1, true, true),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(wait.is_over(now, missing, answers), expected, "at {second} s");
        }
    }
}
