//! Records what agents have made durable and which operations the masters have accepted. Invariants
//! on a single agent are checked as each event is recorded.

use std::collections::{BTreeMap, BTreeSet};

use agent::Told;
use resources::cluster::message::{Fence, Settled};
use resources::types::id::{OperationId, Seq, Term};

use crate::checks::Broken;
use crate::clients::leadership_probe::Rivals;

/// A volume directory that an agent removed.
#[derive(Debug, Clone)]
pub(crate) struct Removal {
    /// The agent's machine number.
    pub(crate) agent: u64,
    /// The volume, as `role/id`.
    pub(crate) volume: String,
    /// The last order that the agent had completed. It identifies the batch that was running.
    pub(crate) after: Seq,
}

/// The observed durable state of one agent.
#[derive(Debug, Default)]
struct AgentNotes {
    fence: Option<Fence>,
    ended: BTreeMap<Seq, OperationId>,
    /// The last order that the agent has reported.
    reported: Option<Seq>,
    /// Whether the agent is running on an old copy of its disk.
    is_restored: bool,
}

/// Everything observed during a run.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    agents: BTreeMap<u64, AgentNotes>,
    /// Removed volume directories.
    pub(crate) removals: Vec<Removal>,
    /// Number of volume creations that failed for lack of space.
    pub(crate) failures: usize,
    /// The two masters that currently act as leader, if there are two.
    pub(crate) rivals: Option<Rivals>,
    /// Whether the leadership probe has queried a deposed leader since this flag was cleared.
    pub(crate) is_deposed_asked: bool,
    /// Operations that a master acknowledged to an operator.
    pub(crate) accepted: BTreeSet<OperationId>,
    /// The first invariant violation.
    pub(crate) broken: Option<Broken>,
}

impl Notes {
    /// Records whether an agent is running on an old copy of its disk.
    pub(crate) fn set_restored(&mut self, agent: u64, is_restored: bool) {
        self.agents.entry(agent).or_default().is_restored = is_restored;
    }

    /// Returns whether an agent is running on an old copy of its disk.
    pub(crate) fn is_restored(&self, agent: u64) -> bool {
        self.agents.get(&agent).is_some_and(|notes| notes.is_restored)
    }

    /// Returns the last order that an agent has durably completed.
    pub(crate) fn last_ended(&self, agent: u64) -> Seq {
        let notes = self.agents.get(&agent);
        let last = notes.and_then(|notes| notes.ended.last_key_value());
        last.map_or(Seq(0), |(seq, _)| *seq)
    }

    /// Returns the term of an agent's stored fence.
    pub(crate) fn obeyed(&self, agent: u64) -> Option<Term> {
        Some(self.agents.get(&agent)?.fence.as_ref()?.term)
    }

    /// Records the completed orders found on an agent's disk at startup.
    pub(crate) fn found(&mut self, agent: u64, ends: Vec<(Seq, OperationId)>) {
        let notes = self.agents.entry(agent).or_default();
        for (seq, operation_id) in ends {
            notes.ended.entry(seq).or_insert(operation_id);
        }
    }

    /// Records an agent's event and checks it against the earlier ones.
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

    /// Checks that an agent's fence never decreases, even across a power cut. Two leaders that
    /// could both send orders would assign the same sequence numbers.
    fn fence_never_falls(&mut self, agent: u64, fence: Fence) -> Result<(), Broken> {
        let notes = self.agents.entry(agent).or_default();
        if notes.is_restored {
            // An old disk copy legitimately holds an old fence.
            return Ok(());
        }
        if let Some(known) = notes.fence.as_ref().filter(|known| **known > fence) {
            return Err(format!("agent {agent} lowered its fence from {known} to {fence}"));
        }
        notes.fence = Some(fence);
        Ok(())
    }

    /// Checks that no order runs twice and that no sequence number is used for two operations. A
    /// repeated DESTROY could remove the directory of a volume that was created since.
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
                "agent {agent} executed order {} as {known}, and then as {}",
                end.seq, end.operation_id
            )),
        }
    }

    /// Checks that an agent stores the fence before it executes an order. Otherwise it could not
    /// tell a deposed leader from the current one after a restart. An operation id starts with the
    /// term that accepted it.
    fn whom_it_obeys_is_on_disk(
        agent: u64,
        notes: &AgentNotes,
        end: &Settled,
    ) -> Result<(), Broken> {
        let term = end.operation_id.as_str().split('-').next().and_then(|term| term.parse().ok());
        let stored = notes.fence.as_ref().map_or(0, |fence| fence.term.0);
        if term.is_some_and(|term: u64| term > stored) {
            let id = &end.operation_id;
            return Err(format!(
                "agent {agent} executed {id} with a stored fence of term {stored}"
            ));
        }
        Ok(())
    }

    /// Checks that an agent reports an order only after storing it. Otherwise a power cut in
    /// between would make the masters offer resources that the agent does not have.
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

    /// Checks that no new order runs on an old disk copy. Orders that the copy had already begun
    /// are completed at startup.
    fn nothing_new_on_an_old_disk(
        agent: u64,
        notes: &AgentNotes,
        end: &Settled,
    ) -> Result<(), Broken> {
        match notes.ended.get(&end.seq) {
            Some(known) if *known == end.operation_id => Ok(()),
            _ => Err(format!("agent {agent} executed {} on an old disk", end.operation_id)),
        }
    }
}
