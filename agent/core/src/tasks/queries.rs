//! Read access to executors and tasks, for registration, the HTTP API and conflict checks.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::task::{ExecutorName, TaskReport};
use resources::types::id::FrameworkId;
use resources::types::time::Timestamp;

use super::row::{ExecutorKind, ExecutorRow, FrameworkRow, StatusRow, TaskName, TaskRow};
use super::{CompletedTask, Executor, Phase, Task, Tasks};
use crate::Core;
use crate::event::VolumeKey;

impl Core {
    /// Returns the row of a current or recently completed task.
    pub fn task_row(&self, name: &TaskName) -> Option<&TaskRow> {
        let completed = || self.tasks.completed_tasks.iter().rfind(|task| task.name == *name);
        self.tasks.tasks.get(name).map(|task| &task.row).or_else(|| Some(&completed()?.row))
    }

    /// Returns the row of a current or recently completed executor.
    pub fn executor_row(&self, name: &ExecutorName) -> Option<&ExecutorRow> {
        let completed = || self.tasks.completed_executors.iter().rfind(|(it, _)| it == name);
        self.tasks.executors.get(name).map(|it| &it.row).or_else(|| Some(&completed()?.1))
    }

    /// Returns the phase of an executor that has not ended.
    pub fn executor_phase(&self, name: &ExecutorName) -> Option<Phase> {
        self.tasks.executors.get(name).map(|executor| executor.phase)
    }
}

impl Tasks {
    /// Returns the tasks that are live or whose terminal status is unacknowledged.
    pub(crate) fn report(&self) -> Vec<TaskReport> {
        let report = |(name, task): (&TaskName, &Task)| TaskReport {
            framework_id: name.framework_id.clone(),
            task_id: name.task_id.clone(),
            state: task.status.state,
            acknowledged: task.status.queue.is_empty().then(|| {
                task.status.last.as_ref().map(|it| it.view().check_results()).unwrap_or_default()
            }),
        };
        self.tasks.iter().map(report).collect()
    }

    /// Returns the executors that frameworks defined. Command executors are implied by their tasks.
    pub(crate) fn named_executors(&self) -> Vec<ExecutorName> {
        let named = |(name, executor): (&ExecutorName, &Executor)| {
            (executor.row.kind != ExecutorKind::Command).then(|| name.clone())
        };
        self.executors.iter().filter_map(named).collect()
    }

    /// Names the task or executor that uses a volume, if any.
    pub(crate) fn user_of(&self, volume: &VolumeKey) -> Option<String> {
        self.find_user(|resource| VolumeKey::of(resource).as_ref() == Some(volume))
    }

    /// Returns the volumes that a live task or an executor holds.
    pub(crate) fn used_volumes(&self) -> BTreeSet<VolumeKey> {
        self.used().filter_map(VolumeKey::of).collect()
    }

    /// Returns the resources of live tasks and of executors.
    pub(crate) fn used(&self) -> impl Iterator<Item = &Resource> {
        let tasks = self.tasks.values().filter(|task| !task.status.state.is_terminal());
        let executors = self.executors.values().filter_map(|executor| executor.row.info.as_ref());
        let held = tasks.flat_map(|task| &task.row.info.resources);
        held.chain(executors.flat_map(|info| &info.resources))
    }

    pub(crate) fn wall_time(&self) -> Timestamp {
        self.clock.wall
    }

    /// Names a live task or an executor that holds a resource matching `predicate`.
    pub(super) fn find_user(&self, predicate: impl Fn(&Resource) -> bool) -> Option<String> {
        let holds = |list: &[Resource]| list.iter().any(&predicate);
        let tasks = self
            .tasks
            .iter()
            .find(|(_, task)| !task.status.state.is_terminal() && holds(&task.row.info.resources));
        let executors = self.executors.iter().find(|(_, executor)| {
            executor.row.info.as_ref().is_some_and(|info| holds(&info.resources))
        });
        tasks
            .map(|(name, _)| format!("task {name}"))
            .or_else(|| executors.map(|(name, _)| format!("executor {name}")))
    }

    /// Returns the frameworks that have a task or executor on this agent.
    pub(crate) fn frameworks(&self) -> &BTreeMap<FrameworkId, FrameworkRow> {
        &self.frameworks
    }
    pub(crate) fn executors(&self) -> impl Iterator<Item = (&ExecutorName, &ExecutorRow)> {
        self.executors.iter().map(|(name, executor)| (name, &executor.row))
    }
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (&TaskName, &TaskRow, &StatusRow)> {
        self.tasks.iter().map(|(name, task)| (name, &task.row, &task.status))
    }
    pub(crate) fn completed_tasks(&self) -> impl Iterator<Item = &CompletedTask> {
        self.completed_tasks.iter()
    }
    pub(crate) fn completed_executors(&self) -> impl Iterator<Item = &(ExecutorName, ExecutorRow)> {
        self.completed_executors.iter()
    }
}
