//! Injects each kind of random fault, and heals network faults.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::Leadership;
use rand::Rng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::{LATENCY_MS, World};
use crate::clients::operator;
use crate::fault_profile::Fault;
use crate::nodes::master::Running;
use crate::nodes::{agent, master};

/// Maximum latency of the `MasterHighLatency` fault.
const LATE: Duration = Duration::from_millis(600);
/// Largest clock jump, in seconds.
const JUMP_MAX: i64 = 10 * 24 * 3_600;

/// A partition between two machines.
#[derive(Debug, Clone)]
pub(super) struct Apart {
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
    pub(super) fn strike(&mut self) {
        let until = self.elapsed() + self.some_time(self.climate.each_ms.clone());
        let id = match self.leader() {
            Some(leader) if self.random.random_bool(0.6) => leader,
            _ => {
                let up: Vec<u64> = self.running.lock().keys().copied().collect();
                up.choose(&mut self.random).copied().unwrap_or(1)
            }
        };
        let agent = self.random.random_range(1..=self.climate.size.agents);
        let (machine, agent_machine) = (master::name(id), agent::name(agent));
        let fault =
            *self.climate.faults.choose(&mut self.random).expect("every profile has faults");
        self.note(&format!("{fault:?} {machine} {agent_machine}"));
        match fault {
            Fault::MasterDark => self.power_off(&machine, until),
            Fault::MasterTrips => {
                // The power fails during one of the next dozen or so commits.
                self.masters[&id].disk.trip_in(self.random.random_range(0..100));
            }
            Fault::MasterKilled => self.kill(&machine, until),
            Fault::AllMastersDark => {
                let all: Vec<String> = self.masters.keys().map(|id| master::name(*id)).collect();
                all.iter().for_each(|machine| self.power_off(machine, until));
            }
            Fault::FollowersDark => self.peers(id).iter().for_each(|it| self.power_off(it, until)),
            Fault::MasterAlone => self.part_from(&machine, &self.peers(id), (true, true), until),
            Fault::MasterMute => self.part_from(&machine, &self.peers(id), (true, false), until),
            Fault::MasterDeaf => self.part_from(&machine, &self.peers(id), (false, true), until),
            Fault::MasterGone => {
                let mut all = self.peers(id);
                all.extend(self.agents.keys().map(|id| agent::name(*id)));
                all.push(operator::MACHINE.to_owned());
                self.part_from(&machine, &all, (true, true), until);
            }
            Fault::MasterStopped => {
                self.masters[&id].faults.fall_silent();
                self.stopped.insert(id, until);
            }
            Fault::MasterLate => self.delay(&machine, &self.peers(id), LATE),
            Fault::LateAcks => self.delay_acks(),
            Fault::Bridge => self.bridge(id, until),
            Fault::ClockJumps => {
                let skew = self.random.random_range(-JUMP_MAX..JUMP_MAX);
                self.masters[&id].skew.store(skew, Ordering::Relaxed);
            }
            Fault::Rumours => {
                for other in self.masters.values() {
                    other.faults.lie_at_random(self.random.random());
                    other.faults.cut();
                }
                // The master that is presumed dead must not learn of its successor.
                self.part_from(&machine, &self.peers(id), (true, true), until);
            }
            Fault::Handover => self.hand_over(),
            Fault::MasterReplaced => self.replace(id),
            Fault::AgentRestored => self.restore(agent, until),
            Fault::AgentDark => self.power_off(&agent_machine, until),
            Fault::AgentTrips => {
                self.agents[&agent].disk.trip_in(self.random.random_range(0..60));
            }
            Fault::AgentKilled => self.kill(&agent_machine, until),
            Fault::AgentApart => {
                self.part_from(&agent_machine, &[machine], (true, true), until);
            }
            Fault::AgentGone => {
                let all: Vec<String> = self.masters.keys().map(|id| master::name(*id)).collect();
                self.part_from(&agent_machine, &all, (true, true), until);
            }
        }
    }

    /// Returns the host names of the other masters.
    pub(super) fn peers(&self, id: u64) -> Vec<String> {
        self.masters.keys().filter(|peer| **peer != id).map(|peer| master::name(*peer)).collect()
    }

    /// Drops the outbound messages of `machine`, its inbound messages, or both.
    pub(super) fn part_from(
        &mut self,
        machine: &str,
        others: &[String],
        (out, back): (bool, bool),
        until: Duration,
    ) {
        for other in others {
            let (from, to) =
                if out { (machine, other.as_str()) } else { (other.as_str(), machine) };
            let (from, to) = (from.to_owned(), to.to_owned());
            let is_one_way = !(out && back);
            match is_one_way {
                true => self.sim.partition_oneway(from.as_str(), to.as_str()),
                false => self.sim.partition(from.as_str(), to.as_str()),
            }
            self.apart.push((Apart { from, to, is_one_way }, until));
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
        self.note(&format!("{bridge} is the bridge; {fifth} is cut from {cut_from_fifth:?}"));
        self.part_from(&fifth, &cut_from_fifth, (true, true), until);
        self.part_from(&outsider, &[one, two], (true, true), until);
    }

    fn hand_over(&self) {
        let Some(leader) = self.leader() else { return };
        let Running { master, runtime } = self.running.lock()[&leader].clone();
        // The transfer may fail under other faults, so its result is ignored.
        runtime.spawn(async move {
            let _handed = master.node().transfer_leadership(None).await;
        });
    }

    /// Heals the partitions and resumes the paused masters that are due at `now`.
    pub(super) fn reunite(&mut self, now: Duration) {
        let due = |until: &Duration| *until <= now;
        for (Apart { from, to, is_one_way }, _) in
            self.apart.extract_if(.., |(_, until)| due(until))
        {
            match is_one_way {
                true => self.sim.repair_oneway(from, to),
                false => self.sim.repair(from, to),
            }
        }
        for (id, _) in self.stopped.extract_if(.., |_, until| due(until)) {
            self.masters[&id].faults.speak();
        }
    }

    /// Ends all faults.
    pub(super) fn clear_up(&mut self) {
        for machine in self.masters.values() {
            machine.disk.mend();
            machine.faults.be_honest();
        }
        self.agents.values().for_each(|machine| machine.disk.mend());
        self.set_latency(LATENCY_MS);
        self.stop_delaying_acks();
        // Two passes: a power cut that fires while a machine is down is only noticed after its
        // restart.
        for _ in 0..2 {
            self.black_out();
            self.recover(Duration::MAX);
        }
        self.note("all faults healed");
    }
}
