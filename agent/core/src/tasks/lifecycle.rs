//! Drives executors through recovery, subscription, shutdown and exit.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::message::{ExecutorExit, MemberCommand, StopNotice};
use resources::resource::Resource;
use resources::task::{ExecutorName, StatusReason, TaskState, TaskStatus};
use resources::types::id::{FrameworkId, TaskId};
use resources::types::raw_message::RawMessage;

use super::event::{
    ExecutorCommand, ExecutorRecovery, RunnerAction, SupervisorEvent, SupervisorEventKind,
    TaskEvent, TerminationReason, executor_name,
};
use super::row::{ExecutorKind, TaskName};
use super::{COMPLETED_EXECUTORS_MAX, Phase, Tasks, is_live, is_queued, is_staging};

/// The wait status of an executor whose exit was not observed.
pub(super) const STATUS_UNKNOWN: i32 = -1;

impl Tasks {
    pub(crate) fn step(&mut self, event: TaskEvent) {
        match event {
            TaskEvent::Tick(clock) => {
                self.clock = clock;
                self.retry_due();
                if self.lazy_flush_at.is_some_and(|at| at <= self.clock.elapsed) {
                    self.store_lazy();
                }
                self.expire_deadlines();
            }
            TaskEvent::LaunchDescribed(seq, facts) => self.set_launch_facts(seq, facts),
            TaskEvent::FrameworkDescribed(id, traits) => {
                self.updated_traits.insert(id, traits);
            }
            TaskEvent::LaunchFailed(name, reason) => self.launch_failed(&name, reason),
            TaskEvent::SupervisorEvents(name, events) => {
                self.apply_supervisor_events(&name, events)
            }
            TaskEvent::ExecutorRecovery(name, found) => self.on_recovered(&name, found),
            TaskEvent::SupervisorLost(name) => self.on_supervisor_lost(&name),
            TaskEvent::Subscribed { executor, tasks, updates } => {
                self.on_subscribed(&executor, &tasks, updates);
            }
            TaskEvent::StreamOverflowed(name) => self.disconnect(name),
            TaskEvent::Updated(name, status) => self.on_executor_update(&name, *status),
            TaskEvent::FrameworkMessage(name, data) => {
                self.out.framework_messages.push((name, data))
            }
            TaskEvent::Retire => self.retire(),
            TaskEvent::FlushAll => self.store_lazy(),
        }
    }

    /// Kills a task on the leader's instruction.
    pub(crate) fn kill(
        &mut self,
        name: &TaskName,
        grace: Option<Duration>,
        stop: Option<StopNotice>,
    ) {
        let Some(task) = self.tasks.get_mut(name) else { return };
        if !is_live(task) || task.kill == Some(grace) {
            return;
        }
        task.kill = Some(grace);
        let executor_name = executor_name(&name.framework_id, &task.row.executor_id);
        let (is_queued, launch) = (is_queued(task), task.row.is_group.then_some(task.row.launch));
        let Some(executor) = self.executors.get(&executor_name) else { return };
        match (executor.row.kind, executor.phase) {
            (ExecutorKind::Command | ExecutorKind::Default, _) => {
                let run = RunnerAction::Kill(executor_name, name.task_id.clone(), grace, stop);
                self.out.runs.push(run);
            }
            (ExecutorKind::Custom, _) if is_queued => {
                let in_group = |task: &super::Task| Some(task.row.launch) == launch;
                let mut names = self.tasks_of(&executor_name, in_group);
                if launch.is_none() {
                    names = vec![name.clone()];
                }
                for name in names {
                    let reason = StatusReason::TaskKilledDuringLaunch;
                    let message = "killed before delivery to its executor";
                    self.queue_agent_status(&name, TaskState::Killed, reason, message);
                }
                if self.tasks_of(&executor_name, is_live).is_empty() {
                    self.shut_down(&executor_name);
                }
            }
            (ExecutorKind::Custom, Phase::Running | Phase::Terminating) => {
                let command = ExecutorCommand::Kill(name.task_id.clone(), grace);
                self.out.runs.push(RunnerAction::ExecutorCommand(executor_name, command));
            }
            // The kill is delivered when the executor resubscribes.
            (ExecutorKind::Custom, Phase::Recovering | Phase::Reregistering | Phase::Starting) => {}
        }
    }

    /// Passes a `members` command to the supervisor of an instance, which ignores a repetition.
    pub(crate) fn run_member_command(&mut self, name: &TaskName, command: Box<MemberCommand>) {
        if let Some(task) = self.tasks.get(name).filter(|it| is_live(it)) {
            let executor = executor_name(&name.framework_id, &task.row.executor_id);
            self.out.runs.push(RunnerAction::RunMemberCommand(executor, command));
        }
    }

    pub(crate) fn shut_down(&mut self, name: &ExecutorName) {
        let Some(executor) = self.executors.get_mut(name) else { return };
        if executor.phase == Phase::Terminating {
            return;
        }
        let previous = std::mem::replace(&mut executor.phase, Phase::Terminating);
        match executor.row.kind {
            ExecutorKind::Command | ExecutorKind::Default => {
                self.out.runs.push(RunnerAction::ShutDown(name.clone()));
                self.set_deadline(name, None);
            }
            ExecutorKind::Custom if previous == Phase::Running => {
                let grace = executor.row.shutdown_grace.unwrap_or(self.settings.shutdown_grace);
                self.out
                    .runs
                    .push(RunnerAction::ExecutorCommand(name.clone(), ExecutorCommand::ShutDown));
                self.set_deadline(name, Some(grace));
            }
            // It is not subscribed, so it cannot be asked to shut down.
            ExecutorKind::Custom => {
                self.out.runs.push(RunnerAction::Destroy(name.clone()));
                self.set_deadline(name, None);
            }
        }
    }

    pub(crate) fn shut_down_framework(&mut self, id: &FrameworkId) {
        self.removed_frameworks.insert(id.clone());
        if let Some(row) = self.frameworks.get_mut(id) {
            row.is_gone = true;
            self.dirty.frameworks.insert(id.clone());
        }
        let owned: Vec<TaskName> =
            self.tasks.keys().filter(|name| name.framework_id == *id).cloned().collect();
        for name in owned {
            let Some(task) = self.tasks.get_mut(&name) else { continue };
            if is_live(task) {
                task.status.queue.clear();
                self.dirty.statuses.insert(name.clone());
            } else {
                self.remove_task(&name);
            }
        }
        let executors: Vec<ExecutorName> =
            self.executors.keys().filter(|name| name.framework_id == *id).cloned().collect();
        executors.iter().for_each(|name| self.shut_down(name));
    }

    pub(crate) fn update_framework(&mut self, id: &FrameworkId, info: &RawMessage) {
        let traits = self.updated_traits.remove(id);
        let Some(row) = self.frameworks.get_mut(id) else { return };
        if row.info != *info {
            row.info = info.clone();
            row.traits = traits.unwrap_or(row.traits);
            self.dirty.frameworks.insert(id.clone());
        }
    }

    pub(crate) fn message(&mut self, name: &ExecutorName, data: RawMessage) {
        let executor = self.executors.get(name);
        if executor.is_some_and(|executor| executor.row.kind == ExecutorKind::Custom) {
            self.out
                .runs
                .push(RunnerAction::ExecutorCommand(name.clone(), ExecutorCommand::Message(data)));
        }
    }

    fn apply_supervisor_events(&mut self, name: &ExecutorName, events: Vec<SupervisorEvent>) {
        for SupervisorEvent { number, kind } in events {
            let Some(executor) = self.executors.get_mut(name) else { return };
            // Events may be delivered again after a restart.
            if number <= executor.last_event {
                continue;
            }
            executor.last_event = number;
            self.dirty.last_events.insert(name.clone());
            match kind {
                SupervisorEventKind::Accepted(tasks) => self.mark_delivered(name, &tasks),
                SupervisorEventKind::Status(status) => {
                    self.on_supervisor_status(name, *status, None)
                }
                SupervisorEventKind::Crashed(status, crash) => {
                    self.on_supervisor_status(name, *status, Some(crash));
                }
                SupervisorEventKind::Exceeded(reason, message, wire) => {
                    for task in self.tasks_of(name, is_live) {
                        let status = self.agent_status(&task, TaskState::Failed, reason, &message);
                        self.queue_status(&task, TaskStatus { wire: wire.clone(), ..status });
                    }
                }
                SupervisorEventKind::Ended(status) => {
                    self.executor_ended(name, status, "the executor ended")
                }
            }
        }
    }

    fn mark_delivered(&mut self, executor: &ExecutorName, tasks: &[TaskId]) {
        for task_id in tasks {
            let (framework_id, task_id) = (executor.framework_id.clone(), task_id.clone());
            let name = TaskName { framework_id, task_id };
            if let Some(task) = self.tasks.get_mut(&name) {
                task.status.is_delivered = true;
                self.dirty.statuses.insert(name);
            }
        }
    }

    /// Removes an exited executor and generates terminal statuses for its live tasks.
    fn executor_ended(&mut self, name: &ExecutorName, status: i32, message: &str) {
        self.set_deadline(name, None);
        let Some(executor) = self.executors.remove(name) else { return };
        self.dirty.executors.insert(name.clone());
        let termination = executor.termination.unwrap_or_else(|| TerminationReason {
            state: TaskState::Failed,
            reason: match executor.row.kind {
                ExecutorKind::Command => StatusReason::CommandExecutorFailed,
                ExecutorKind::Default | ExecutorKind::Custom => StatusReason::ExecutorTerminated,
            },
            message: message.to_owned(),
        });
        for task in self.tasks_of(name, is_live) {
            self.queue_agent_status(
                &task,
                termination.state,
                termination.reason,
                &termination.message,
            );
        }
        if executor.row.kind != ExecutorKind::Command {
            self.out.exits.push(ExecutorExit { executor: name.clone(), status });
        }
        self.completed_executors.push_back((name.clone(), executor.row));
        if self.completed_executors.len() > COMPLETED_EXECUTORS_MAX {
            self.completed_executors.pop_front();
        }
        self.forget_framework(&name.framework_id);
        self.signal_if_retired();
    }

    fn launch_failed(&mut self, name: &ExecutorName, reason: String) {
        if let Some(executor) = self.executors.get_mut(name) {
            executor.termination = Some(TerminationReason {
                state: TaskState::Failed,
                reason: StatusReason::ContainerLaunchFailed,
                message: reason,
            });
            self.executor_ended(name, STATUS_UNKNOWN, "");
        }
    }

    fn on_supervisor_lost(&mut self, name: &ExecutorName) {
        let message = "the executor's supervisor is gone: it was killed, or the machine rebooted";
        self.executor_ended(name, STATUS_UNKNOWN, message);
    }

    fn on_recovered(&mut self, name: &ExecutorName, found: ExecutorRecovery) {
        let traits = self.traits_of(&name.framework_id);
        let is_gone = self.is_gone(&name.framework_id);
        let Some(executor) = self.executors.get_mut(name) else { return };
        match found {
            ExecutorRecovery::Vanished => self.on_supervisor_lost(name),
            ExecutorRecovery::NeverStarted => {
                executor.termination = Some(TerminationReason {
                    state: traits.or_lost(TaskState::Dropped),
                    reason: StatusReason::AgentRestarted,
                    message: "the agent was restarted before the task was started".to_owned(),
                });
                self.executor_ended(name, STATUS_UNKNOWN, "");
            }
            ExecutorRecovery::Alive if !traits.is_checkpointing || self.settings.is_cleanup => {
                executor.phase = Phase::Terminating;
                executor.termination = Some(TerminationReason {
                    state: traits.or_lost(TaskState::Gone),
                    reason: StatusReason::AgentRestarted,
                    message: "the agent was restarted".to_owned(),
                });
                self.out.runs.push(RunnerAction::Destroy(name.clone()));
            }
            // It resubscribed or was shut down before its recovery finished.
            ExecutorRecovery::Alive if executor.phase != Phase::Recovering => {}
            ExecutorRecovery::Alive if executor.row.kind == ExecutorKind::Custom => {
                executor.phase = Phase::Reregistering;
                self.set_deadline(name, Some(self.settings.reregistration_timeout));
            }
            ExecutorRecovery::Alive => {
                executor.phase = Phase::Running;
                // A command is passed with its supervisor's first message, so only a later group
                // can be missed.
                if executor.row.kind == ExecutorKind::Default {
                    self.drop_unaccepted_tasks(name, traits.or_lost(TaskState::Dropped));
                }
                if is_gone || self.is_retiring {
                    self.shut_down(name);
                }
            }
        }
    }

    /// Drops the groups that a supervisor had not accepted when the agent restarted. A busy
    /// supervisor may still have them queued, so it is told to kill them. Such a task could write
    /// to its volume before the kill arrives; if there is a volume, the whole executor is shut down
    /// instead.
    fn drop_unaccepted_tasks(&mut self, name: &ExecutorName, state: TaskState) {
        let is_unaccepted = |task: &super::Task| is_queued(task) && is_staging(task);
        let has_volume = |task: &super::Task| {
            is_unaccepted(task)
                && task.row.info.resources.iter().any(Resource::is_persistent_volume)
        };
        if !self.tasks_of(name, has_volume).is_empty() {
            return self.shut_down(name);
        }
        for task in self.tasks_of(name, is_unaccepted) {
            let message = "the agent was restarted before the task was started";
            self.queue_agent_status(&task, state, StatusReason::AgentRestarted, message);
            self.out.runs.push(RunnerAction::Kill(
                name.clone(),
                task.task_id,
                Some(Duration::ZERO),
                None,
            ));
        }
    }

    fn on_subscribed(&mut self, name: &ExecutorName, known: &[TaskId], updates: Vec<TaskStatus>) {
        let Some(executor) = self.executors.get_mut(name) else { return };
        if executor.phase == Phase::Terminating || executor.termination.is_some() {
            self.out
                .runs
                .push(RunnerAction::ExecutorCommand(name.clone(), ExecutorCommand::ShutDown));
            return;
        }
        executor.phase = Phase::Running;
        let row = Box::new(executor.row.clone());
        self.set_deadline(name, None);
        let framework = self.frameworks.get(&name.framework_id);
        let info = framework.map(|row| row.info.clone()).unwrap_or_default();
        self.out.runs.push(RunnerAction::ExecutorCommand(
            name.clone(),
            ExecutorCommand::Subscribed(row, info),
        ));
        updates.into_iter().for_each(|update| self.on_executor_update(name, update));
        self.requeue_lost_tasks(name, known);
        if self.is_gone(&name.framework_id) || self.is_retiring {
            self.shut_down(name);
            return;
        }
        self.deliver(name);
    }

    /// Closes the stream of an executor that has lost an event. Resubscribing brings it the tasks
    /// and kills that it missed; if it does not resubscribe, it is killed. It first has to read a
    /// full queue, so it gets the time of a new executor.
    fn disconnect(&mut self, name: ExecutorName) {
        let Some(executor) = self.executors.get_mut(&name) else { return };
        if executor.phase == Phase::Running {
            executor.phase = Phase::Reregistering;
            self.set_deadline(&name, Some(self.settings.registration_timeout));
        }
        self.out.runs.push(RunnerAction::ExecutorCommand(name, ExecutorCommand::Disconnect));
    }

    /// Marks tasks for redelivery if they were lost with an earlier stream or agent process. An
    /// executor lists every task without an acknowledged status, so a staging task that it omits
    /// never arrived. Mesos reports such a task as lost instead.
    fn requeue_lost_tasks(&mut self, name: &ExecutorName, known: &[TaskId]) {
        for task in self.tasks_of(name, |task| task.status.is_delivered && is_staging(task)) {
            // A task whose batch is not durable has not been sent on any stream.
            let is_lost = !known.contains(&task.task_id) && !self.staged.tasks.contains(&task);
            if let Some(found) = self.tasks.get_mut(&task).filter(|_| is_lost) {
                found.status.is_delivered = false;
            }
        }
    }

    /// Sends a custom executor its undelivered tasks and pending kills.
    pub(super) fn deliver(&mut self, executor: &ExecutorName) {
        let mut launches: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for name in self.tasks_of(executor, is_queued) {
            // A task whose batch is not durable is sent when the batch is released.
            if self.staged.tasks.contains(&name) {
                continue;
            }
            let Some(task) = self.tasks.get_mut(&name) else { continue };
            task.status.is_delivered = true;
            let group = launches.entry((task.row.launch, task.row.is_group)).or_default();
            group.push(task.row.info.clone());
            self.dirty.statuses.insert(name);
        }
        for ((_, is_group), mut tasks) in launches {
            if is_group {
                self.out.runs.push(RunnerAction::ExecutorCommand(
                    executor.clone(),
                    ExecutorCommand::LaunchGroup(tasks),
                ));
            } else if let Some(task) = tasks.pop() {
                let command = ExecutorCommand::Launch(Box::new(task));
                self.out.runs.push(RunnerAction::ExecutorCommand(executor.clone(), command));
            }
        }
        for name in self.tasks_of(executor, |task| is_live(task) && task.kill.is_some()) {
            let grace = self.tasks.get(&name).and_then(|task| task.kill).flatten();
            let command = ExecutorCommand::Kill(name.task_id, grace);
            self.out.runs.push(RunnerAction::ExecutorCommand(executor.clone(), command));
        }
    }

    /// Kills the executors whose deadline has passed.
    fn expire_deadlines(&mut self) {
        while let Some((at, name)) = self.deadlines.first().cloned() {
            if at > self.clock.elapsed {
                return;
            }
            self.deadlines.remove(&(at, name.clone()));
            let Some(executor) = self.executors.get_mut(&name) else { continue };
            executor.deadline = None;
            let termination = |reason, message: &str| {
                Some(TerminationReason {
                    state: TaskState::Failed,
                    reason,
                    message: message.to_owned(),
                })
            };
            match executor.phase {
                Phase::Starting => {
                    let reason = StatusReason::ExecutorRegistrationTimeout;
                    executor.termination =
                        termination(reason, "the executor did not subscribe in time");
                }
                Phase::Reregistering => {
                    let reason = StatusReason::ExecutorReregistrationTimeout;
                    executor.termination =
                        termination(reason, "the executor did not resubscribe in time");
                }
                Phase::Recovering | Phase::Running | Phase::Terminating => {}
            }
            executor.phase = Phase::Terminating;
            self.out.runs.push(RunnerAction::Destroy(name));
        }
    }

    pub(crate) fn retire(&mut self) {
        self.is_retiring = true;
        let names: Vec<ExecutorName> = self.executors.keys().cloned().collect();
        names.iter().for_each(|name| self.shut_down(name));
        self.signal_if_retired();
    }

    /// Returns whether the agent is shutting down and no executor is left.
    pub(crate) fn is_retired(&self) -> bool {
        self.is_retiring && self.executors.is_empty()
    }

    /// Returns whether every task has ended and was acknowledged.
    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn signal_if_retired(&mut self) {
        let is_stopping = self.is_retiring || self.settings.is_cleanup;
        if is_stopping && self.executors.is_empty() {
            self.out.runs.push(RunnerAction::Retired);
        }
    }
}
