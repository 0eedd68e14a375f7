//! Applies an operator's choice for each object that differs between an agent and the log. The log
//! is changed to match the disk; no choice deletes anything on the agent.
//!
//! | object | choice | result |
//! |---|---|---|
//! | foreign: only on the agent | adopt | added to the log |
//! | missing: only in the log | forget | removed from the log |
//! | missing | recreate | removed, then created by ordinary orders; existing files are kept |
//!
//! Once nothing differs, the agent is in sync and continues from the higher of its own and the
//! log's sequence number. Pending orders up to that number fail. If the differences did not all fit
//! in one record, the agent sends its total again and the operator makes another round of choices.

use std::fmt;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::resource::{Reservation, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, LogIndex, OperationId, Principal, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::Held;
use crate::state::agents::confirm::ended;
use crate::state::agents::{Agent, AgentStatus};
use crate::state::command::rejection::{Rejection, list};
use crate::state::command::{Change, Command, Effect, Response};
use crate::state::frameworks::tasks::once_per_agent;
use crate::state::operations::{OperationRecord, OperationState, Stamp};
use crate::state::{Moment, State};

/// An operator's resolution of one differing object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Choice {
    /// Add a foreign object to the log.
    Adopt(Resource),
    /// Remove a missing object from the log.
    Forget(Resource),
    /// Create a missing object again. A volume keeps the files that are still in its directory.
    Recreate(Resource),
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Adopt(resource) => write!(f, "adopt {resource}"),
            Self::Forget(resource) => write!(f, "forget {resource}"),
            Self::Recreate(resource) => write!(f, "recreate {resource}"),
        }
    }
}

/// The reason that a reconciliation is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ReconcileRefusal {
    /// Nothing differs.
    #[error("its resources already match the log")]
    InStep,
    /// The agent has not sent its total since the difference was detected.
    #[error("it has not reported its resources yet")]
    Untold,
    /// The agent's disk state is no longer the one that the caller saw.
    #[error("its resources have changed and are now {found}")]
    Moved {
        /// The current disk state.
        found: Held,
    },
    /// Some differing objects have no choice.
    #[error("no choice for {}", list(objects))]
    Unchosen {
        /// The objects that need a choice.
        objects: Vec<Resource>,
    },
    /// Some choices do not match a recorded difference.
    #[error("no matching difference for {}", list(objects))]
    Unasked {
        /// The objects of those choices.
        objects: Vec<Resource>,
    },
    /// Live tasks use objects that would be removed.
    #[error("tasks use {}", list(objects))]
    InUse {
        /// The resources in use.
        objects: Vec<Resource>,
    },
}

impl ReconcileRefusal {
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::InStep => "No action is needed",
            Self::Untold => "Wait until the agent is connected, then inspect it again",
            Self::Moved { .. } | Self::Unasked { .. } => {
                "Inspect the agent again and redo the choices"
            }
            Self::Unchosen { .. } => {
                "Choose for each object, or keep every volume and reservation with --keep"
            }
            Self::InUse { .. } => "End the tasks that use it first",
        }
    }
}

impl State {
    /// Changes an agent's record to match its disk, according to the operator's choices. Works on a
    /// copy of the state, so that a rejection changes nothing.
    pub(crate) fn reconcile(
        &mut self,
        now: Moment,
        command: &Command,
        (agent_id, held, choices): (&AgentId, Held, &[Choice]),
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let mut next = self.clone();
        let principal = command.principal.as_ref();
        let effects = next.choose(now, principal, (agent_id, held, choices))?;
        *self = next;
        Ok((Response::Done, effects))
    }

    /// Checks a reconciliation without applying it.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would return now.
    pub fn try_reconcile(
        &self,
        agent_id: &AgentId,
        held: Held,
        choices: &[Choice],
    ) -> Result<(), Rejection> {
        let now = Moment { index: LogIndex(0), clock: self.clock, wall: Timestamp::default() };
        self.clone().choose(now, None, (agent_id, held, choices)).map(|_| ())
    }

    fn choose(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        (agent_id, held, choices): (&AgentId, Held, &[Choice]),
    ) -> Result<Vec<Effect>, Rejection> {
        let refuse = |refusal| Rejection::Reconcile { agent_id: agent_id.clone(), refusal };
        let chosen = Chosen::of(choices);
        chosen.check(&self.known_agent(agent_id)?.status, held).map_err(refuse)?;
        let agent = self.agent_mut(agent_id).expect("looked up above");
        let settled = agent.take_over(&chosen, held);
        agent.moved(now.index);
        let settled = agent.stamp(settled, now.wall);
        let is_in_step = agent.status == AgentStatus::Registered;
        let mut effects = vec![Effect::Change(Change::AgentUpdated(agent_id.clone()))];
        effects.extend(self.keep_settled(settled));
        let agent = self.agent_mut(agent_id).expect("looked up above");
        let objects = agent.used_and_not_there();
        if !objects.is_empty() {
            return Err(refuse(ReconcileRefusal::InUse { objects }));
        }
        effects.push(Effect::Resync(agent_id.clone()));
        if is_in_step {
            let stamp =
                Stamp { now, level: self.level, principal, transaction_id: None, framework: None };
            for object in &chosen.recreated {
                let given = self.recreate(&stamp, agent_id, object)?;
                effects.extend(given.into_iter().map(Effect::Order));
            }
        }
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        Ok(once_per_agent(effects))
    }

    /// Issues the orders that recreate an object: RESERVE if needed, then CREATE for a volume.
    fn recreate(
        &mut self,
        stamp: &Stamp<'_>,
        agent_id: &AgentId,
        object: &Resource,
    ) -> Result<Vec<Arc<OperationRecord>>, Rejection> {
        let agent = self.agents.get_mut(agent_id).expect("the caller looked up the agent");
        let agent = Arc::make_mut(agent);
        let is_volume = object.is_persistent_volume();
        let plain = if is_volume { object.to_plain_disk() } else { object.clone() };
        let mut operations = Vec::new();
        if !is_volume || !agent.total.contains_one(&plain) {
            operations.push(reserve(plain));
        }
        if is_volume {
            operations.push(Operation::Create { volumes: vec![object.clone()] });
        }
        let mut given = Vec::new();
        for operation in operations {
            let record = agent.give_again(stamp, &operation)?;
            self.operations.insert(record.operation_id.clone(), Arc::clone(&record));
            given.push(record);
        }
        Ok(given)
    }
}

/// Choices grouped by kind.
#[derive(Default)]
struct Chosen {
    adopted: Resources,
    forgotten: Resources,
    recreated: Vec<Resource>,
}

impl Chosen {
    fn of(choices: &[Choice]) -> Self {
        let mut chosen = Self::default();
        for choice in choices {
            match choice {
                Choice::Adopt(object) => chosen.adopted.add(object),
                Choice::Forget(object) => chosen.forgotten.add(object),
                Choice::Recreate(object) => chosen.recreated.push(object.clone()),
            }
        }
        chosen
    }

    /// Returns the objects to remove from the log, including those that are then recreated.
    fn given_up(&self) -> Resources {
        let mut given_up = self.forgotten.clone();
        self.recreated.iter().for_each(|object| given_up.add(object));
        given_up
    }

    /// Checks that each recorded difference has exactly one choice.
    fn check(&self, status: &AgentStatus, seen: Held) -> Result<(), ReconcileRefusal> {
        if *status == AgentStatus::Registered {
            return Err(ReconcileRefusal::InStep);
        }
        let difference = status.difference().ok_or(ReconcileRefusal::Untold)?;
        if difference.held != seen {
            return Err(ReconcileRefusal::Moved { found: difference.held });
        }
        let foreign: Resources = difference.foreign.into_iter().collect();
        let missing: Resources = difference.missing.into_iter().collect();
        let given_up = self.given_up();
        let left = |all: &Resources, chosen: &Resources| {
            let mut left = all.clone();
            left.subtract_all(chosen);
            left.iter().cloned().collect::<Vec<_>>()
        };
        let mut objects = left(&self.adopted, &foreign);
        objects.extend(left(&given_up, &missing));
        if !objects.is_empty() {
            return Err(ReconcileRefusal::Unasked { objects });
        }
        objects = left(&foreign, &self.adopted);
        objects.extend(left(&missing, &given_up));
        if objects.is_empty() { Ok(()) } else { Err(ReconcileRefusal::Unchosen { objects }) }
    }
}

impl Agent {
    /// Applies the choices to the confirmed resources. Returns the operations that this settles.
    fn take_over(&mut self, chosen: &Chosen, held: Held) -> Vec<Arc<OperationRecord>> {
        let mut confirmed = self.confirmed();
        confirmed.subtract_all(&chosen.given_up());
        confirmed.add_all(&chosen.adopted);
        // The recorded lists were truncated. Clear them, so that the next round starts.
        if confirmed.digest() != held.digest {
            self.status = self.status.with(None);
            return self.refold(confirmed, &[]);
        }
        let upto = self.confirmed_seq.max(held.applied_seq);
        let mut settled = self.fail_upto(upto);
        self.confirmed_seq = upto;
        self.next_seq = self.next_seq.max(upto.next());
        self.status = AgentStatus::Registered;
        self.adopts = Some(Box::new(held));
        settled.extend(self.refold(confirmed, &[]));
        settled
    }

    /// Fails the pending orders through `upto`. Their outcome is unknown, and any effect that they
    /// had is already part of the adopted resources.
    fn fail_upto(&mut self, upto: Seq) -> Vec<Arc<OperationRecord>> {
        let mut failed = Vec::new();
        while let Some((seq, record)) = self.pending.first().filter(|(seq, _)| **seq <= upto) {
            let (seq, record) = (*seq, Arc::clone(record));
            self.pending.remove(&seq);
            if !record.is_settled() {
                let reason = "its agent was reconciled: what it holds was accepted instead";
                failed.push(ended(record, OperationState::Failed, Some(reason.to_owned())));
            }
        }
        failed
    }

    /// Returns the used resources that the total does not contain.
    fn used_and_not_there(&self) -> Vec<Resource> {
        let entries = self.used.entries().filter(|(used, count)| {
            let count = if used.shared { 1 } else { *count };
            let used: Resources = vec![((*used).clone(), count)].into();
            !self.total.contains(&used)
        });
        entries.map(|(used, _)| used.clone()).collect()
    }

    /// Issues an order for a recreated object, with an id derived from its sequence number.
    /// Authorization and validation are skipped: the object passed them when it was first created.
    fn give_again(
        &mut self,
        stamp: &Stamp<'_>,
        operation: &Operation,
    ) -> Result<Arc<OperationRecord>, Rejection> {
        self.has_room()?;
        let operation = self.as_stored(operation)?;
        if !self.used.is_empty() {
            let applies = self.applies(&operation);
            applies.map_err(|short| self.inapplicable(&operation, short, stamp.now.index))?;
        }
        let name = OperationId::parse(format!("{}.{}", self.id, self.next_seq))
            .expect("the id of an agent, a dot and digits are an id");
        let given = self.give(stamp, &name, operation);
        given.map_err(|failed| {
            let (short, operation) = *failed;
            self.inapplicable(&operation, short, stamp.now.index)
        })
    }
}

/// Builds the RESERVE that produces `resource` from the agent's declared resources.
fn reserve(resource: Resource) -> Operation {
    let is_static = |of: &&Reservation| of.kind == ReservationKind::Static;
    let fixed: Stack = resource.reservations.iter().filter(is_static).cloned().collect();
    if resource.reservations.len() - fixed.len() <= 1 {
        return Operation::Reserve { resources: vec![resource], source: Vec::new() };
    }
    let declared = Resource { reservations: fixed, ..resource.clone() };
    Operation::Reserve { resources: vec![resource], source: vec![declared] }
}
