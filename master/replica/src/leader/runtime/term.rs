//! Follows the Raft node's leadership: starts and ends the core's term, checks the quorum, and
//! publishes the result to the API layer. A term starts only once all earlier entries are applied.

use std::time::Duration;

use raft::{Leadership as NodeLeadership, ProposeError};
use resources::types::id::Term;

use super::event_loop::{Assumed, Job, Leader};
use crate::leader::types::event::Event;
use crate::leader::types::view::Leadership;
use crate::machine::Replica;

/// Time to wait for batches in flight at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks on each tick that a quorum still acknowledges this leader.
#[derive(Debug, Default)]
pub(crate) struct QuorumCheck {
    was_acknowledged: bool,
}

impl QuorumCheck {
    /// Returns whether there is a quorum, given the time since its last acknowledgement (`None` on
    /// a follower). One late check is tolerated: on a busy machine, acknowledgements may be waiting
    /// unread for the same CPUs as this loop, and are processed by the next tick.
    pub(super) fn check(&mut self, since_ack: Option<Duration>, timeout: Duration) -> bool {
        let is_acknowledged = since_ack.is_some_and(|since| since <= timeout);
        let was_acknowledged = std::mem::replace(&mut self.was_acknowledged, is_acknowledged);
        is_acknowledged || (since_ack.is_some() && was_acknowledged)
    }
}

impl Leader {
    pub(crate) fn leadership_changed(&mut self, events: &mut Vec<Event>) {
        let current = *self.raft.borrow_and_update();
        let is_over = |term| current != NodeLeadership::Leading { term };
        if self.core.term().is_some_and(is_over) {
            // Any term change discards the old term's state, even if this master leads again.
            self.applied_batches = None;
            events.push(Event::SteppedDown);
            events.extend(self.proposer.step_down());
        }
        self.start_term();
    }

    /// Starts to assume the node's term, unless that is in progress or done.
    pub(crate) fn start_term(&mut self) {
        let NodeLeadership::Leading { term } = *self.raft.borrow() else { return };
        if self.assuming_since.is_some() || self.core.term() == Some(term) {
            return;
        }
        self.assuming_since = Some(tokio::time::Instant::now());
        let node = self.node.clone();
        self.jobs.spawn(async move {
            let result = node.become_leader(term, |_, replica| replica.state().clock()).await;
            Job::TermStarted(term, result)
        });
    }

    pub(super) fn term_started(
        &mut self,
        term: Term,
        result: Result<Assumed, ProposeError>,
        events: &mut Vec<Event>,
    ) {
        let elapsed = self.assuming_since.take().map(|since| since.elapsed());
        let is_leading = *self.raft.borrow() == NodeLeadership::Leading { term };
        match result {
            Ok((clock, batches)) if is_leading => {
                tracing::info!(%term, "became leader");
                self.core.counts.takeover_time = elapsed.unwrap_or_default();
                self.applied_batches = Some(batches);
                // A new leader was just acknowledged by a quorum.
                self.has_quorum = true;
                self.proposer.become_leader(term, clock);
                events.push(Event::BecameLeader { term, wall: self.config.wall.now() });
                events.extend(self.level_event());
            }
            Ok(_) => self.start_term(),
            Err(error) => {
                tracing::debug!(%term, %error, "cannot assume leadership");
                if !is_leading {
                    // A later term may be pending. The same term is retried on the next tick.
                    self.start_term();
                }
            }
        }
    }

    /// Updates the quorum status from the time since the last acknowledgement, and logs changes.
    pub(crate) fn check_quorum(&mut self, since_ack: Option<Duration>) {
        let has_quorum = self.quorum_check.check(since_ack, self.config.election_timeout_max);
        let had_quorum = std::mem::replace(&mut self.has_quorum, has_quorum);
        // The end of a term is logged elsewhere.
        let Some((term, silent)) = self.core.term().zip(since_ack) else { return };
        if had_quorum && !has_quorum {
            tracing::warn!(%term, ?silent, "lost contact with a quorum; not serving requests");
        } else if has_quorum && !had_quorum {
            tracing::info!(%term, "regained contact with a quorum");
        }
    }

    /// Publishes the leadership to the API layer.
    pub(super) fn publish(&self) {
        // A new cluster serves once its first batch has set its id and, if all masters have
        // been in contact, its feature level.
        let is_formed = self.is_cluster_id_stored
            || self.node.read(|replica| replica.state().cluster_id().is_some());
        // A borrow that waited for the apply lock below would block the consensus thread.
        let raft = *self.raft.borrow();
        let current = match raft {
            NodeLeadership::Leading { term } if self.core.term() == Some(term) => {
                if self.has_quorum && is_formed {
                    Leadership::Leading { term }
                } else {
                    Leadership::Unknown
                }
            }
            NodeLeadership::Leading { .. } | NodeLeadership::Unknown { .. } => Leadership::Unknown,
            NodeLeadership::Following { leader, term } => {
                if matches!(&*self.leadership.borrow(),
                    Leadership::Following { master_id, term: known, .. }
                        if (*master_id, *known) == (leader, term))
                {
                    return;
                }
                let from_handshake = self.node.peer_advertise(leader);
                let advertise = from_handshake.or_else(|| {
                    let known = |replica: &Replica| {
                        replica.state().advertised_address(leader).map(str::to_owned)
                    };
                    self.node.read(known)
                });
                match advertise {
                    Some(advertise) => Leadership::Following { master_id: leader, term, advertise },
                    None => Leadership::Unknown,
                }
            }
        };
        self.leadership.send_if_modified(|known| {
            let has_changed = *known != current;
            if has_changed {
                *known = current;
            }
            has_changed
        });
    }
}

/// Shutdown.
impl Leader {
    /// Closes all streams after their queued messages and answers all pending calls.
    pub(crate) async fn shut_down(mut self) {
        self.applied_batches = None;
        let mut events = vec![Event::SteppedDown];
        events.extend(self.proposer.step_down());
        // Keep a known successor, so that requests are still redirected to it.
        self.leadership.send_if_modified(|known| match known {
            Leadership::Leading { .. } => {
                *known = Leadership::Unknown;
                true
            }
            Leadership::Following { .. } | Leadership::Unknown => false,
        });
        self.backlog.close();
        self.inbox.close();
        self.agents_inbox.close();
        while let Ok(message) = self.inbox.try_recv().or_else(|_| self.agents_inbox.try_recv()) {
            self.receive(message, &mut events);
        }
        self.step(events).await;
        let drain = async {
            while let Some(job) = self.jobs.join_next().await {
                let mut events = Vec::new();
                self.job_finished(job, &mut events);
                self.step(events).await;
            }
        };
        if tokio::time::timeout(DRAIN_TIMEOUT, drain).await.is_err() {
            tracing::warn!("shutting down with batches still in flight");
        }
        self.waiters.fail_all();
        self.reader_task.shutdown().await;
        self.watchers.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_is_lost_after_two_late_checks() {
        let (timeout, soon, late) =
            (Duration::from_millis(600), Duration::from_millis(50), Duration::from_millis(700));
        let mut quorum = QuorumCheck::default();
        assert!(!quorum.check(Some(late), timeout), "no timely acknowledgement yet");
        assert!(quorum.check(Some(soon), timeout));
        assert!(quorum.check(Some(late), timeout), "one late check is tolerated");
        assert!(!quorum.check(Some(late), timeout));
        assert!(quorum.check(Some(soon), timeout));
        assert!(!quorum.check(None, timeout), "a follower has no quorum");
    }
}
