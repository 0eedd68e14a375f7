//! Records what agents have made durable and which operations the masters have accepted. Invariants
//! on a single agent are checked as each event is recorded.

use std::collections::{BTreeMap, BTreeSet};

use agent::EmulatedEvent;
use agent_protocol::message::{Fence, OrderResult, Registration};
use resources::types::id::{OperationId, Seq, Term};

use crate::checks::Violation;
use crate::checks::moves::MoveObservations;
use crate::checks::services::ServiceObservations;
use crate::clients::administrator::AdminObservations;
use crate::clients::driller::DrillObservations;
use crate::clients::leadership_probe::DualLeaders;
use crate::routine::Routine;
use crate::routine::absences::Host;
use crate::routine::database::Database;

/// A volume directory that an agent removed.
#[derive(Debug, Clone)]
pub(crate) struct Removal {
    /// The agent's machine number.
    pub(crate) agent: u64,
    /// The volume, as `role/id`.
    pub(crate) volume: String,
    /// The last order that the agent had completed. It identifies the batch that was running.
    pub(crate) last_completed: Seq,
}

/// The observed durable state of one agent.
#[derive(Debug, Default)]
struct AgentObservations {
    fence: Option<Fence>,
    completed: BTreeMap<Seq, OperationId>,
    /// The last order that the agent has reported.
    reported: Option<Seq>,
    /// Whether the agent is running on an old copy of its disk.
    is_restored: bool,
}

/// Everything observed during a run.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    agents: BTreeMap<u64, AgentObservations>,
    /// Removed volume directories.
    pub(crate) removals: Vec<Removal>,
    /// Number of volume creations that failed for lack of space.
    pub(crate) create_failures: usize,
    /// The two masters that currently act as leader, if there are two.
    pub(crate) dual_leaders: Option<DualLeaders>,
    /// Whether the leadership probe has queried a deposed leader since this flag was cleared.
    pub(crate) is_deposed_queried: bool,
    /// Operations that a master acknowledged to an operator.
    pub(crate) accepted: BTreeSet<OperationId>,
    pub(crate) services: ServiceObservations,
    pub(crate) moves: MoveObservations,
    pub(crate) drills: DrillObservations,
    pub(crate) admin: AdminObservations,
    /// Set in the scenario of routine operations.
    pub(crate) routine: Option<Routine>,
    /// The events of the current step, for the trace.
    pub(crate) events: Vec<String>,
    /// The first invariant violation.
    pub(crate) violation: Option<Violation>,
}

impl Observations {
    /// Traces and checks an event, if this is the scenario of routine operations.
    pub(crate) fn record_routine(
        &mut self,
        event: String,
        check: impl FnOnce(&mut Routine) -> Result<(), Violation>,
    ) {
        let Some(routine) = &mut self.routine else { return };
        self.events.push(event);
        if let Err(violation) = check(routine) {
            self.violation.get_or_insert(violation);
        }
    }

    /// Traces an event of that scenario, and adds it to a counter.
    pub(crate) fn count(&mut self, event: String, counter: &str) {
        self.record_routine(event, |it| {
            it.coverage.count(counter);
            Ok(())
        });
    }

    /// Returns a machine that the scenario of absences has changed.
    pub(crate) fn host(&mut self, machine: u64) -> Option<&mut Host> {
        self.routine.as_mut()?.hosts.get_mut(&machine)
    }

    /// Forgets the orders that the masters have not confirmed, which the agent executes again.
    pub(crate) fn record_reinstall(&mut self, agent: u64, record: &Registration) {
        let confirmed = record.applied_seq;
        let observed = self.agents.entry(agent).or_default();
        observed.completed.retain(|seq, _| *seq <= confirmed);
        (observed.reported, observed.fence) = (None, record.fence.clone());
        self.count(format!("a{agent} is reinstalled at order {confirmed}"), "reinstalls");
    }

    /// Returns the replicated database, if this is its scenario.
    pub(crate) fn database(&mut self) -> Option<&mut Database> {
        self.routine.as_mut()?.database.as_mut()
    }

    /// Records whether an agent is running on an old copy of its disk.
    pub(crate) fn set_restored(&mut self, agent: u64, is_restored: bool) {
        self.agents.entry(agent).or_default().is_restored = is_restored;
    }

    /// Returns whether an agent is running on an old copy of its disk.
    pub(crate) fn is_restored(&self, agent: u64) -> bool {
        self.agents.get(&agent).is_some_and(|observed| observed.is_restored)
    }

    /// Returns the last order that an agent has durably completed.
    pub(crate) fn last_completed(&self, agent: u64) -> Seq {
        let observed = self.agents.get(&agent);
        let last = observed.and_then(|observed| observed.completed.last_key_value());
        last.map_or(Seq(0), |(seq, _)| *seq)
    }

    /// Returns the term of an agent's stored fence.
    pub(crate) fn fence_term(&self, agent: u64) -> Option<Term> {
        Some(self.agents.get(&agent)?.fence.as_ref()?.term)
    }

    /// Records the completed orders found on an agent's disk at startup.
    pub(crate) fn record_recovered(&mut self, agent: u64, results: Vec<(Seq, OperationId)>) {
        let observed = self.agents.entry(agent).or_default();
        for (seq, operation_id) in results {
            observed.completed.entry(seq).or_insert(operation_id);
        }
    }

    /// Records an agent's event and checks it against the earlier ones.
    pub(crate) fn record_agent_event(&mut self, agent: u64, event: EmulatedEvent) {
        let outcome = match event {
            EmulatedEvent::Registered | EmulatedEvent::Lost => Ok(()),
            EmulatedEvent::Fenced(fence) => self.fence_never_decreases(agent, fence),
            EmulatedEvent::Completed(result) => self.order_completes_once(agent, result),
            EmulatedEvent::Reported(seq) => {
                let observed = self.agents.entry(agent).or_default();
                if !observed.is_restored {
                    observed.reported = Some(seq);
                }
                Ok(())
            }
        };
        if let Err(violation) = outcome {
            self.violation.get_or_insert(violation);
        }
    }

    /// Returns the last fence that an agent has stored.
    pub(crate) fn fence(&self, agent: u64) -> Option<&Fence> {
        self.agents.get(&agent)?.fence.as_ref()
    }

    /// Checks that an agent's fence never decreases, even across a power cut. Two leaders that
    /// could both send orders would assign the same sequence numbers.
    fn fence_never_decreases(&mut self, agent: u64, fence: Fence) -> Result<(), Violation> {
        let observed = self.agents.entry(agent).or_default();
        if observed.is_restored {
            // An old disk copy legitimately holds an old fence.
            return Ok(());
        }
        if let Some(previous) = observed.fence.as_ref().filter(|previous| **previous > fence) {
            return Err(format!("agent {agent} lowered its fence from {previous} to {fence}"));
        }
        observed.fence = Some(fence);
        Ok(())
    }

    /// Checks that no order runs twice and that no sequence number is used for two operations. A
    /// repeated DESTROY could remove the directory of a volume that was created since.
    fn order_completes_once(&mut self, agent: u64, result: OrderResult) -> Result<(), Violation> {
        let observed = self.agents.entry(agent).or_default();
        if observed.is_restored {
            return Self::no_new_order_on_old_disk(agent, observed, &result);
        }
        Self::fence_is_stored_before_execution(agent, observed, &result)?;
        Self::stored_before_it_is_reported(agent, observed, &result)?;
        let previous = observed.completed.insert(result.seq, result.operation_id.clone());
        match previous {
            None => Ok(()),
            Some(previous) => Err(format!(
                "agent {agent} executed order {} as {previous}, and then as {}",
                result.seq, result.operation_id
            )),
        }
    }

    /// Checks that an agent stores the fence before it executes an order. Otherwise it could not
    /// tell a deposed leader from the current one after a restart. An operation id starts with the
    /// term that accepted it.
    fn fence_is_stored_before_execution(
        agent: u64,
        observed: &AgentObservations,
        result: &OrderResult,
    ) -> Result<(), Violation> {
        let term =
            result.operation_id.as_str().split('-').next().and_then(|term| term.parse().ok());
        let stored = observed.fence.as_ref().map_or(0, |fence| fence.term.0);
        if term.is_some_and(|term: u64| term > stored) {
            let id = &result.operation_id;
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
        observed: &AgentObservations,
        result: &OrderResult,
    ) -> Result<(), Violation> {
        if observed.reported >= Some(result.seq) {
            Err(format!("agent {agent} reported order {} before it was stored", result.seq))
        } else {
            Ok(())
        }
    }

    /// Checks that no new order runs on an old disk copy. Orders that the copy had already begun
    /// are completed at startup.
    fn no_new_order_on_old_disk(
        agent: u64,
        observed: &AgentObservations,
        result: &OrderResult,
    ) -> Result<(), Violation> {
        match observed.completed.get(&result.seq) {
            Some(previous) if *previous == result.operation_id => Ok(()),
            _ => Err(format!("agent {agent} executed {} on an old disk", result.operation_id)),
        }
    }
}
