//! Faults that wait for their moment. Some windows are a few milliseconds wide, and a fault at a
//! time of chance meets one in thousands of seeds.

use std::collections::BTreeMap;

use raft::Leadership;
use rand::Rng as _;

use super::World;
use crate::climate::Ambush;
use crate::witness::Rivals;
use crate::{agent, master};

/// What was so one step of time ago.
#[derive(Default)]
pub(super) struct Before {
    terms: BTreeMap<u64, u64>,
    removals: usize,
    failures: usize,
}

impl World {
    /// Looks whether the moment has come that this climate waits for.
    pub(super) fn lie_in_wait(&mut self) {
        let rivals = self.rivals();
        let victim = match self.climate.ambush {
            None => None,
            Some(Ambush::Voter) => self.new_voter().map(master::name),
            Some(Ambush::Removal) => self.new_remover().map(agent::name),
            Some(Ambush::Report) => self.hearer_of_failure().map(master::name),
            Some(Ambush::Rivals) => {
                (rivals.is_some() && self.random.random_ratio(1, 50)).then(|| agent::name(1))
            }
        };
        self.notes.lock().rivals = rivals;
        if let Some(machine) = victim.filter(|_| self.random.random_bool(0.5)) {
            let until = self.elapsed() + self.some_time(1..30);
            self.power_off(&machine, until);
        }
    }

    /// A master whose term has just risen.
    fn new_voter(&mut self) -> Option<u64> {
        self.running.lock().iter().find_map(|(id, running)| {
            let term = running.master.node().leadership().borrow().term().0;
            let before = self.before.terms.entry(*id).or_insert(term);
            (term > std::mem::replace(before, term.max(*before))).then_some(*id)
        })
    }

    /// An agent that has just removed a directory.
    fn new_remover(&mut self) -> Option<u64> {
        let removals = &self.notes.lock().removals;
        let seen = std::mem::replace(&mut self.before.removals, removals.len());
        removals.get(seen).map(|removal| removal.agent)
    }

    /// The leader, some milliseconds after an agent failed to make a volume.
    fn hearer_of_failure(&mut self) -> Option<u64> {
        let failures = self.notes.lock().failures;
        (failures > self.before.failures && self.random.random_ratio(1, 10)).then_some(())?;
        self.before.failures = failures;
        self.leader()
    }

    fn rivals(&self) -> Option<Rivals> {
        let running = self.running.lock();
        let leading = running.iter().filter_map(|(id, running)| {
            let leadership = *running.master.node().leadership().borrow();
            matches!(leadership, Leadership::Leading { .. }).then(|| (leadership.term(), *id))
        });
        let mut by_term: BTreeMap<_, _> = leading.collect();
        let ((_, deposed), (_, leader)) = (by_term.pop_first()?, by_term.pop_last()?);
        let node = running[&leader].master.node();
        let agent_id =
            node.read(|replica| Some(replica.state().agents().next()?.id.to_string()))?;
        Some(Rivals { deposed, leader, agent_id })
    }
}
