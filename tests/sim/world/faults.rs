//! Injects each kind of random fault, and heals network faults.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::master::state::values::ElectionCause;
use raft::Leadership;
use rand::RngExt;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::{LATENCY_MS, World};
use crate::clients::operator;
use crate::fault_profile::Fault;
use crate::nodes::master::RunningMaster;
use crate::nodes::{agent, master};

/// Maximum latency of the `MasterHighLatency` fault.
const HIGH_LATENCY: Duration = Duration::from_millis(600);
/// Largest clock jump, in seconds.
const CLOCK_JUMP_MAX: i64 = 10 * 24 * 3_600;

/// The messages of a machine that a partition drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Outbound,
    Inbound,
    Both,
}

/// A partition between two machines.
#[derive(Debug, Clone)]
pub(super) struct Partition {
    from: String,
    to: String,
    /// Whether messages still pass from `to` to `from`.
    is_one_way: bool,
}

impl World {
    pub(super) fn leader(&self) -> Option<u64> {
        self.running.lock().iter().find_map(|(id, running)| {
            let leadership = *running.master.node().leadership().borrow();
            matches!(leadership, Leadership::Leading { .. }).then_some(*id)
        })
    }

    /// Injects one random fault of the profile, preferably at the leader.
    #[expect(clippy::too_many_lines, reason = "one arm for each fault")]
    pub(super) fn inject_fault(&mut self) {
        let until = self.elapsed() + self.random_duration(self.profile.fault_duration_ms.clone());
        let id = match self.leader() {
            Some(leader) if self.random.random_bool(0.6) => leader,
            _ => {
                let up: Vec<u64> = self.running.lock().keys().copied().collect();
                up.choose(&mut self.random).copied().unwrap_or(1)
            }
        };
        let agent = self.random.random_range(1..=self.profile.size.agents);
        let (machine, agent_machine) = (master::name(id), agent::name(agent));
        let fault =
            *self.profile.faults.choose(&mut self.random).expect("every profile has faults");
        self.trace_event(&format!("{fault:?} {machine} {agent_machine}"));
        match fault {
            Fault::MasterPowerCut => self.power_off(&machine, until),
            Fault::MasterPowerCutInWrite => {
                // The power fails during one of the next dozen or so commits.
                self.masters[&id].disk.fail_power_after(self.random.random_range(0..100));
            }
            Fault::MasterKilled => self.kill(&machine, until),
            Fault::AllMastersPowerCut => {
                let all: Vec<String> = self.masters.keys().map(|id| master::name(*id)).collect();
                all.iter().for_each(|machine| self.power_off(machine, until));
            }
            Fault::FollowersPowerCut => {
                self.peers(id).iter().for_each(|it| self.power_off(it, until))
            }
            Fault::MasterPartitioned => self.partition_from_peers(id, Direction::Both, until),
            Fault::MasterOutboundDropped => {
                self.partition_from_peers(id, Direction::Outbound, until)
            }
            Fault::MasterInboundDropped => self.partition_from_peers(id, Direction::Inbound, until),
            Fault::MasterIsolated => {
                let mut all = self.peers(id);
                all.extend(self.agents.keys().map(|id| agent::name(*id)));
                all.push(operator::MACHINE.to_owned());
                self.partition(&machine, &all, Direction::Both, until);
            }
            Fault::MasterPaused => {
                self.masters[&id].faults.pause();
                self.paused.insert(id, until);
            }
            Fault::MasterHighLatency => self.delay(&machine, &self.peers(id), HIGH_LATENCY),
            Fault::LateAcks => self.delay_acks(),
            Fault::Bridge => self.bridge(id, until),
            Fault::ClockJumps => {
                let skew = self.random.random_range(-CLOCK_JUMP_MAX..CLOCK_JUMP_MAX);
                self.masters[&id].skew.store(skew, Ordering::Relaxed);
            }
            Fault::FalseLivenessProbes => {
                for other in self.masters.values() {
                    other.faults.randomize_probes(self.random.random());
                    other.faults.close_connections();
                }
                // The master that is presumed dead must not learn of its successor.
                self.partition_from_peers(id, Direction::Both, until);
            }
            Fault::LeadershipTransfer => self.transfer_leadership(),
            Fault::MasterReplaced => self.replace(id),
            Fault::AgentRestored => self.restore(agent, until),
            Fault::AgentPowerCut => self.power_off(&agent_machine, until),
            Fault::AgentPowerCutInWrite => {
                self.agents[&agent].disk.fail_power_after(self.random.random_range(0..60));
            }
            Fault::AgentKilled => self.kill(&agent_machine, until),
            Fault::AgentPartitioned => {
                self.partition(&agent_machine, &[machine], Direction::Both, until);
            }
            Fault::AgentIsolated => {
                let all: Vec<String> = self.masters.keys().map(|id| master::name(*id)).collect();
                self.partition(&agent_machine, &all, Direction::Both, until);
            }
        }
    }

    /// Partitions a master from the other masters.
    fn partition_from_peers(&mut self, id: u64, direction: Direction, until: Duration) {
        self.partition(&master::name(id), &self.peers(id), direction, until);
    }

    /// Returns the host names of the other masters.
    pub(super) fn peers(&self, id: u64) -> Vec<String> {
        self.masters.keys().filter(|peer| **peer != id).map(|peer| master::name(*peer)).collect()
    }

    /// Drops the outbound messages of `machine`, its inbound messages, or both.
    pub(super) fn partition(
        &mut self,
        machine: &str,
        others: &[String],
        direction: Direction,
        until: Duration,
    ) {
        for other in others {
            let (from, to) = match direction {
                Direction::Outbound | Direction::Both => (machine, other.as_str()),
                Direction::Inbound => (other.as_str(), machine),
            };
            let (from, to) = (from.to_owned(), to.to_owned());
            let is_one_way = direction != Direction::Both;
            if is_one_way {
                self.sim.partition_oneway(from.as_str(), to.as_str())
            } else {
                self.sim.partition(from.as_str(), to.as_str())
            }
            self.partitions.push((Partition { from, to, is_one_way }, until));
        }
    }

    fn delay(&self, machine: &str, others: &[String], latency_max: Duration) {
        for other in others {
            self.sim.set_link_max_message_latency(machine, other.as_str(), latency_max);
        }
    }

    /// Sets the one-way latency of all links between masters.
    pub(super) fn set_latency(&self, range_ms: RangeInclusive<u64>) {
        let (min, max) = range_ms.into_inner();
        for id in self.masters.keys() {
            let (machine, peers) = (master::name(*id), self.peers(*id));
            for peer in &peers {
                let min = Duration::from_millis(min);
                self.sim.set_link_latency(machine.as_str(), peer.as_str(), min);
            }
            self.delay(&machine, &peers, Duration::from_millis(max));
        }
    }

    /// Splits five masters so that three are fully connected, and `outsider` reaches only one of
    /// them, the bridge. The fifth is usually cut off, so that the three need the bridge's vote.
    pub(super) fn bridge(&mut self, outsider: u64, until: Duration) {
        let mut others = self.peers(outsider);
        others.truncate(4);
        others.shuffle(&mut self.random);
        let [bridge, one, two, fifth] = others.try_into().expect("there are five masters");
        let outsider = master::name(outsider);
        let cut_from_fifth = match self.random.random_range(0..6) {
            0 => vec![outsider.clone()],
            1 => vec![one.clone(), two.clone()],
            _ => vec![outsider.clone(), bridge.clone(), one.clone(), two.clone()],
        };
        self.trace_event(&format!(
            "{bridge} is the bridge; {fifth} is cut from {cut_from_fifth:?}"
        ));
        self.partition(&fifth, &cut_from_fifth, Direction::Both, until);
        self.partition(&outsider, &[one, two], Direction::Both, until);
    }

    /// Hands over as a master does before it shuts down.
    fn transfer_leadership(&mut self) {
        let Some(leader) = self.leader() else { return };
        let RunningMaster { master, runtime } = self.running.lock()[&leader].clone();
        self.checker.stopped.insert(leader);
        // The transfer may fail under other faults, so its result is ignored.
        runtime.spawn(async move {
            master.handle().plan_election(ElectionCause::Stop).await;
            let _result = master.node().transfer_leadership(None).await;
        });
    }

    /// Heals the partitions and resumes the paused masters that are due at `now`.
    pub(super) fn heal_partitions(&mut self, now: Duration) {
        let due = |until: &Duration| *until <= now;
        for (Partition { from, to, is_one_way }, _) in
            self.partitions.extract_if(.., |(_, until)| due(until))
        {
            if is_one_way { self.sim.repair_oneway(from, to) } else { self.sim.repair(from, to) }
        }
        for (id, _) in self.paused.extract_if(.., |_, until| due(until)) {
            self.masters[&id].faults.resume();
        }
    }

    /// Ends all faults.
    pub(super) fn heal_all(&mut self) {
        for machine in self.masters.values() {
            machine.disk.cancel_power_failure();
            machine.faults.restore_probes();
        }
        self.agents.values().for_each(|machine| machine.disk.cancel_power_failure());
        self.set_latency(LATENCY_MS);
        self.stop_delaying_acks();
        // Two passes: a power cut that fires while a machine is down is only noticed after its
        // restart.
        for _ in 0..2 {
            self.crash_unpowered();
            self.recover(Duration::MAX);
        }
        self.trace_event("all faults healed");
    }
}
