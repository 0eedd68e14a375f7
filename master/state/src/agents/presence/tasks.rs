//! Updates tasks when their agent becomes unreachable, returns or is removed.

use agent_protocol::message::Registration;
use resources::task::{ExecutorName, StatusReason, TaskState, TaskStatus};
use resources::types::id::{AgentId, FrameworkId, Seq, TaskId};
use resources::types::raw_message::RawMessage;
use std::collections::BTreeMap;

use crate::command::{Code, Effect, Message, Notice, level};
use crate::frameworks::tasks::TaskName;
use crate::{Moment, State};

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
        let is_unreachable = state == TaskState::Unreachable;
        let visible_state = if is_unreachable { framework.lost_as(state) } else { state };
        let Some(task) = framework.tasks.get(&name.task_id) else { return Vec::new() };
        let (reason, message) = (cause.0, Message::from(cause.1).at_level(self.level));
        // An agent reports checks only when they change, so the last status is carried forward.
        let mut status = TaskStatus {
            state: visible_state,
            reason: Some(reason),
            message: Some(message.to_string()),
            unreachable_at: is_unreachable.then_some(now.wall),
            ..task.current_status(now.wall)
        };
        if self.level < level::TASK_STATUSES {
            self.strip_for_old_level(&name.framework_id, &mut status);
        }
        let changed = self.change_task(name, |task| {
            task.state = state;
            task.set_master_status(&status, Some(message));
        });
        let mut effects = changed.unwrap_or_default();
        effects.push(Effect::Notify(name.framework_id.clone(), Box::new(Notice::Task(status))));
        effects
    }

    /// Drops the fields that older masters did not keep, so that their logs replay alike.
    fn strip_for_old_level(&self, framework_id: &FrameworkId, status: &mut TaskStatus) {
        let is_instance = self.is_service_framework(framework_id);
        status.data = RawMessage::default();
        status.healthy = status.healthy.filter(|_| is_instance);
        if !is_instance || self.level < level::LIFE_CYCLE {
            status.wire = RawMessage::default();
        }
    }

    /// Ends all tasks and removes all executors of an agent. `state_of` gives the state of a task
    /// from the order that launched it.
    pub(crate) fn end_all_tasks(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        state_of: impl Fn(Seq) -> TaskState,
        (reason, code): (StatusReason, Code),
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let tasks = self.agent(agent_id).map(|agent| agent.tasks.clone()).unwrap_or_default();
        for (name, launch) in tasks.iter() {
            let message = code.clone().into();
            effects.extend(self.end_task(name, state_of(*launch), reason, message, now.wall));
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
