//! Delivers acknowledgements to a leader late, out of order, and after it was deposed. They must
//! not confirm leadership for a read that began later, so the leadership probe must not get a stale
//! response.

use std::time::Duration;

use rand::RngExt as _;

use super::World;
use super::faults::Direction;
use crate::nodes::master;

/// How long the leader is cut off: longer than an election takes.
const PARTITION_TIME: Duration = Duration::from_millis(1_400);

/// The progress of one such fault.
#[derive(Clone, Copy)]
pub(super) struct LateAcks {
    leader: u64,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    /// Waits for the leader to have an uncommitted entry.
    Armed,
    /// Followers still get the leader's entries, and their acknowledgements pile up.
    Buffering { until: Duration },
    /// The leader is cut off. Waits for the leadership probe to read its successor's write from it.
    Partitioned { until: Duration },
    /// The acknowledgements arrive, one connection at a time.
    Releasing { next: Duration },
}

impl World {
    /// Begins the fault at the leader, unless one is under way.
    pub(super) fn delay_acks(&mut self) {
        if self.late_acks.is_none() {
            self.late_acks = self.leader().map(|leader| LateAcks { leader, phase: Phase::Armed });
        }
    }

    /// Moves on to the next phase when it is due.
    pub(super) fn advance_late_acks(&mut self) {
        let Some(LateAcks { leader, phase }) = self.late_acks else { return };
        let Some(running) = self.running.lock().get(&leader).cloned() else {
            return self.stop_delaying_acks();
        };
        let (now, gate) = (self.elapsed(), self.masters[&leader].ack_gate.clone());
        let phase = match phase {
            Phase::Armed => {
                let status = running.master.node().status();
                if status.last_log <= status.committed {
                    return;
                }
                gate.close();
                Phase::Buffering { until: now + self.random_duration(10..200) }
            }
            Phase::Buffering { until } if now >= until => {
                let (machine, until) = (master::name(leader), now + PARTITION_TIME);
                self.trace_event(&format!("{machine} is cut off with acknowledgements pending"));
                self.partition(&machine, &self.peers(leader), Direction::Both, until);
                if self.random.random_bool(0.75) {
                    self.simulate_crash_of(leader);
                }
                self.observations.lock().is_deposed_queried = false;
                Phase::Partitioned { until }
            }
            Phase::Partitioned { until }
                if now >= until || self.observations.lock().is_deposed_queried =>
            {
                self.trace_event(&format!("acknowledgements reach m{leader}"));
                Phase::Releasing { next: now + self.random_duration(10..100) }
            }
            Phase::Releasing { next } if now >= next => {
                if !gate.release_one(&mut self.random) {
                    return self.stop_delaying_acks();
                }
                Phase::Releasing { next: now + self.random_duration(1..40) }
            }
            Phase::Buffering { .. } | Phase::Partitioned { .. } | Phase::Releasing { .. } => return,
        };
        self.late_acks = Some(LateAcks { leader, phase });
    }

    /// Makes the followers see the leader's connections reset and refused, as behind a firewall
    /// that rejects packets. They hold an election at once, while the leader still assumes that it
    /// has a quorum.
    fn simulate_crash_of(&self, leader: u64) {
        for follower in self.masters.values().filter(|machine| machine.id != leader) {
            follower.faults.refuse_probes();
            follower.faults.close_connections();
        }
    }

    /// Delivers everything that is still held back.
    pub(super) fn stop_delaying_acks(&mut self) {
        if let Some(LateAcks { leader, .. }) = self.late_acks.take() {
            self.masters[&leader].ack_gate.open();
            self.masters.values().for_each(|machine| machine.faults.restore_probes());
        }
    }
}
