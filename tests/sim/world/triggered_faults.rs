//! Injects faults when a specific condition occurs. Some windows are a few milliseconds wide, and a
//! randomly timed fault hits them only once in thousands of seeds.

use std::collections::BTreeMap;

use raft::Leadership;
use rand::Rng as _;

use super::World;
use crate::clients::leadership_probe;
use crate::clients::leadership_probe::Rivals;
use crate::fault_profile::Ambush;
use crate::nodes::{agent, master};

/// Values from the previous step, for detecting changes.
#[derive(Default)]
pub(super) struct Before {
    terms: BTreeMap<u64, u64>,
    removals: usize,
    failures: usize,
}

impl World {
    /// Injects the profile's triggered fault if its condition holds.
    pub(super) fn lie_in_wait(&mut self) {
        let rivals = self.rivals();
        let victim = match self.climate.ambush {
            None => None,
            Some(Ambush::Voter) => self.new_voter().map(master::name),
            Some(Ambush::Removal) => self.new_remover().map(agent::name),
            Some(Ambush::Report) => self.hearer_of_failure().map(master::name),
            Some(Ambush::Rivals) => {
                rivals.iter().for_each(|rivals| self.drive_between(rivals));
                (rivals.is_some() && self.random.random_ratio(1, 300)).then(|| agent::name(1))
            }
            Some(Ambush::Proposal) => {
                self.deafen_proposer();
                None
            }
        };
        if rivals.is_some() && !self.sim.is_host_running(leadership_probe::MACHINE) {
            self.sim.bounce(leadership_probe::MACHINE);
        }
        self.notes.lock().rivals = rivals;
        if let Some(machine) = victim.filter(|_| self.random.random_bool(0.5)) {
            let until = self.elapsed() + self.some_time(1..30);
            self.power_off(&machine, until);
        }
    }

    /// Returns a master whose term has just increased.
    fn new_voter(&mut self) -> Option<u64> {
        self.running.lock().iter().find_map(|(id, running)| {
            let term = running.master.node().leadership().borrow().term().0;
            let before = self.before.terms.entry(*id).or_insert(term);
            (term > std::mem::replace(before, term.max(*before))).then_some(*id)
        })
    }

    /// Returns an agent that has just removed a directory.
    fn new_remover(&mut self) -> Option<u64> {
        let removals = &self.notes.lock().removals;
        let seen = std::mem::replace(&mut self.before.removals, removals.len());
        removals.get(seen).map(|removal| removal.agent)
    }

    /// Returns the leader a few milliseconds after an agent failed to create a volume.
    fn hearer_of_failure(&mut self) -> Option<u64> {
        let failures = self.notes.lock().failures;
        (failures > self.before.failures && self.random.random_ratio(1, 10)).then_some(())?;
        self.before.failures = failures;
        self.leader()
    }

    /// Resets connections so that an agent alternates between the two leaders. The agent is not
    /// restarted: it then needs no log entry to reconnect, so the deposed leader can accept it.
    fn drive_between(&mut self, rivals: &Rivals) {
        let agent = self.random.random_range(1..=self.climate.size.agents);
        let has_left = self.notes.lock().obeyed(agent) == Some(rivals.term);
        if self.random.random_ratio(1, 40) {
            self.masters[if has_left { &rivals.leader } else { &rivals.deposed }].faults.cut();
        }
    }

    /// Drops the inbound messages of a leader that has uncommitted entries. Its successor commits
    /// them while the callers are still waiting on the old leader.
    fn deafen_proposer(&mut self) {
        let is_due = self.apart.is_empty() && self.random.random_ratio(1, 100);
        let Some(id) = self.leader().filter(|_| is_due) else { return };
        let status = self.running.lock()[&id].master.node().status();
        if status.last_log > status.committed {
            let until = self.elapsed() + self.some_time(3_000..6_000);
            self.note(&format!("m{id} receives no messages"));
            self.part_from(&master::name(id), &self.peers(id), (false, true), until);
        }
    }

    fn rivals(&self) -> Option<Rivals> {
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
        Some(Rivals { deposed, leader, term, agent_id })
    }
}
