//! Dispatches the effects of applied entries, in log order, to agents, frameworks, the allocator
//! and callers that wait for an operation.

use std::collections::BTreeMap;

use agent_protocol::message::{Instruction, Order};
use resources::types::id::{AgentId, FrameworkId, OperationId};
use resources::types::time::Timestamp;

use crate::hooks;
use crate::leader::core::Core;
use crate::leader::core::frameworks::timeout_warning;
use crate::leader::types::event::{Action, WaiterId};
use crate::leader::types::request::WaitError;
use crate::leader::types::scheduler::SchedulerEvent;
use crate::state::State;
use crate::state::command::{Change, Effect};
use crate::state::operations::{OperationState, name};

impl Core {
    pub(crate) fn applied(
        &mut self,
        state: &State,
        effects: Vec<Effect>,
        now: Timestamp,
    ) -> Vec<Action> {
        if self.term().is_none() {
            return Vec::new();
        }
        let mut orders: BTreeMap<AgentId, Vec<Order>> = BTreeMap::new();
        let mut instructions: Vec<(AgentId, Instruction)> = Vec::new();
        let mut shut_down: Vec<AgentId> = Vec::new();
        let mut actions = Vec::new();
        for effect in effects {
            match effect {
                Effect::Order(record) => {
                    self.offers.capacity_changed(&record.agent_id);
                    orders.entry(record.agent_id.clone()).or_default().push(record.order());
                }
                Effect::Acknowledge(agent_id, upto) => {
                    self.offers.capacity_changed(&agent_id);
                    actions.extend(self.sessions.acknowledge(&agent_id, upto));
                }
                Effect::CountRefusal(name, outcome) => self.counts.record_refusal(name, outcome),
                Effect::CapacityChanged(agent_id) => self.offers.capacity_changed(&agent_id),
                Effect::Resync(agent_id) => actions.extend(self.sessions.resync(state, &agent_id)),
                Effect::Instruct(agent_id, instruction) => {
                    instructions.push((agent_id, hooks::with_stop_notice(state, *instruction)))
                }
                Effect::Notify(framework_id, notice) => {
                    actions.extend(self.notify(&framework_id, *notice, now));
                }
                // Deferred, so that the agent receives its instructions before its session closes.
                Effect::Change(Change::AgentShutDown(agent_id)) => shut_down.push(agent_id),
                Effect::Change(change) => actions.extend(self.on_change(state, change, now)),
            }
        }
        actions.extend(self.sessions.send_orders(state, orders));
        let instructions = instructions.into_iter();
        actions.extend(
            instructions.filter_map(|(id, it)| self.sessions.instruct_or_defer(state, &id, it)),
        );
        for agent_id in shut_down {
            actions.extend(self.agent_shut_down(&agent_id));
        }
        actions
    }

    fn framework_removed(
        &mut self,
        state: &State,
        framework_id: &FrameworkId,
        now: Timestamp,
    ) -> Vec<Action> {
        self.offers.framework_removed(framework_id);
        let acks = self.tasks.framework_removed(framework_id).into_iter();
        let acks = acks.filter(|_| state.defers_release());
        let mut actions: Vec<Action> =
            acks.filter_map(|(id, ack)| self.sessions.instruct(&id, ack)).collect();
        self.status_retries.remove_framework(framework_id);
        self.counts.by_framework.remove_mut(framework_id);
        actions.extend(self.frameworks.on_removed(framework_id));
        actions.extend(timeout_warning(state, framework_id, now));
        actions
    }

    fn on_change(&mut self, state: &State, change: Change, now: Timestamp) -> Vec<Action> {
        self.counts.record_change(&change, |agent_id| self.sessions.has_registered(agent_id));
        match change {
            Change::OperationSettled(operation_id, outcome) => {
                self.operation_settled(state, &operation_id, outcome, now)
            }
            Change::AgentSuperseded { old, new } => {
                let mut actions: Vec<Action> =
                    self.sessions.force_reregistration(&old).into_iter().collect();
                for agent_id in [old, new] {
                    actions.extend(self.agent_changed(state, &agent_id, now));
                }
                actions
            }
            Change::AgentAdded(agent_id, _)
            | Change::AgentUpdated(agent_id)
            | Change::AgentAway(agent_id)
            | Change::AgentReturned(agent_id, _)
            | Change::AgentForgotten(agent_id)
            | Change::AgentUnregistered(agent_id) => self.agent_changed(state, &agent_id, now),
            Change::AgentUnreachable(agent_id) => {
                // Close any remaining session so that the agent re-registers, unless it already
                // has.
                let is_still_unreachable =
                    state.agent(&agent_id).is_some_and(|agent| !agent.is_counted());
                let closed = is_still_unreachable
                    .then(|| self.sessions.force_reregistration(&agent_id))
                    .flatten();
                let changed = self.agent_changed(state, &agent_id, now);
                closed.into_iter().chain(changed).collect()
            }
            Change::AgentGone(agent_id) => {
                let mut actions = self.sessions.reject_gone(&agent_id);
                actions.extend(self.agent_changed(state, &agent_id, now));
                actions
            }
            Change::FrameworkUpdated(framework_id) => self.framework_updated(state, &framework_id),
            Change::FrameworkRemoved(framework_id) => {
                self.framework_removed(state, &framework_id, now)
            }
            Change::TaskUpdated(task) => {
                self.counts.record_task_state(task.state);
                Vec::new()
            }
            Change::QuotaUpdated(roles) => self.quota_updated(state, &roles),
            Change::QuotaSet(roles) => self.quota_set(state, &roles),
            Change::WeightsUpdated(roles) => self.weights_updated(state, &roles),
            Change::GuardUpdated(_) => self.guard_updated(state),
            Change::MaintenanceScheduled(agents) => self.maintenance_scheduled(&agents),
            Change::ClusterFormed(_)
            | Change::AgentShutDown(_)
            | Change::MachinesUp(_)
            | Change::LeaderAnnounced(..)
            | Change::ReservationGone { .. }
            | Change::VolumeGone { .. }
            | Change::TransactionUpdated(..)
            | Change::FrameworkSubscribed(_)
            | Change::FrameworkDisconnected(_)
            | Change::TaskAdded(..)
            | Change::AclsReplaced
            | Change::LeaseExpiring(_)
            | Change::SafeguardChanged(_)
            | Change::CopyChanged(_)
            | Change::LossRecorded(_)
            | Change::LossCleared(_)
            | Change::PurgeStarted(..)
            | Change::PurgeAgentFinished(..)
            | Change::PurgeCancelled(_)
            | Change::AlarmRaised(_) => Vec::new(),
        }
    }

    /// Rescinds the offers for roles that the framework dropped, and keeps the others.
    fn framework_updated(&mut self, state: &State, framework_id: &FrameworkId) -> Vec<Action> {
        let invalidated = self.offers.withdraw_for_dropped_roles(state, framework_id);
        let mut actions = self.notify_rescinded(invalidated);
        self.sync_framework(state, framework_id);
        let framework = state.framework(framework_id);
        if let Some((stream, framework)) = self.frameworks.stream(framework_id).zip(framework) {
            actions.push(stream.send(SchedulerEvent::Updated(framework.info.clone())));
        }
        actions
    }
}

/// Callers that wait for an operation to complete.
impl Core {
    pub(crate) fn wait_arrived(
        &mut self,
        state: &State,
        waiter_id: WaiterId,
        operation_id: OperationId,
    ) -> Vec<Action> {
        let answer = match state.operation(&operation_id) {
            Some(record) if record.is_settled() => Ok(record.clone()),
            _ if self.term().is_none() => Err(WaitError::LeadershipLost),
            None => Err(WaitError::UnknownOperation),
            Some(_) => {
                self.waiters.entry(operation_id).or_default().push(waiter_id);
                return Vec::new();
            }
        };
        vec![Action::AnswerWait(waiter_id, Box::new(answer))]
    }

    pub(crate) fn wait_ended(&mut self, waiter_id: WaiterId, operation_id: &OperationId) {
        if let Some(waiters) = self.waiters.get_mut(operation_id) {
            waiters.retain(|waiter| *waiter != waiter_id);
            if waiters.is_empty() {
                self.waiters.remove(operation_id);
            }
        }
    }

    fn operation_settled(
        &mut self,
        state: &State,
        operation_id: &OperationId,
        outcome: OperationState,
        now: Timestamp,
    ) -> Vec<Action> {
        let record = state.operation(operation_id);
        if let Some(record) = record {
            self.counts.record_outcome(name(&record.operation), outcome);
            self.sessions.operation_settled(record, now);
        }
        // Return early: there is rarely a waiter, and the record is expensive to clone.
        let Some(waiters) = self.waiters.remove(operation_id) else { return Vec::new() };
        let answer = record.cloned().ok_or(WaitError::UnknownOperation);
        let reply = |id| Action::AnswerWait(id, Box::new(answer.clone()));
        waiters.into_iter().map(reply).collect()
    }
}
