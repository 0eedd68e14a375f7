//! Executes launch orders. Their rows and actions are staged until the batch is durable.

use std::collections::BTreeSet;

use agent_protocol::message::ExecutorExit;
use resources::resource::Resource;
use resources::task::{ExecutorName, Launch, StatusReason, TaskInfo, TaskState};
use resources::types::id::{Seq, TaskId};

use super::event::{ExecutorCommand, ExecutorLaunch, LaunchFacts, RunnerAction, executor_name};
use super::lifecycle::STATUS_UNKNOWN;
use super::row::{ExecutorKind, ExecutorRow, FrameworkRow, StatusRow, TaskName, TaskRow};
use super::{Executor, Phase, Task, Tasks};
use crate::event::VolumeKey;

impl Tasks {
    pub(crate) fn set_launch_facts(&mut self, seq: Seq, facts: LaunchFacts) {
        self.launch_facts.insert(seq, facts);
    }

    /// Drops the facts of launches after `upto`. The driver supplies them again when the orders are
    /// resent.
    pub(crate) fn drop_launch_facts_after(&mut self, upto: Seq) {
        let _dropped = self.launch_facts.split_off(&upto.next());
    }

    /// Returns the reason why the launch order must fail without any effect, if there is one.
    pub(crate) fn rejection_reason(&self, launch: &Launch) -> Option<String> {
        let duplicate = launch.tasks.iter().find(|task| {
            let framework_id = launch.framework_id.clone();
            self.tasks.contains_key(&TaskName { framework_id, task_id: task.task_id.clone() })
        });
        let duplicate =
            duplicate.map(|task| format!("task {} already exists on this agent", task.task_id));
        duplicate.or_else(|| launch.needed().iter().find_map(|resource| self.conflict(resource)))
    }

    /// Names the live user of a non-shared volume or port that a launch needs. Masters avoid such
    /// launches, but may not know the user after a restore or below feature level 10.
    fn conflict(&self, needed: &Resource) -> Option<String> {
        if let Some(key) = VolumeKey::of(needed).filter(|_| !needed.shared) {
            return Some(format!("persistent volume {key} is in use by {}", self.user_of(&key)?));
        }
        if needed.name != "ports" {
            return None;
        }
        let overlaps = |used: &Resource| {
            used.name == needed.name && needed.value.subtract(&used.value) != needed.value
        };
        Some(format!("{needed} is in use by {}", self.find_user(overlaps)?))
    }

    /// Executes a launch. If a task is in `killed`, all tasks are reported killed instead of
    /// started.
    pub(crate) fn launch(&mut self, seq: Seq, launch: &Launch, killed: &BTreeSet<TaskId>) {
        let Some(facts) = self.launch_facts.remove(&seq) else {
            unreachable!("the shell describes each launch before its order")
        };
        if self.is_gone(&launch.framework_id) {
            return;
        }
        let name = executor_name(&launch.framework_id, &launch.executor_id());
        let unshared = self.unshared_volumes(launch);
        self.record_framework(launch, facts);
        for info in &launch.tasks {
            self.record_task(seq, launch, &name, info);
        }
        let names = launch.tasks.iter().map(|task| TaskName {
            framework_id: launch.framework_id.clone(),
            task_id: task.task_id.clone(),
        });
        let names: Vec<TaskName> = names.collect();
        if let Some((state, reason, message)) = self.abort_status(&name, launch, killed) {
            for name in &names {
                let state = if state == TaskState::Killed {
                    state
                } else {
                    self.traits_of(&name.framework_id).or_lost(state)
                };
                self.queue_agent_status(name, state, reason, message);
            }
            // The master counts the executor's resources as used until it hears of an exit.
            if launch.is_executor_new && !self.executors.contains_key(&name) {
                self.staged_exits.push(ExecutorExit { executor: name, status: STATUS_UNKNOWN });
            }
            return;
        }
        match self.executors.get(&name).map(|executor| (executor.row.kind, executor.phase)) {
            None => self.start_executor(seq, &name, launch, facts, unshared),
            Some((ExecutorKind::Custom, Phase::Running)) => {
                for name in &names {
                    if let Some(task) = self.tasks.get_mut(name) {
                        task.status.is_delivered = true;
                    }
                }
                let command = if launch.is_group {
                    ExecutorCommand::LaunchGroup(launch.tasks.clone())
                } else {
                    ExecutorCommand::Launch(Box::new(launch.tasks[0].clone()))
                };
                self.staged_runs.push(RunnerAction::ExecutorCommand(name, command));
            }
            // It receives its tasks when it subscribes.
            Some((ExecutorKind::Custom, _)) => {}
            Some((ExecutorKind::Command | ExecutorKind::Default, _)) => {
                self.staged_runs.push(RunnerAction::Add {
                    executor: name,
                    tasks: launch.tasks.clone(),
                    framework: launch.framework.clone(),
                    unshared,
                });
            }
        }
    }

    /// Returns the terminal status for the tasks if they cannot start. The order still succeeds.
    fn abort_status(
        &self,
        name: &ExecutorName,
        launch: &Launch,
        killed: &BTreeSet<TaskId>,
    ) -> Option<(TaskState, StatusReason, &'static str)> {
        if launch.tasks.iter().any(|task| killed.contains(&task.task_id)) {
            let reason = StatusReason::TaskKilledDuringLaunch;
            return Some((TaskState::Killed, reason, "killed before it was launched"));
        }
        if self.is_retiring {
            let reason = StatusReason::AgentRemoved;
            return Some((TaskState::Dropped, reason, "the agent is shutting down"));
        }
        let terminated = Some((
            TaskState::Dropped,
            StatusReason::ExecutorTerminated,
            "its executor has ended, or is about to",
        ));
        match self.executors.get(name) {
            Some(executor)
                if executor.phase == Phase::Terminating || executor.termination.is_some() =>
            {
                terminated
            }
            Some(_) => None,
            // The master would not account for the resources of a restarted executor.
            None if launch.executor.is_some() && !launch.is_executor_new => terminated,
            None => None,
        }
    }

    fn start_executor(
        &mut self,
        seq: Seq,
        name: &ExecutorName,
        launch: &Launch,
        facts: LaunchFacts,
        unshared: Vec<Resource>,
    ) {
        let row = ExecutorRow {
            kind: facts.kind,
            info: launch.executor.clone(),
            role: launch.role.clone(),
            container: format!("{:016x}-{seq}", self.settings.nonce),
            shutdown_grace: facts.shutdown_grace,
            launched_at: self.clock.wall,
        };
        let phase = match facts.kind {
            ExecutorKind::Custom => Phase::Starting,
            ExecutorKind::Command | ExecutorKind::Default => Phase::Running,
        };
        let executor =
            Executor { row: row.clone(), last_event: 0, phase, deadline: None, termination: None };
        self.executors.insert(name.clone(), executor);
        self.staged.executors.insert(name.clone());
        if phase == Phase::Starting {
            self.set_deadline(name, Some(self.settings.registration_timeout));
        }
        let tasks = match facts.kind {
            ExecutorKind::Custom => Vec::new(),
            ExecutorKind::Command | ExecutorKind::Default => launch.tasks.clone(),
        };
        let (name, framework) = (name.clone(), launch.framework.clone());
        self.staged_runs.push(RunnerAction::Launch(Box::new(ExecutorLaunch {
            name,
            row,
            framework,
            tasks,
            unshared,
        })));
    }

    fn record_framework(&mut self, launch: &Launch, facts: LaunchFacts) {
        let row =
            FrameworkRow { info: launch.framework.clone(), traits: facts.traits, is_gone: false };
        if self.frameworks.get(&launch.framework_id) != Some(&row) {
            self.frameworks.insert(launch.framework_id.clone(), row);
            self.staged.frameworks.insert(launch.framework_id.clone());
        }
    }

    fn record_task(&mut self, seq: Seq, launch: &Launch, executor: &ExecutorName, info: &TaskInfo) {
        let name =
            TaskName { framework_id: launch.framework_id.clone(), task_id: info.task_id.clone() };
        let row = TaskRow {
            info: info.clone(),
            executor_id: executor.executor_id.clone(),
            role: launch.role.clone(),
            launch: seq,
            is_group: launch.is_group,
        };
        let task = Task { row, status: StatusRow::default(), retry: None, kill: None };
        self.tasks.insert(name.clone(), task);
        self.staged.tasks.insert(name);
    }

    /// Returns the launch's volumes that no other task or executor uses.
    fn unshared_volumes(&self, launch: &Launch) -> Vec<Resource> {
        let executor_resources = launch.executor.iter().filter(|_| launch.is_executor_new);
        let executor_resources = executor_resources.flat_map(|executor| &executor.resources);
        let all = executor_resources.chain(launch.tasks.iter().flat_map(|task| &task.resources));
        let is_free = |resource: &&Resource| {
            VolumeKey::of(resource)
                .is_some_and(|key| !resource.shared || self.user_of(&key).is_none())
        };
        all.filter(is_free).cloned().collect()
    }
}
