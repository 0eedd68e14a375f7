//! Adds, changes and removes tasks and executors, keeping the records of their framework and their
//! agent consistent.

use std::sync::Arc;

use resources::task::{ExecutorName, StatusReason, TaskState, TaskStatus};
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::{Executor, Task, TaskName, TaskRow, master_status};
use crate::State;
use crate::agents::Agent;
use crate::command::{Change, Effect, Message, Notice, level};
use crate::frameworks::Framework;

impl Framework {
    /// Adds a task. Tasks with similar ids usually have the same definition, which is then shared.
    pub(crate) fn add_task(&mut self, row: TaskRow) -> Arc<Task> {
        let mut task = Task::from(row);
        if let Some(sibling) = self.tasks.near(&task.task_id) {
            task.share_with(sibling);
        }
        self.add_agent_ref(&task.agent_id);
        self.unreachable_tasks += usize::from(task.is_unreachable());
        let task = Arc::new(task);
        self.tasks.insert(task.task_id.clone(), Arc::clone(&task));
        task
    }
    /// Counts one more task or executor on an agent.
    pub(crate) fn add_agent_ref(&mut self, agent_id: &AgentId) {
        let count = self.agents.get(agent_id).copied().unwrap_or_default();
        self.agents.insert(agent_id.clone(), count + 1);
    }
    fn remove_agent_ref(&mut self, agent_id: &AgentId) {
        match self.agents.get_mut(agent_id) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => {
                self.agents.remove(agent_id);
            }
        }
    }
}

impl Agent {
    /// Adds a task and, unless it has ended, its resource usage.
    pub(crate) fn add_task(&mut self, task: &Task) {
        self.tasks.insert(task.full_name(), task.launch);
        if !task.is_ended() {
            self.add_usage((&task.framework_id, &task.role), &task.resources);
        }
    }
    /// Adds an executor and its resource usage.
    pub(crate) fn add_executor(&mut self, executor: Arc<Executor>) {
        self.add_usage((&executor.framework_id, &executor.role), &executor.info.resources);
        self.executors.insert_mut(executor.name(), executor);
    }
}

impl State {
    /// Modifies a task and returns the resulting effects, or `None` if it is unknown. A task's
    /// resources are freed when it ends, without waiting for the acknowledgement.
    pub(crate) fn change_task(
        &mut self,
        name: &TaskName,
        change: impl FnOnce(&mut Task),
    ) -> Option<Vec<Effect>> {
        let instance = self.before_task_change(name);
        let framework = Arc::make_mut(self.frameworks.by_id.get_mut(&name.framework_id)?);
        let slot = framework.tasks.get_mut(&name.task_id)?;
        let task = Arc::make_mut(slot);
        let before = task.state;
        let running_since =
            task.status().filter(|it| it.state == TaskState::Running).map(|it| it.at);
        framework.unreachable_tasks -= usize::from(task.is_unreachable());
        change(task);
        framework.unreachable_tasks += usize::from(task.is_unreachable());
        let (task, mut effects) = (Arc::clone(slot), Vec::new());
        self.on_task_changed(instance.as_ref(), &task, running_since);
        if task.state != before {
            effects.push(Effect::Change(Change::TaskUpdated(Arc::clone(&task))));
        }
        if task.is_ended() && !before.is_terminal() {
            if let Some(agent) = self.agent_mut(&task.agent_id) {
                agent.remove_usage((&task.framework_id, &task.role), &task.resources);
            }
            if task.executor_id.is_some() {
                effects.extend(self.stop_idle_executor(&task.agent_id, &task.executor_name()));
            }
            effects.push(Effect::CapacityChanged(task.agent_id.clone()));
        }
        Some(effects)
    }

    /// Ends a task with a master-generated status. That status is sent once and never acknowledged,
    /// so the task is completed immediately. If `state` is TASK_UNREACHABLE, the history has the
    /// task as TASK_LOST, and the caller must record it as stopping.
    pub(crate) fn end_task(
        &mut self,
        name: &TaskName,
        state: TaskState,
        reason: StatusReason,
        message: Message,
        wall: Timestamp,
    ) -> Vec<Effect> {
        let Some(framework) = self.framework(&name.framework_id) else { return Vec::new() };
        let Some(task) = framework.tasks.get(&name.task_id) else { return Vec::new() };
        let message = message.at_level(self.level);
        let visible_state = framework.lost_as(state);
        let is_unreachable = visible_state == TaskState::Unreachable && !task.is_ended();
        let mut status = if !task.is_ended() {
            let state = if is_unreachable { TaskState::Lost } else { visible_state };
            master_status(name.task_id.clone(), state, reason, message.to_string(), wall)
        } else if self.level >= level::TASK_STATUSES {
            // The agent has reported the end, but the last status may be an earlier one.
            TaskStatus { state: task.state, unreachable_at: None, ..task.current_status(wall) }
        } else {
            task.current_status(wall)
        };
        status.agent_id = Some(task.agent_id.clone());
        status.executor_id.clone_from(&task.executor_id);
        let changed = self.change_task(name, |task| {
            if !task.is_ended() {
                task.state = status.state;
            }
            task.set_master_status(&status, status.message.is_some().then_some(message));
        });
        if is_unreachable {
            (status.state, status.unreachable_at) = (visible_state, Some(wall));
        }
        let mut effects = changed.unwrap_or_default();
        effects.push(Effect::Notify(name.framework_id.clone(), Box::new(Notice::Task(status))));
        self.complete_task(name);
        effects
    }

    /// Moves an ended task to its framework's completed tasks.
    pub(super) fn complete_task(&mut self, name: &TaskName) {
        let Some(framework) = self.frameworks.by_id.get_mut(&name.framework_id).map(Arc::make_mut)
        else {
            return;
        };
        let Some(task) = framework.tasks.get(&name.task_id).cloned() else { return };
        framework.tasks.remove(&name.task_id);
        framework.unreachable_tasks -= usize::from(task.is_unreachable());
        framework.remove_agent_ref(&task.agent_id);
        framework.add_completed_task(Arc::clone(&task));
        if let Some(agent) = self.agent_mut(&task.agent_id) {
            agent.tasks.remove(name);
        }
    }

    /// Removes an executor and frees its own resources. Returns whether it existed.
    pub(crate) fn remove_executor(&mut self, agent_id: &AgentId, name: &ExecutorName) -> bool {
        let Some(agent) = self.agent_mut(agent_id) else { return false };
        let Some(executor) = agent.executors.get(name).cloned() else { return false };
        agent.executors.remove_mut(name);
        agent.remove_usage((&executor.framework_id, &executor.role), &executor.info.resources);
        if let Some(framework) = self.frameworks.by_id.get_mut(&name.framework_id) {
            Arc::make_mut(framework).remove_agent_ref(agent_id);
        }
        true
    }

    /// Moves an agent's tasks and executors to its new id.
    pub(crate) fn move_tasks(&mut self, agent: &Agent, old: &AgentId, new: &AgentId) {
        let move_one = |framework: &mut Framework| {
            framework.remove_agent_ref(old);
            framework.add_agent_ref(new);
        };
        for name in agent.tasks.keys() {
            let Some(framework) = self.frameworks.by_id.get_mut(&name.framework_id) else {
                continue;
            };
            let framework = Arc::make_mut(framework);
            move_one(framework);
            if let Some(task) = framework.tasks.get_mut(&name.task_id) {
                Arc::make_mut(task).move_to(new.clone());
            }
        }
        for name in agent.executors.keys() {
            if let Some(framework) = self.frameworks.by_id.get_mut(&name.framework_id) {
                move_one(Arc::make_mut(framework));
            }
        }
    }
}
