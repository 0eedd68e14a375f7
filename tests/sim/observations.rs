//! What the simulation was told: by agents of what is on their disks, by operators of what they
//! were answered. What contradicts itself is broken at once.

use std::collections::{BTreeMap, BTreeSet};

use agent::Told;
use resources::cluster::message::{Fence, Settled};
use resources::types::id::{OperationId, Seq, Term};

use crate::checks::Broken;
use crate::clients::leadership_probe::Rivals;

/// A volume directory that an agent took away.
#[derive(Debug, Clone)]
pub(crate) struct Removal {
    /// On which machine.
    pub(crate) agent: u64,
    /// Role and id.
    pub(crate) volume: String,
    /// The last order that had ended there by then: it names the batch in hand.
    pub(crate) after: Seq,
}

/// One agent's disk, as far as it was told.
#[derive(Debug, Default)]
struct AgentNotes {
    fence: Option<Fence>,
    ended: BTreeMap<Seq, OperationId>,
    /// The last order that it has reported.
    reported: Option<Seq>,
    /// Whether an old copy stands in its place.
    is_restored: bool,
}

/// Everything that was told.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    agents: BTreeMap<u64, AgentNotes>,
    /// Volume directories that are gone.
    pub(crate) removals: Vec<Removal>,
    /// Volumes that agents had no room for.
    pub(crate) failures: usize,
    /// Who believes to lead just now, if two do.
    pub(crate) rivals: Option<Rivals>,
    /// Whether the witness has put a question to a deposed leader since this was last cleared.
    pub(crate) is_deposed_asked: bool,
    /// Operations that operators were promised.
    pub(crate) accepted: BTreeSet<OperationId>,
    /// The first promise that was seen to be broken.
    pub(crate) broken: Option<Broken>,
}

impl Notes {
    /// An old copy stands in the place of an agent's disk, or does no longer.
    pub(crate) fn set_restored(&mut self, agent: u64, is_restored: bool) {
        self.agents.entry(agent).or_default().is_restored = is_restored;
    }

    /// Whether an old copy stands in the place of an agent's disk.
    pub(crate) fn is_restored(&self, agent: u64) -> bool {
        self.agents.get(&agent).is_some_and(|notes| notes.is_restored)
    }

    /// The last order that ended on an agent's disk.
    pub(crate) fn last_ended(&self, agent: u64) -> Seq {
        let notes = self.agents.get(&agent);
        let last = notes.and_then(|notes| notes.ended.last_key_value());
        last.map_or(Seq(0), |(seq, _)| *seq)
    }

    /// The last term that an agent has obeyed.
    pub(crate) fn obeyed(&self, agent: u64) -> Option<Term> {
        Some(self.agents.get(&agent)?.fence.as_ref()?.term)
    }

    /// These ends of orders stand on an agent's disk at its start.
    pub(crate) fn found(&mut self, agent: u64, ends: Vec<(Seq, OperationId)>) {
        let notes = self.agents.entry(agent).or_default();
        for (seq, operation_id) in ends {
            notes.ended.entry(seq).or_insert(operation_id);
        }
    }

    /// Something is durable on an agent.
    pub(crate) fn agent_told(&mut self, agent: u64, told: Told) {
        let outcome = match told {
            Told::Registered | Told::Lost => Ok(()),
            Told::Fenced(fence) => self.fence_never_falls(agent, fence),
            Told::Ended(end) => self.order_ends_once(agent, end),
            Told::Reported(upto) => {
                let notes = self.agents.entry(agent).or_default();
                if !notes.is_restored {
                    notes.reported = Some(upto);
                }
                Ok(())
            }
        };
        if let Err(broken) = outcome {
            self.broken.get_or_insert(broken);
        }
    }

    /// An agent that obeyed a leader obeys no earlier one, not even after a power cut: two leaders
    /// that both give orders would number them alike (architecture §4, *Fence*).
    fn fence_never_falls(&mut self, agent: u64, fence: Fence) -> Result<(), Broken> {
        let notes = self.agents.entry(agent).or_default();
        if notes.is_restored {
            // A copy knows no better.
            return Ok(());
        }
        if let Some(known) = notes.fence.as_ref().filter(|known| **known > fence) {
            return Err(format!("agent {agent} obeyed {known}, and then {fence}"));
        }
        notes.fence = Some(fence);
        Ok(())
    }

    /// No order is carried out twice, and no number stands for two operations: a second DESTROY
    /// could take the directory of a volume made since (architecture §4, *Sequence numbers*).
    fn order_ends_once(&mut self, agent: u64, end: Settled) -> Result<(), Broken> {
        let notes = self.agents.entry(agent).or_default();
        if notes.is_restored {
            return Self::nothing_new_on_an_old_disk(agent, notes, &end);
        }
        Self::whom_it_obeys_is_on_disk(agent, notes, &end)?;
        Self::stored_before_it_is_reported(agent, notes, &end)?;
        let known = notes.ended.insert(end.seq, end.operation_id.clone());
        match known {
            None => Ok(()),
            Some(known) => Err(format!(
                "agent {agent} carried out order {} as {known}, and then as {}",
                end.seq, end.operation_id
            )),
        }
    }

    /// An agent has stored who gives orders before it carries one out: after a restart it could not
    /// tell an earlier leader from the last one. Operations are named after the term that took
    /// them in.
    fn whom_it_obeys_is_on_disk(
        agent: u64,
        notes: &AgentNotes,
        end: &Settled,
    ) -> Result<(), Broken> {
        let term = end.operation_id.as_str().split('-').next().and_then(|term| term.parse().ok());
        let stored = notes.fence.as_ref().map_or(0, |fence| fence.term.0);
        if term.is_some_and(|term: u64| term > stored) {
            let id = &end.operation_id;
            return Err(format!("agent {agent} carried out {id}, and stored term {stored}"));
        }
        Ok(())
    }

    /// An agent reports only what is on its disk: after a power cut in between, the masters would
    /// offer what it does not hold.
    fn stored_before_it_is_reported(
        agent: u64,
        notes: &AgentNotes,
        end: &Settled,
    ) -> Result<(), Broken> {
        match notes.reported >= Some(end.seq) {
            true => Err(format!("agent {agent} reported order {} before it was stored", end.seq)),
            false => Ok(()),
        }
    }

    /// No order runs on another disk than the one it was made for (architecture §4, *Regressed*).
    /// What the copy itself had begun is finished at its start.
    fn nothing_new_on_an_old_disk(
        agent: u64,
        notes: &AgentNotes,
        end: &Settled,
    ) -> Result<(), Broken> {
        match notes.ended.get(&end.seq) {
            Some(known) if *known == end.operation_id => Ok(()),
            _ => Err(format!("agent {agent} carried out {} on an old disk", end.operation_id)),
        }
    }
}
