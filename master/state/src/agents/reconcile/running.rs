//! Compares the tasks and executors in a registration with the log.

use std::collections::BTreeSet;

use agent_protocol::message::{Instruction, Registration};
use resources::task::{ExecutorName, StatusReason, TaskState};
use resources::types::id::{AgentId, FrameworkId, Seq, TaskId};

use crate::agents::Agent;
use crate::agents::presence::Presence;
use crate::command::{Code, Effect, level};
use crate::frameworks::tasks::{Process, Stopping, TaskName, dedup_capacity_changes};
use crate::{Moment, State};

/// The difference between an agent's reported processes and the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProcessDiff {
    lost_tasks: Vec<TaskName>,
    lost_executors: Vec<ExecutorName>,
    /// Tasks that have ended, as in a reboot. Until their final status arrives, they would keep
    /// their resources, and a disruption budget would take them for healthy.
    ended_tasks: Vec<(TaskName, TaskState)>,
    /// Stopping processes that have ended.
    stopped: Vec<Process>,
    /// Whether the agent runs a process that the log does not know.
    has_unknown: bool,
}

impl ProcessDiff {
    pub(super) fn is_empty(&self) -> bool {
        self.lost_tasks.is_empty()
            && self.lost_executors.is_empty()
            && self.ended_tasks.is_empty()
            && self.stopped.is_empty()
            && !self.has_unknown
    }

    /// Finds the processes that the agent does not report although it has executed their launch.
    pub(super) fn new(state: &State, known: &Agent, registration: &Registration) -> Self {
        // A launch with a higher number is still on its way, so its absence means nothing.
        let executed = known.confirmed_seq.max(registration.applied_seq);
        let reported: BTreeSet<(&FrameworkId, &TaskId)> =
            registration.tasks.iter().map(|task| (&task.framework_id, &task.task_id)).collect();
        let running: BTreeSet<&ExecutorName> = registration.executors.iter().collect();
        let tasks = known.tasks.iter().filter(|(name, launch)| {
            **launch <= executed && !reported.contains(&(&name.framework_id, &name.task_id))
        });
        let executors = known
            .executors
            .iter()
            .filter(|(name, executor)| executor.launch <= executed && !running.contains(name));
        // A stopping process keeps its volumes in use until the agent shows that it has ended.
        let live: BTreeSet<TaskName> = live_tasks(registration).collect();
        let stopped = known.stopping.iter().filter(|(process, entry)| {
            let is_running = match process {
                Process::Task(name) => live.contains(name),
                Process::Executor(name) => running.contains(name),
            };
            entry.launch <= executed && !is_running
        });
        let ended = registration.tasks.iter().filter(|it| it.state.is_terminal());
        let ended = ended.filter(|_| state.level >= level::TASK_STATUSES).filter_map(|it| {
            let task = state.task(&it.framework_id, &it.task_id)?;
            (task.state == TaskState::Running && task.agent_id == known.id)
                .then(|| (task.full_name(), it.state))
        });
        Self {
            ended_tasks: ended.collect(),
            stopped: stopped.map(|(process, _)| process.clone()).collect(),
            has_unknown: state.defers_release()
                && !unknown_processes(known, registration).is_empty(),
            lost_tasks: tasks.map(|(name, _)| name.clone()).collect(),
            lost_executors: executors.map(|(name, _)| name.clone()).collect(),
        }
    }
}

fn live_tasks(registration: &Registration) -> impl Iterator<Item = TaskName> {
    let live = registration.tasks.iter().filter(|task| !task.state.is_terminal());
    live.map(|it| TaskName { framework_id: it.framework_id.clone(), task_id: it.task_id.clone() })
}

/// Returns the reported processes that are neither recorded nor known to be stopping.
pub(crate) fn unknown_processes(agent: &Agent, registration: &Registration) -> Vec<Process> {
    let tasks = live_tasks(registration).filter(|name| !agent.tasks.contains_key(name));
    let stopping: BTreeSet<TaskName> = agent.stopping_tasks().map(|(name, _)| name).collect();
    let tasks = tasks.filter(|name| !stopping.contains(name)).map(Process::Task);
    let executors = registration.executors.iter().filter(|it| !agent.executors.contains_key(it));
    let executors = executors.cloned().map(Process::Executor);
    tasks.chain(executors.filter(|process| !agent.stopping.contains_key(process))).collect()
}

/// Returns instructions that stop an agent's unwanted processes, below `level::HARDENING`. From
/// that level on they are recorded as stopping, and [`State::instructions`] stops them.
#[must_use]
pub fn stop_unwanted(state: &State, registration: &Registration) -> Vec<Instruction> {
    if state.defers_release() {
        return Vec::new();
    }
    let is_known = |framework_id: &FrameworkId, task_id: &TaskId| {
        let task = state.task(framework_id, task_id);
        let agent = task.and_then(|task| state.agent(&task.agent_id));
        agent.is_some_and(|agent| agent.checkpoint_id == registration.checkpoint_id)
    };
    let agent = state.agent_by_checkpoint(&registration.checkpoint_id);
    let mut removed = BTreeSet::new();
    let mut instructions = Vec::new();
    for task in &registration.tasks {
        let (framework_id, task_id) = (&task.framework_id, &task.task_id);
        if state.is_framework_removed(framework_id) {
            removed.insert(framework_id);
        } else if !task.state.is_terminal() && !is_known(framework_id, task_id) {
            instructions.push(Instruction::Kill {
                framework_id: framework_id.clone(),
                task_id: task_id.clone(),
                grace: None,
                stop: None,
            });
        }
    }
    let task_ids: BTreeSet<(&FrameworkId, &str)> =
        registration.tasks.iter().map(|task| (&task.framework_id, task.task_id.as_str())).collect();
    for name in &registration.executors {
        let is_listed = agent.is_some_and(|agent| agent.executors.contains_key(name));
        // A command executor ends with its task.
        let is_command = task_ids.contains(&(&name.framework_id, name.executor_id.as_str()));
        if state.is_framework_removed(&name.framework_id) {
            removed.insert(&name.framework_id);
        } else if !is_listed && !is_command {
            instructions.push(Instruction::ShutDownExecutor(name.clone()));
        }
    }
    instructions.extend(removed.into_iter().cloned().map(Instruction::ShutDownFramework));
    instructions
}

impl State {
    /// Returns whether an agent is shut down with its machine, and can confirm its tasks' end.
    pub(crate) fn reports_in_maintenance(&self, agent: &Agent) -> bool {
        self.level >= level::ENDS_IN_MAINTENANCE
            && matches!(agent.presence, Presence::Unregistered { .. })
            && self.machine_down(&agent.info).is_some()
    }

    /// Ends the processes that an agent no longer runs. A task that never started becomes
    /// TASK_DROPPED. Any other becomes TASK_GONE, because its outcome is unknown.
    pub(crate) fn end_lost_processes(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        diff: &ProcessDiff,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        // A task that is staging in a backup may have run since.
        let is_outdated = self.level >= level::TASK_STATUSES
            && self.agent(agent_id).is_some_and(Agent::is_awaited);
        for name in &diff.lost_tasks {
            let task = self.task(&name.framework_id, &name.task_id);
            let state = match task.map(|task| task.state) {
                Some(TaskState::Staging) if !is_outdated => TaskState::Dropped,
                Some(_) | None => TaskState::Gone,
            };
            let message = Code::TaskUnreported.into();
            let reason = StatusReason::Reconciliation;
            effects.extend(self.end_task(name, state, reason, message, now.wall));
        }
        for name in &diff.lost_executors {
            self.remove_executor(agent_id, name);
        }
        // After the executors, because one that has exited must not retain its tasks' volumes.
        for (name, state) in &diff.ended_tasks {
            effects.extend(self.apply_task_report(name, |task| task.state = *state));
        }
        for process in &diff.stopped {
            effects.extend(self.confirm_stopped(agent_id, process, TaskState::Gone, now.wall));
        }
        effects
    }

    /// Ends the stopping processes that an agent no longer runs, although its registration is
    /// refused because its machine is down. The agent retries, so slow kills are confirmed too.
    pub(crate) fn confirm_ends_in_maintenance(
        &mut self,
        now: Moment,
        registration: &Registration,
    ) -> Vec<Effect> {
        let is_same_history = registration.fence.as_ref().is_some_and(|it| {
            Some(&it.cluster_id) == self.cluster_id() && it.incarnation == self.incarnation()
        });
        // An old copy of the work directory, or one on another host, omits tasks that still run.
        let agent = self.agent_by_checkpoint(&registration.checkpoint_id).filter(|it| {
            is_same_history
                && self.reports_in_maintenance(it)
                && (&it.info.hostname, &it.info.host)
                    == (&registration.info.hostname, &registration.info.host)
                && (it.confirmed_seq..=it.last_issued()).contains(&registration.applied_seq)
        });
        let Some(agent) = agent else { return Vec::new() };
        let (id, stopped) = (agent.id.clone(), ProcessDiff::new(self, agent, registration).stopped);
        let confirm = |process| self.confirm_stopped(&id, &process, TaskState::Gone, now.wall);
        dedup_capacity_changes(stopped.into_iter().flat_map(confirm).collect())
    }

    /// Records the reported processes that the log does not know, for example those launched after
    /// the backup that the masters were restored from. The leader stops them when the session goes
    /// live, or after a restore, when an operator has reconciled the agent.
    pub(crate) fn record_unknown_processes(
        &mut self,
        agent_id: &AgentId,
        registration: &Registration,
    ) {
        let Some(agent) = self.agent(agent_id).filter(|_| self.defers_release()) else { return };
        let requested_at = (!agent.is_unreconciled()).then_some(self.clock);
        let entry = Stopping { launch: Seq(0), requested_at, holds: Vec::new() };
        let unknown = unknown_processes(agent, registration).into_iter();
        self.stop_processes(agent_id, unknown.map(|process| (process, entry.clone())).collect());
    }
}
