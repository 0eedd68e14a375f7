//! Updates tasks when their agent becomes unreachable, returns or is removed.

use agent_protocol::message::Registration;
use resources::task::{ExecutorName, StatusReason, TaskState, TaskStatus};
use resources::types::id::{AgentId, FrameworkId, TaskId};
use std::collections::BTreeMap;

use crate::state::command::{Code, Effect, Message, Notice, level};
use crate::state::frameworks::tasks::{TaskName, master_status};
use crate::state::{Moment, State};

/// The terminal status given to all tasks of an agent.
pub(crate) struct TerminalStatus {
    state: TaskState,
    reason: StatusReason,
    message: Code,
}

/// The agent shut down gracefully.
pub(super) const UNREGISTERED: TerminalStatus = TerminalStatus {
    state: TaskState::Gone,
    reason: StatusReason::AgentRemoved,
    message: Code::AgentUnregistered,
};
/// An operator marked the agent gone.
pub(crate) const GONE: TerminalStatus = TerminalStatus {
    state: TaskState::GoneByOperator,
    reason: StatusReason::AgentRemovedByOperator,
    message: Code::AgentGone,
};

impl State {
    /// Marks an agent's live tasks unreachable and notifies their frameworks. The tasks may still
    /// be running, so they keep their resources.
    pub(super) fn mark_tasks_unreachable(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        for name in self.tasks_on(agent_id) {
            let task = self.task(&name.framework_id, &name.task_id);
            if task.is_none_or(|task| task.is_ended()) {
                continue;
            }
            let cause = (StatusReason::AgentRemoved, Code::AgentUnreachable);
            effects.extend(self.set_task_state(&name, TaskState::Unreachable, cause, now));
        }
        effects
    }

    /// Restores unreachable tasks to the state that their agent reports, even for frameworks that
    /// are not partition-aware and were sent TASK_LOST. An unreported task is staging: its launch
    /// is still pending.
    pub(crate) fn restore_unreachable_tasks(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        registration: &Registration,
    ) -> Vec<Effect> {
        let reported = registration.tasks.iter();
        let reported: BTreeMap<(&FrameworkId, &TaskId), TaskState> =
            reported.map(|task| ((&task.framework_id, &task.task_id), task.state)).collect();
        let mut effects = Vec::new();
        for name in self.tasks_on(agent_id) {
            let task = self.task(&name.framework_id, &name.task_id);
            if task.is_none_or(|task| !task.is_unreachable()) {
                continue;
            }
            let reported_state = reported.get(&(&name.framework_id, &name.task_id)).copied();
            let reported_state = reported_state.unwrap_or(TaskState::Staging);
            if reported_state.is_terminal() {
                // The agent will send the terminal update itself and needs it acknowledged.
                effects.extend(self.apply_task_report(&name, |task| task.state = reported_state));
                continue;
            }
            let cause = (StatusReason::AgentReregistered, Code::AgentReturned);
            effects.extend(self.set_task_state(&name, reported_state, cause, now));
        }
        effects
    }

    /// Sets a task's state with a master-generated status and notifies its framework.
    fn set_task_state(
        &mut self,
        name: &TaskName,
        state: TaskState,
        cause: (StatusReason, Code),
        now: Moment,
    ) -> Vec<Effect> {
        let Some(framework) = self.framework(&name.framework_id) else { return Vec::new() };
        let visible_state = match state {
            TaskState::Unreachable => framework.lost_as(state),
            TaskState::Staging
            | TaskState::Starting
            | TaskState::Running
            | TaskState::Killing
            | TaskState::Finished
            | TaskState::Failed
            | TaskState::Killed
            | TaskState::Error
            | TaskState::Lost
            | TaskState::Dropped
            | TaskState::Gone
            | TaskState::GoneByOperator
            | TaskState::Unknown => state,
        };
        let Some(task) = framework.tasks.get(&name.task_id) else { return Vec::new() };
        let (reason, message) = (cause.0, Message::from(cause.1).at_level(self.level));
        // An agent reports checks only when they change, so a service needs their results kept.
        let is_instance = self.service_of(&name.framework_id).is_some();
        let keeps_readiness = is_instance && self.level >= level::LIFE_CYCLE;
        let known = task.status().filter(|_| keeps_readiness);
        let status = TaskStatus {
            wire: known.map(|it| it.wire.into()).unwrap_or_default(),
            healthy: task.status().and_then(|known| known.healthy).filter(|_| is_instance),
            agent_id: Some(task.agent_id.clone()),
            executor_id: task.executor_id.clone(),
            unreachable_at: (state == TaskState::Unreachable).then_some(now.wall),
            ..master_status(
                name.task_id.clone(),
                visible_state,
                reason,
                message.to_string(),
                now.wall,
            )
        };
        let changed = self.change_task(name, |task| {
            task.state = state;
            task.set_master_status(&status, Some(message));
        });
        let mut effects = changed.unwrap_or_default();
        effects.push(Effect::Notify(name.framework_id.clone(), Box::new(Notice::Task(status))));
        effects
    }

    /// Ends all tasks and removes all executors of an agent.
    pub(crate) fn end_all_tasks(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        terminal: &TerminalStatus,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        for name in self.tasks_on(agent_id) {
            let message = terminal.message.clone().into();
            effects.extend(self.end_task(
                &name,
                terminal.state,
                terminal.reason,
                message,
                now.wall,
            ));
        }
        let executors = self.agent(agent_id).map(|agent| agent.executors.keys().cloned());
        let executors: Vec<ExecutorName> = executors.into_iter().flatten().collect();
        for name in &executors {
            self.remove_executor(agent_id, name);
        }
        effects
    }

    fn tasks_on(&self, agent_id: &AgentId) -> Vec<TaskName> {
        let agent = self.agent(agent_id);
        agent.map(|agent| agent.tasks.keys().cloned().collect()).unwrap_or_default()
    }
}
