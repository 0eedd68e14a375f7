//! LAUNCH and LAUNCH_GROUP steps of an ACCEPT. A launch removes its resources from the remaining
//! offers, except for shared volumes, which any number of tasks may use.
//!
//! An executor uses no shared volume, and a task does not mix revocable and non-revocable amounts
//! of one resource. An invalid or unauthorized launch yields TASK_ERROR with REASON_TASK_INVALID or
//! REASON_TASK_UNAUTHORIZED, or with their TASK_GROUP forms for every task of a group.

use std::collections::BTreeSet;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::{ExecutorInfo, ExecutorName, Launch, StatusReason, TaskInfo, TaskState};
use resources::types::id::{ExecutorId, TaskId};
use resources::types::truncate;

use super::AcceptApplier;
use crate::agents::Agent;
use crate::command::accept::{LaunchedTask, TaskRefusal};
use crate::command::refusal::Cause;
use crate::command::rejection::{Rejection, list};
use crate::command::{Change, Effect, Notice, level, limits};
use crate::frameworks::tasks::{Executor, TaskRow, launched_processes, master_status};

impl AcceptApplier<'_> {
    /// Launches one task or sends its framework an error status. Only a fault aborts the ACCEPT.
    pub(super) fn launch(&mut self, launched: &LaunchedTask) -> Result<(), Rejection> {
        let LaunchedTask { task, executor, refused } = launched;
        let tasks = std::slice::from_ref(task);
        if let Some(refusal) = refused {
            self.record_refusal(Cause::Verbatim(refusal.message.clone()));
            self.refuse_tasks(tasks, executor.as_ref(), refusal);
            return Ok(());
        }
        if self.is_retry(task) {
            self.send_current_status(task);
            return Ok(());
        }
        let launch = self.build_launch(executor.clone(), tasks.to_vec(), false);
        self.try_launch(launch, StatusReason::TaskInvalid)
    }

    /// Launches all tasks of a group, or none.
    pub(super) fn launch_group(
        &mut self,
        executor: &ExecutorInfo,
        tasks: &[TaskInfo],
        refused: Option<&TaskRefusal>,
    ) -> Result<(), Rejection> {
        if let Some(refusal) = refused {
            self.record_refusal(Cause::Verbatim(refusal.message.clone()));
            self.refuse_tasks(tasks, Some(executor), refusal);
            return Ok(());
        }
        if tasks.is_empty() {
            return Ok(());
        }
        if tasks.iter().all(|task| self.is_retry(task)) {
            tasks.iter().for_each(|task| self.send_current_status(task));
            return Ok(());
        }
        let launch = self.build_launch(Some(executor.clone()), tasks.to_vec(), true);
        self.try_launch(launch, StatusReason::TaskGroupInvalid)
    }

    /// Returns whether this exact task already exists, which makes the launch a retry.
    fn is_retry(&self, info: &TaskInfo) -> bool {
        self.framework.tasks.get(&info.task_id).is_some_and(|task| {
            let set = |list: &[Resource]| list.iter().collect::<Resources>();
            task.agent_id == self.agent.id
                && task.full_info() == info.wire
                && set(&task.resources) == set(&info.resources)
        })
    }

    fn send_current_status(&mut self, info: &TaskInfo) {
        if let Some(task) = self.framework.tasks.get(&info.task_id) {
            let notice = Notice::Task(task.current_status(self.now.wall));
            self.effects.push(Effect::Notify(self.framework.id.clone(), Box::new(notice)));
        }
    }

    fn build_launch(
        &self,
        executor: Option<ExecutorInfo>,
        tasks: Vec<TaskInfo>,
        is_group: bool,
    ) -> Launch {
        let is_executor_new = executor.as_ref().is_some_and(|executor| {
            !self.agent.executors.contains_key(&self.executor_name(&executor.executor_id))
        });
        Launch {
            framework_id: self.framework.id.clone(),
            framework: self.framework_info.clone(),
            role: self.accept.role.clone(),
            executor,
            is_executor_new,
            tasks,
            is_group,
        }
    }

    fn executor_name(&self, executor_id: &ExecutorId) -> ExecutorName {
        let framework_id = self.framework.id.clone();
        ExecutorName { framework_id, executor_id: executor_id.clone() }
    }

    fn try_launch(&mut self, launch: Launch, reason: StatusReason) -> Result<(), Rejection> {
        if let Err((cause, message)) = self.check(&launch) {
            self.record_refusal(cause);
            let refusal = TaskRefusal { reason, message };
            self.refuse_tasks(&launch.tasks, launch.executor.as_ref(), &refusal);
            return Ok(());
        }
        if let Some((cause, message)) = self.blocking_reason(&launch) {
            self.record_refusal(cause);
            let executor = launch.executor.as_ref();
            let state = self.framework.lost_as(TaskState::Dropped);
            for task in &launch.tasks {
                let cause = (StatusReason::InvalidOffers, message.clone());
                self.send_task_status(&task.task_id, executor, state, cause);
            }
            return Ok(());
        }
        let operation = Operation::Launch(Box::new(launch.clone()));
        let needed = launch.needed();
        self.remaining.subtract_all(&needed.filter(|resource| !resource.shared));
        self.shared.add_all(&needed.filter(|resource| resource.shared));
        let order_id = self.next_order_id();
        let record = self.issue_order(&order_id, None, operation)?;
        self.state.on_launch_issued(Arc::make_mut(&mut self.agent), &record);
        self.record_launch(launch, record.seq);
        Ok(())
    }

    /// Returns the reason that the agent cannot take a valid launch now, if any.
    fn blocking_reason(&self, launch: &Launch) -> Option<(Cause, String)> {
        if let Err(overloaded) = self.agent.check_pending_limit() {
            let message = overloaded.to_string();
            return Some((Cause::Rejected(Box::new(overloaded)), message));
        }
        if let Some(reason) = self.unusable_volume(launch) {
            return Some((Cause::VolumeUnusable, reason));
        }
        if self.agent.stopping.is_empty() {
            return None;
        }
        // The agent's reports for two processes with the same id would be ambiguous.
        let process = launched_processes(launch).find(|process| self.agent.is_stopping(process))?;
        let message =
            format!("{process} is still stopping on this agent; launch again when it has ended");
        Some((Cause::StillStopping, message))
    }

    /// Describes a volume of a launch that has ceased to be current since it was offered.
    fn unusable_volume(&self, launch: &Launch) -> Option<String> {
        if self.state.level < level::COPY_STATES {
            return None;
        }
        let executor = launch.executor.iter().flat_map(|it| it.resources.iter());
        let mut all = launch.tasks.iter().flat_map(|it| it.resources.iter()).chain(executor);
        all.find_map(|resource| {
            let id = resource.volume_id()?;
            let obstacle = self.state.launch_obstacle(&self.agent, resource)?;
            Some(format!("volume {id} {obstacle}"))
        })
    }

    /// Checks task ids, the executor, and that the remaining offers cover the launch.
    fn check(&self, launch: &Launch) -> Result<(), (Cause, String)> {
        let mut ids: BTreeSet<&TaskId> = BTreeSet::new();
        for task in &launch.tasks {
            if self.framework.tasks.contains_key(&task.task_id) || !ids.insert(&task.task_id) {
                let message = format!("task has the duplicate ID '{}'", task.task_id);
                return Err((Cause::TaskIdInUse, message));
            }
        }
        self.check_executor(launch).map_err(|message| (Cause::ExecutorIdInUse, message))?;
        let needed = launch.needed();
        if self.remaining.contains(&needed) {
            return Ok(());
        }
        let (wanted, available) =
            (self.format_resources(&needed), self.format_resources(&self.remaining));
        let message = format!("task wants more resources ({wanted}) than available ({available})");
        Err((Cause::ExceedsOffers, message))
    }

    /// Formats a set for a status message. Every rejected task gets a copy, so it must stay short.
    fn format_resources(&self, set: &Resources) -> String {
        if self.state.level() < level::HARDENING || set.is_empty() {
            return list(&set.iter().cloned().collect::<Vec<_>>());
        }
        let mut resources = set.iter();
        let first = resources.by_ref().take(limits::BLOCKING_OBJECTS_MAX);
        let mut parts: Vec<String> = first.map(|it| truncate::resource(it).to_string()).collect();
        parts.extend(resources.next().map(|_| "…".to_owned()));
        parts.join("; ")
    }

    /// Checks that the executor id is unused or names an identical executor, which the task then
    /// joins.
    fn check_executor(&self, launch: &Launch) -> Result<(), String> {
        let set = |list: &[Resource]| list.iter().collect::<Resources>();
        let Some(executor) = &launch.executor else {
            let executor_id = launch.executor_id();
            return match self.agent.executors.get(&self.executor_name(&executor_id)) {
                None => Ok(()),
                Some(_) => {
                    Err(format!("an executor with the task's ID '{executor_id}' runs there"))
                }
            };
        };
        let id = &executor.executor_id;
        if let Some(known) = self.agent.executors.get(&self.executor_name(id)) {
            let known = &known.info;
            let is_equal =
                known.wire == executor.wire && set(&known.resources) == set(&executor.resources);
            return if is_equal {
                Ok(())
            } else {
                Err(format!("another executor with the ID '{id}' runs there"))
            };
        }
        // A command executor has the id of its task.
        let named = TaskId::parse(id.as_str()).ok();
        let task = named.and_then(|task_id| self.framework.tasks.get(&task_id));
        let is_command =
            task.is_some_and(|task| task.executor_id.is_none() && task.agent_id == self.agent.id);
        if is_command {
            Err(format!("a task with the executor's ID '{id}' runs there"))
        } else {
            Ok(())
        }
    }

    /// Records the tasks and their executor.
    fn record_launch(&mut self, launch: Launch, seq: resources::types::id::Seq) {
        let Launch { role, executor, is_executor_new, tasks, .. } = launch;
        let agent: &mut Agent = Arc::make_mut(&mut self.agent);
        let framework = Arc::make_mut(&mut self.framework);
        let executor_id = executor.as_ref().map(|executor| executor.executor_id.clone());
        if let Some(info) = executor.filter(|_| is_executor_new) {
            let (framework_id, role) = (framework.id.clone(), role.clone());
            agent.add_executor(Arc::new(Executor { framework_id, info, role, launch: seq }));
            framework.add_agent_ref(&agent.id);
        }
        for info in tasks {
            let task = framework.add_task(TaskRow {
                framework_id: framework.id.clone(),
                task_id: info.task_id,
                agent_id: agent.id.clone(),
                executor_id: executor_id.clone(),
                role: role.clone(),
                name: info.name.into(),
                resources: info.resources.into(),
                state: TaskState::Staging,
                status_message: None,
                status: None,
                launch: seq,
                kill: None,
                info: info.wire,
                launched_at: self.now.wall,
            });
            agent.add_task(&task);
            self.effects.push(Effect::Change(Change::TaskAdded(task)));
        }
    }

    fn refuse_tasks(
        &mut self,
        tasks: &[TaskInfo],
        executor: Option<&ExecutorInfo>,
        refusal: &TaskRefusal,
    ) {
        for task in tasks {
            let cause = (refusal.reason, refusal.message.clone());
            self.send_task_status(&task.task_id, executor, TaskState::Error, cause);
        }
    }

    fn send_task_status(
        &mut self,
        task_id: &TaskId,
        executor: Option<&ExecutorInfo>,
        state: TaskState,
        cause: (StatusReason, String),
    ) {
        let (reason, message) = cause;
        let mut status = master_status(task_id.clone(), state, reason, message, self.now.wall);
        status.agent_id = Some(self.agent.id.clone());
        status.executor_id = executor.map(|executor| executor.executor_id.clone());
        let notice = Box::new(Notice::Task(status));
        self.effects.push(Effect::Notify(self.framework.id.clone(), notice));
    }
}
