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

use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::resource::{Reservation, ReservationKind, Resource};
use resources::set::Resources;
use resources::types::id::{AgentId, LogIndex, OperationId, Principal, Seq};
use resources::types::time::Timestamp;

use super::DiskState;
use crate::agents::confirm::with_final_state;
use crate::agents::{Agent, AgentStatus};
use crate::command::records::{OperationRecord, OrderContext};
pub use crate::command::rejection::ReconcileRefusal;
use crate::command::rejection::Rejection;
use crate::command::{Change, Code, Command, Effect, Response};
use crate::frameworks::tasks::dedup_capacity_changes;
pub use crate::values::Choice;
use crate::values::OperationState;
use crate::{Moment, State};

impl State {
    /// Changes an agent's record to match its disk, according to the operator's choices. Works on a
    /// copy of the state, so that a rejection changes nothing.
    pub(crate) fn reconcile(
        &mut self,
        now: Moment,
        command: &Command,
        agent_id: &AgentId,
        disk_state: DiskState,
        choices: &[Choice],
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let mut next = self.clone();
        let principal = command.principal.as_ref();
        let effects = next.apply_choices(now, principal, agent_id, disk_state, choices)?;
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
        disk_state: DiskState,
        choices: &[Choice],
    ) -> Result<(), Rejection> {
        let now = Moment { index: LogIndex(0), clock: self.clock, wall: Timestamp::default() };
        self.clone().apply_choices(now, None, agent_id, disk_state, choices).map(|_| ())
    }

    fn apply_choices(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        disk_state: DiskState,
        choices: &[Choice],
    ) -> Result<Vec<Effect>, Rejection> {
        let refuse = |refusal| Rejection::Reconcile { agent_id: agent_id.clone(), refusal };
        // The operator chose for one state of the disk. If the agent has reported another since, or
        // a difference has no choice, nothing is guessed.
        let choice_set = ChoiceSet::new(choices);
        choice_set.check(&self.known_agent(agent_id)?.status, disk_state).map_err(refuse)?;
        let level = self.level;
        let agent = self.agent_mut(agent_id).expect("looked up above");
        let settled = agent.adopt_disk_state(&choice_set, disk_state);
        // Conditional writes that were based on the old resources must fail.
        agent.bump_version(now.index);
        let settled = agent.set_settled_at(settled, now.wall, level);
        let is_in_sync = agent.status == AgentStatus::Registered;
        let mut effects = vec![Effect::Change(Change::AgentUpdated(agent_id.clone()))];
        effects.extend(self.record_settled(settled));
        let agent = self.agent_mut(agent_id).expect("looked up above");
        // Forgetting what a task uses would let the same resources be offered twice.
        let objects = agent.used_but_missing();
        if !objects.is_empty() {
            return Err(refuse(ReconcileRefusal::InUse { objects }));
        }
        // The agent must learn its new sequence number, or send its total for the next round.
        // The event history reports the choices at this position among the effects.
        effects.push(Effect::Resync(agent_id.clone()));
        // Orders can be numbered only once both sides agree on the sequence.
        if is_in_sync {
            let context = OrderContext {
                now,
                level: self.level,
                principal,
                transaction_id: None,
                framework: None,
            };
            for object in &choice_set.recreated {
                let issued = self.recreate(&context, agent_id, object)?;
                effects.extend(issued.into_iter().map(Effect::Order));
            }
        }
        effects.extend(self.on_agent_reconciled(agent_id, choices));
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        Ok(dedup_capacity_changes(effects))
    }

    /// Issues the orders that recreate an object: RESERVE if needed, then CREATE for a volume.
    fn recreate(
        &mut self,
        context: &OrderContext<'_>,
        agent_id: &AgentId,
        object: &Resource,
    ) -> Result<Vec<Arc<OperationRecord>>, Rejection> {
        let agent = self.agents.by_id.get_mut(agent_id).expect("the caller looked up the agent");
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
        let mut issued = Vec::new();
        for operation in operations {
            let record = agent.reissue(context, &operation)?;
            self.operations.records.put(Arc::clone(&record));
            issued.push(record);
        }
        Ok(issued)
    }
}

/// Choices grouped by kind.
#[derive(Default)]
struct ChoiceSet {
    adopted: Resources,
    forgotten: Resources,
    recreated: Vec<Resource>,
}

impl ChoiceSet {
    fn new(choices: &[Choice]) -> Self {
        let mut choice_set = Self::default();
        for choice in choices {
            match choice {
                Choice::Adopt(object) => choice_set.adopted.add(object),
                Choice::Forget(object) => choice_set.forgotten.add(object),
                Choice::Recreate(object) => choice_set.recreated.push(object.clone()),
            }
        }
        choice_set
    }

    /// Returns the objects to remove from the log, including those that are then recreated.
    fn removed(&self) -> Resources {
        let mut removed = self.forgotten.clone();
        self.recreated.iter().for_each(|object| removed.add(object));
        removed
    }

    /// Checks that each recorded difference has exactly one choice.
    fn check(&self, status: &AgentStatus, expected: DiskState) -> Result<(), ReconcileRefusal> {
        if *status == AgentStatus::Registered {
            return Err(ReconcileRefusal::InSync);
        }
        let difference = status.difference().ok_or(ReconcileRefusal::TotalUnknown)?;
        if difference.disk_state != expected {
            return Err(ReconcileRefusal::Stale { found: difference.disk_state });
        }
        let foreign: Resources = difference.foreign.into_iter().collect();
        let missing: Resources = difference.missing.into_iter().collect();
        let removed = self.removed();
        let remainder = |all: &Resources, choice_set: &Resources| {
            let mut remainder = all.clone();
            remainder.subtract_all(choice_set);
            remainder.iter().cloned().collect::<Vec<_>>()
        };
        let mut objects = remainder(&self.adopted, &foreign);
        objects.extend(remainder(&removed, &missing));
        if !objects.is_empty() {
            return Err(ReconcileRefusal::UnexpectedChoices { objects });
        }
        objects = remainder(&foreign, &self.adopted);
        objects.extend(remainder(&missing, &removed));
        if objects.is_empty() { Ok(()) } else { Err(ReconcileRefusal::MissingChoices { objects }) }
    }
}

impl Agent {
    /// Applies the choices to the confirmed resources. Returns the operations that this settles.
    fn adopt_disk_state(
        &mut self,
        choice_set: &ChoiceSet,
        disk_state: DiskState,
    ) -> Vec<Arc<OperationRecord>> {
        let mut confirmed = self.confirmed();
        confirmed.subtract_all(&choice_set.removed());
        confirmed.add_all(&choice_set.adopted);
        // The recorded lists were truncated. Clear them, so that the next round starts.
        if confirmed.digest() != disk_state.digest {
            self.status = self.status.with_difference(None);
            return self.refold(confirmed, &[]);
        }
        // After a restore, all pending orders were decided without knowing the agent's disk.
        let decided = if self.is_unreconciled() { self.last_issued() } else { self.confirmed_seq };
        // Continue above every number that either side has used, so that none names two orders.
        let upto = decided.max(disk_state.applied_seq);
        let mut settled = self.fail_upto(upto);
        self.confirmed_seq = upto;
        self.next_seq = self.next_seq.max(upto.next());
        self.status = AgentStatus::Registered;
        // Until the agent hears of this, it registers with its old number. Remembering that state
        // keeps it from counting as regressed again.
        self.adopted = Some(Box::new(disk_state));
        // Later orders were checked against the old resources. Those that no longer fit fail.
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
                let reason = Code::Reconciled.into();
                failed.push(with_final_state(record, OperationState::Failed, Some(reason)));
            }
        }
        failed
    }

    /// Returns the used resources that the total does not contain.
    fn used_but_missing(&self) -> Vec<Resource> {
        let entries = self.used.entries().filter(|(used, count)| {
            let count = if used.shared { 1 } else { *count };
            let used: Resources = vec![((*used).clone(), count)].into();
            !self.total.contains(&used)
        });
        entries.map(|(used, _)| used.clone()).collect()
    }

    /// Issues an order for a recreated object, with an id derived from its sequence number.
    /// Authorization and validation are skipped: the object passed them when it was first created.
    fn reissue(
        &mut self,
        context: &OrderContext<'_>,
        operation: &Operation,
    ) -> Result<Arc<OperationRecord>, Rejection> {
        self.check_pending_limit()?;
        let operation = self.as_stored(operation)?;
        if !self.used.is_empty() {
            let applies = self.check_applicable(&operation);
            applies.map_err(|error| self.rejection_for(&operation, error, context.now.index))?;
        }
        let operation_id = OperationId::parse(format!("{}.{}", self.id, self.next_seq))
            .expect("the id of an agent, a dot and digits are an id");
        let issued = self.issue(context, &operation_id, operation);
        issued.map_err(|failed| {
            let (error, operation) = *failed;
            self.rejection_for(&operation, error, context.now.index)
        })
    }
}

/// Builds the RESERVE that produces `resource` from the agent's declared resources.
fn reserve(resource: Resource) -> Operation {
    let is_static = |level: &&Reservation| level.kind == ReservationKind::Static;
    let static_stack: Stack = resource.reservations.iter().filter(is_static).cloned().collect();
    if resource.reservations.len() - static_stack.len() <= 1 {
        return Operation::Reserve { resources: vec![resource], source: Vec::new() };
    }
    let declared = Resource { reservations: static_stack, ..resource.clone() };
    Operation::Reserve { resources: vec![resource], source: vec![declared] }
}
