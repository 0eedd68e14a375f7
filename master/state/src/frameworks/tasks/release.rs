//! When the resources of a process become free, from `level::HARDENING` on: only after its agent
//! has confirmed its end. Until then the process has an entry in `stopping.rs`.
//!
//! | An entry is added | It is removed by |
//! |---|---|
//! | for each process of a removed framework | a terminal status, for a task |
//! | for each process of an agent that leaves or is shut down | its exit, for an executor |
//! | for a launch whose outcome a reconciliation discards | a registration that omits it |
//! | for a process that a registration reports and the log lacks | the failure of its launch |
//! | for a custom executor whose task with a volume has ended | |

use std::sync::Arc;

use agent_protocol::message::Instruction;
use resources::resource::Resource;
use resources::task::kill_policy::is_default_executor;
use resources::task::{ExecutorName, Launch, TaskState};
use resources::types::id::{AgentId, FrameworkId};
use resources::types::time::Timestamp;

use super::{Hold, Process, Stopping, Task, TaskName};
use crate::State;
use crate::command::{Effect, level};
use crate::operations::{OperationRecord, OperationState};

impl Task {
    fn hold(&self, resources: Arc<[Resource]>) -> Hold {
        let (task_id, role) = (Some(self.task_id.clone()), self.role.clone());
        Hold { task_id, launch: self.launch, role, resources, has_ended: false }
    }
}

impl State {
    /// Returns whether resources stay in use until their agent confirms that their user has ended.
    #[must_use]
    pub const fn defers_release(&self) -> bool {
        self.level >= level::HARDENING
    }

    /// Returns stopping entries for an agent's executors and live tasks whose framework `wanted`
    /// selects. The caller drops their records, then passes the entries to
    /// [`Self::stop_processes`].
    pub(crate) fn processes_on(
        &self,
        agent_id: &AgentId,
        wanted: impl Fn(&FrameworkId) -> bool,
    ) -> Vec<(Process, Stopping)> {
        let Some(agent) = self.agent(agent_id).filter(|_| self.defers_release()) else {
            return Vec::new();
        };
        let executors = agent.executors.values().filter(|it| wanted(&it.framework_id));
        let executors = executors.map(|executor| {
            let (launch, role) = (executor.launch, executor.role.clone());
            let resources = executor.info.resources.as_slice().into();
            let hold = Hold { task_id: None, launch, role, resources, has_ended: false };
            (Process::Executor(executor.name()), hold)
        });
        let tasks = agent.tasks.keys().filter(|name| wanted(&name.framework_id));
        let tasks = tasks.filter_map(|name| self.task(&name.framework_id, &name.task_id));
        let tasks = tasks.filter(|task| !task.is_ended()).map(|task| {
            let executor = task.executor_name();
            let has_executor =
                task.executor_id.is_some() && agent.executors.contains_key(&executor);
            let process = if has_executor {
                Process::Executor(executor)
            } else {
                Process::Task(task.full_name())
            };
            (process, task.hold(Arc::clone(&task.resources)))
        });
        // Executors come first, so that their entries name the order that started them.
        let entries = executors.chain(tasks).map(|(process, hold)| {
            let requested_at = Some(self.clock);
            (process, Stopping { launch: hold.launch, requested_at, holds: vec![hold] })
        });
        entries.collect()
    }

    /// Adds these entries, and returns the instructions that end their processes.
    pub(crate) fn stop_processes(
        &mut self,
        agent_id: &AgentId,
        entries: Vec<(Process, Stopping)>,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        for (process, entry) in entries {
            let Some(agent) = self.agent_mut(agent_id) else { break };
            if entry.requested_at.is_some() && !agent.is_stopping(&process) {
                effects
                    .push(Effect::Instruct(agent_id.clone(), Box::new(process.stop_instruction())));
            }
            agent.add_stopping(process, entry);
        }
        effects
    }

    /// Frees the resources of a stopping process whose end the agent has confirmed, and reports its
    /// tasks to their framework in this state.
    pub(crate) fn confirm_stopped(
        &mut self,
        agent_id: &AgentId,
        process: &Process,
        state: TaskState,
        wall: Timestamp,
    ) -> Vec<Effect> {
        let Some(entry) = self.agent(agent_id).and_then(|it| it.stopping.get(process)) else {
            return Vec::new();
        };
        let mut effects = self.notify_ended(agent_id, process, &entry.holds, state, wall);
        self.agent_mut(agent_id).expect("looked up above").remove_stopping(process);
        let cleanup = self.framework_shutdown(agent_id, process.framework_id());
        effects.extend(cleanup.map(|it| Effect::Instruct(agent_id.clone(), Box::new(it))));
        effects.push(Effect::CapacityChanged(agent_id.clone()));
        effects
    }

    /// Returns the instruction that makes an agent forget a removed framework. The agent then stops
    /// reporting that framework's tasks, so the instruction waits until all of them have ended.
    #[must_use]
    pub fn framework_shutdown(&self, agent_id: &AgentId, id: &FrameworkId) -> Option<Instruction> {
        let is_awaited =
            self.agent(agent_id).is_some_and(|agent| agent.has_stopping_for_framework(id));
        let is_due = self.is_framework_removed(id) && !is_awaited;
        is_due.then(|| Instruction::ShutDownFramework(id.clone()))
    }

    /// Applies an agent's report of a task. A terminal status from a custom executor does not
    /// prove that the executor has closed the task's volumes, so they stay in use until it exits.
    pub(crate) fn apply_task_report(
        &mut self,
        name: &TaskName,
        change: impl FnOnce(&mut Task),
    ) -> Vec<Effect> {
        let task = |state: &Self| state.task(&name.framework_id, &name.task_id).map(Task::is_ended);
        let was_live = self.defers_release() && task(self) == Some(false);
        let mut effects = self.change_task(name, change).unwrap_or_default();
        if was_live && task(self) == Some(true) {
            effects.extend(self.retain_volumes(name).unwrap_or_default());
        }
        effects
    }

    fn retain_volumes(&mut self, name: &TaskName) -> Option<Vec<Effect>> {
        let task = self.task(&name.framework_id, &name.task_id)?;
        let volumes = task.resources.iter().filter(|resource| resource.is_persistent_volume());
        let volumes: Vec<Resource> = volumes.cloned().collect();
        let (agent_id, executor_name) = (task.agent_id.clone(), task.executor_name());
        let executor = self.agent(&agent_id)?.executors.get(&executor_name)?;
        // An executor that was launched after the task merely reuses the id of the task's executor.
        let is_custom = executor.launch <= task.launch && !is_default_executor(&executor.info.wire);
        if volumes.is_empty() || task.executor_id.is_none() || !is_custom {
            return None;
        }
        let has_ended = self.level >= level::TASK_STATUSES;
        let holds = vec![Hold { has_ended, ..task.hold(volumes.into()) }];
        let entry = Stopping { launch: executor.launch, requested_at: None, holds };
        self.agent_mut(&agent_id)?.add_stopping(Process::Executor(executor_name.clone()), entry);
        Some(self.stop_idle_executor(&agent_id, &executor_name).into_iter().collect())
    }

    /// Shuts down an executor that retains volumes, once it has no live task.
    pub(super) fn stop_idle_executor(
        &mut self,
        agent_id: &AgentId,
        name: &ExecutorName,
    ) -> Option<Effect> {
        let agent = self.agent(agent_id).filter(|agent| !agent.stopping.is_empty())?;
        let process = Process::Executor(name.clone());
        let is_waiting = agent.stopping.get(&process)?.requested_at.is_none();
        let mut tasks =
            agent.tasks.keys().filter_map(|it| self.task(&it.framework_id, &it.task_id));
        if !is_waiting || tasks.any(|task| !task.is_ended() && task.executor_name() == *name) {
            return None;
        }
        drop(tasks);
        let now = self.clock;
        self.agent_mut(agent_id)?.stopping.get_mut(&process)?.requested_at = Some(now);
        Some(Effect::Instruct(agent_id.clone(), Box::new(process.stop_instruction())))
    }

    /// Returns whether a launch failed only because a reconciliation discarded its outcome, so that
    /// it may be running. `Agent::adopted` is set from then until the agent's next confirmation.
    pub(crate) fn may_have_run(&self, record: &OperationRecord) -> bool {
        let agent = self.agent(&record.agent_id);
        record.state == OperationState::Failed
            && agent.is_some_and(|it| it.adopted.is_some() && record.seq <= it.confirmed_seq)
    }

    /// Frees the resources that a failed launch had allocated to stopping processes.
    pub(crate) fn release_failed_launch(
        &mut self,
        record: &OperationRecord,
        launch: &Launch,
    ) -> Vec<Effect> {
        let (agent_id, seq) = (&record.agent_id, record.seq);
        let (state, wall) = (TaskState::Dropped, record.settled_at.unwrap_or_default());
        let mut effects = Vec::new();
        for process in launched_processes(launch) {
            let Some(entry) = self.agent(agent_id).and_then(|it| it.stopping.get(&process)) else {
                continue;
            };
            if entry.launch == seq {
                effects.extend(self.confirm_stopped(agent_id, &process, state, wall));
            } else if entry.holds.iter().any(|hold| hold.launch == seq)
                && let Some(agent) = self.agent_mut(agent_id)
                && let Some(mut entry) = agent.remove_stopping(&process)
            {
                let failed: Vec<Hold> = entry.holds.extract_if(.., |it| it.launch == seq).collect();
                agent.add_stopping(process.clone(), entry);
                effects.extend(self.notify_ended(agent_id, &process, &failed, state, wall));
            }
        }
        effects
    }
}

/// Returns the processes that a launch starts or joins.
pub(crate) fn launched_processes(launch: &Launch) -> impl Iterator<Item = Process> {
    let framework_id = || launch.framework_id.clone();
    let executor = ExecutorName { framework_id: framework_id(), executor_id: launch.executor_id() };
    let tasks = launch.tasks.iter().map(move |task| {
        Process::Task(TaskName { framework_id: framework_id(), task_id: task.task_id.clone() })
    });
    std::iter::once(Process::Executor(executor)).chain(tasks)
}
