//! Injects faults when a specific condition occurs. Some windows are a few milliseconds wide, and a
//! randomly timed fault hits them only once in thousands of seeds.

use std::collections::BTreeMap;

use raft::Leadership;
use rand::RngExt as _;

use super::World;
use super::faults::Direction;
use crate::clients::leadership_probe;
use crate::clients::leadership_probe::DualLeaders;
use crate::fault_profile::FaultTrigger;
use crate::nodes::{agent, master};

/// Values from the previous step, for detecting changes.
#[derive(Default)]
pub(super) struct PreviousStep {
    terms: BTreeMap<u64, u64>,
    removals: usize,
    failures: usize,
}

impl World {
    /// Injects the profile's triggered fault if its condition holds.
    pub(super) fn inject_triggered_fault(&mut self) {
        let leaders = self.dual_leaders();
        let victim = match self.profile.trigger {
            None => None,
            Some(FaultTrigger::NewTerm) => self.master_with_new_term().map(master::name),
            Some(FaultTrigger::VolumeRemoval) => self.agent_with_new_removal().map(agent::name),
            Some(FaultTrigger::FailureReport) => self.leader_after_failure().map(master::name),
            Some(FaultTrigger::DualLeaders) => {
                leaders.iter().for_each(|leaders| self.bounce_agent_between(leaders));
                (leaders.is_some() && self.random.random_ratio(1, 300)).then(|| agent::name(1))
            }
            Some(FaultTrigger::Proposal) => {
                self.drop_inbound_of_proposer();
                None
            }
        };
        if leaders.is_some() && !self.sim.is_host_running(leadership_probe::MACHINE) {
            self.sim.bounce(leadership_probe::MACHINE);
        }
        self.observations.lock().dual_leaders = leaders;
        if let Some(machine) = victim.filter(|_| self.random.random_bool(0.5)) {
            let until = self.elapsed() + self.random_duration(1..30);
            self.power_off(&machine, until);
        }
    }

    /// Returns a master whose term has just increased.
    fn master_with_new_term(&mut self) -> Option<u64> {
        self.running.lock().iter().find_map(|(id, running)| {
            let term = running.master.node().leadership().borrow().term().0;
            let before = self.previous.terms.entry(*id).or_insert(term);
            (term > std::mem::replace(before, term.max(*before))).then_some(*id)
        })
    }

    /// Returns an agent that has just removed a directory.
    fn agent_with_new_removal(&mut self) -> Option<u64> {
        let removals = &self.observations.lock().removals;
        let seen = std::mem::replace(&mut self.previous.removals, removals.len());
        removals.get(seen).map(|removal| removal.agent)
    }

    /// Returns the leader a few milliseconds after an agent failed to create a volume.
    fn leader_after_failure(&mut self) -> Option<u64> {
        let failures = self.observations.lock().create_failures;
        (failures > self.previous.failures && self.random.random_ratio(1, 10)).then_some(())?;
        self.previous.failures = failures;
        self.leader()
    }

    /// Resets connections so that an agent alternates between the two leaders. The agent is not
    /// restarted: it then needs no log entry to reconnect, so the deposed leader can accept it.
    fn bounce_agent_between(&mut self, leaders: &DualLeaders) {
        let agent = self.random.random_range(1..=self.profile.size.agents);
        let has_new_fence = self.observations.lock().fence_term(agent) == Some(leaders.term);
        if self.random.random_ratio(1, 40) {
            self.masters[if has_new_fence { &leaders.leader } else { &leaders.deposed }]
                .faults
                .close_connections();
        }
    }

    /// Drops the inbound messages of a leader that has uncommitted entries. Its successor commits
    /// them while the callers are still waiting on the old leader.
    fn drop_inbound_of_proposer(&mut self) {
        let is_due = self.partitions.is_empty() && self.random.random_ratio(1, 100);
        let Some(id) = self.leader().filter(|_| is_due) else { return };
        let status = self.running.lock()[&id].master.node().status();
        if status.last_log > status.committed {
            let until = self.elapsed() + self.random_duration(3_000..6_000);
            self.trace_event(&format!("m{id} receives no messages"));
            self.partition(&master::name(id), &self.peers(id), Direction::Inbound, until);
        }
    }

    fn dual_leaders(&self) -> Option<DualLeaders> {
        let running = self.running.lock();
        let leading = running.iter().filter_map(|(id, running)| {
            let leadership = *running.master.node().leadership().borrow();
            matches!(leadership, Leadership::Leading { .. }).then(|| (leadership.term(), *id))
        });
        let mut by_term: BTreeMap<_, _> = leading.collect();
        let ((_, deposed), (term, leader)) = (by_term.pop_first()?, by_term.pop_last()?);
        let node = running[&leader].master.node();
        let agent_id =
            node.read(|replica| Some(replica.state().agents().next()?.id.to_string()))?;
        Some(DualLeaders { deposed, leader, term, agent_id })
    }
}
