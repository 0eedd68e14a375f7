//! The supervisor's task state machine: starts and kills processes, enforces deadlines, and returns
//! the resulting events for the caller to log.

use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use resources::task::{StatusReason, TaskState};
use rustix::process::Signal;

use super::event_log::EventLog;
use super::exit_text::describe_exit;
use super::probe::{ProbeOutcome, Probes};
use super::process::{Exit, kill_descendants_except, signal_group, start};
use super::sandbox::SandboxBuilder;
use super::user::User;
use super::{Input, subreaper};
use crate::exec::runner::protocol::{EventKind, Job, JobOrder, ProbeResult, ProcessPlan, TaskPlan};

/// Time between SIGTERM and SIGKILL for a custom executor.
const EXECUTOR_GRACE: Duration = Duration::from_secs(5);

/// All processes that one supervisor runs.
pub(super) struct ProcessSet {
    inputs: Sender<Input>,
    sandbox_builder: SandboxBuilder,
    sandbox: PathBuf,
    /// Whether this is a DEFAULT executor, whose tasks have directories and keepers of their own.
    runs_groups: bool,
    /// Upper bound of the tasks' grace periods when the executor is shut down.
    shutdown_grace: Option<Duration>,
    tasks: Vec<Task>,
    group_count: usize,
    executor: Option<Executor>,
    /// The final event, once the executor has ended.
    final_event: Option<EventKind>,
}

struct Task {
    plan: TaskPlan,
    /// The index of its task group. One failed task kills its whole group.
    group: usize,
    process: Option<Running>,
    probes: Probes,
    has_ended: bool,
}

struct Running {
    pid: u32,
    /// The process between the supervisor and this one, for a task of a group.
    keeper: Option<u32>,
    user: User,
    /// The time at which `max_completion_time` expires.
    timeout_at: Option<Instant>,
    /// The time at which SIGKILL is sent.
    kill_at: Option<Instant>,
    /// The reason for killing it.
    cause: Option<Cause>,
}

struct Executor {
    pid: u32,
    kill_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Requested,
    TimedOut,
    Unhealthy,
    /// Another task of its group failed or was killed.
    Group,
}

impl ProcessSet {
    pub(super) fn new(job: &Job, may_mount: bool, inputs: Sender<Input>) -> Self {
        Self {
            inputs,
            sandbox_builder: SandboxBuilder::new(may_mount),
            sandbox: job.sandbox.clone(),
            runs_groups: job.group.is_some(),
            shutdown_grace: job.group.as_ref().and_then(|group| group.shutdown_grace),
            tasks: Vec::new(),
            group_count: 0,
            executor: None,
            final_event: None,
        }
    }

    /// Registers a task group without starting it.
    pub(super) fn accept(&mut self, plans: &[TaskPlan]) -> Vec<EventKind> {
        if plans.is_empty() {
            return Vec::new();
        }
        let ids = plans.iter().map(|plan| plan.task_id.clone()).collect();
        let starting = plans.iter().map(|plan| status(plan, TaskState::Starting));
        let events = [EventKind::Accepted(ids)].into_iter().chain(starting).collect();
        for plan in plans {
            let task = Task {
                plan: plan.clone(),
                group: self.group_count,
                process: None,
                probes: Probes::new(&plan.checks),
                has_ended: false,
            };
            self.tasks.push(task);
        }
        self.group_count += 1;
        events
    }

    /// Starts the job, whose tasks must already be accepted.
    pub(super) fn begin(&mut self, job: &Job) -> Vec<EventKind> {
        if let Err(reason) = self.sandbox_builder.make_sandbox(job) {
            self.final_event = Some(EventKind::Failed(reason));
            return Vec::new();
        }
        if let Some(plan) = &job.executor {
            match self.start(plan) {
                Ok(Running { pid, .. }) => self.executor = Some(Executor { pid, kill_at: None }),
                Err(reason) => self.final_event = Some(EventKind::Failed(reason)),
            }
        }
        self.start_group(0)
    }

    /// Starts a process. After an error nothing of it is left running.
    fn start(&mut self, plan: &ProcessPlan) -> Result<Running, String> {
        self.try_start(plan).inspect_err(|_| self.clean_up())
    }

    /// Kills the processes and undoes the mounts that belong to no running task.
    fn clean_up(&mut self) {
        kill_descendants_except(&self.pids());
        let running = self.tasks.iter().filter(|task| task.process.is_some());
        self.sandbox_builder.retain_volumes(running.flat_map(|task| &task.plan.process.volumes));
    }

    fn try_start(&mut self, plan: &ProcessPlan) -> Result<Running, String> {
        if self.runs_groups {
            self.sandbox_builder.make_task_directory(&self.sandbox, &plan.directory)?;
        }
        let user = self.sandbox_builder.prepare(plan)?;
        let started = if self.runs_groups {
            subreaper::start(plan, &user, &self.inputs).map(|(pid, keeper)| (pid, Some(keeper)))
        } else {
            start(plan, &user, &self.inputs).map(|pid| (pid, None))
        };
        let (pid, keeper) =
            started.map_err(|error| format!("cannot start the command: {error}"))?;
        Ok(Running { pid, keeper, user, timeout_at: None, kill_at: None, cause: None })
    }

    fn start_group(&mut self, group: usize) -> Vec<EventKind> {
        let mut events = Vec::new();
        let mut has_failed = false;
        for index in 0..self.tasks.len() {
            if self.tasks[index].group != group || self.tasks[index].has_ended {
                continue;
            }
            if has_failed {
                let message = Some("another task of the group could not be started".to_owned());
                events.push(self.tasks[index].status(TaskState::Killed, None, message));
                self.tasks[index].has_ended = true;
                continue;
            }
            let plan = self.tasks[index].plan.process.clone();
            match self.start(&plan) {
                Ok(running) => {
                    let task = &mut self.tasks[index];
                    let now = Instant::now();
                    let timeout_at = task.plan.time_max.and_then(|max| now.checked_add(max));
                    task.process = Some(Running { timeout_at, ..running });
                    task.probes.start(now);
                    events.push(task.status(TaskState::Running, None, None));
                }
                Err(reason) => {
                    let state = TaskState::Failed;
                    let reason_code = Some(StatusReason::ContainerLaunchFailed);
                    events.push(self.tasks[index].status(state, reason_code, Some(reason)));
                    self.tasks[index].has_ended = true;
                    has_failed = true;
                    events.extend(self.kill_group(group));
                }
            }
        }
        self.end_if_done();
        events
    }

    /// Executes an order. The tasks of an `Add` must already be accepted.
    pub(super) fn execute(&mut self, order: JobOrder) -> Vec<EventKind> {
        match order {
            JobOrder::Begin(_) | JobOrder::Keep => Vec::new(),
            JobOrder::Add(_) => self.start_group(self.group_count.saturating_sub(1)),
            JobOrder::Kill { task_id, grace } => {
                // An ended task may have had the same id.
                let position = self.tasks.iter().rposition(|task| task.plan.task_id == task_id);
                let Some(index) = position else { return Vec::new() };
                self.stop(index, grace, Cause::Requested)
            }
            JobOrder::ShutDown => {
                if let Some(Executor { pid, kill_at }) = &mut self.executor {
                    kill_at.get_or_insert(Instant::now() + EXECUTOR_GRACE);
                    signal_group(*pid, Signal::TERM);
                }
                let all = 0..self.tasks.len();
                all.flat_map(|index| {
                    let task_grace = self.tasks[index].plan.kill_grace;
                    self.stop(
                        index,
                        self.shutdown_grace.map(|max| max.min(task_grace)),
                        Cause::Requested,
                    )
                })
                .collect()
            }
            JobOrder::Destroy => {
                self.pids().into_iter().for_each(|pid| signal_group(pid, Signal::KILL));
                kill_descendants_except(&[]);
                self.final_event = Some(EventKind::Ended(Signal::KILL.as_raw()));
                Vec::new()
            }
        }
    }

    /// Sends SIGTERM to a task and schedules SIGKILL.
    fn stop(&mut self, index: usize, grace: Option<Duration>, cause: Cause) -> Vec<EventKind> {
        let task = &mut self.tasks[index];
        let grace = grace.unwrap_or(task.plan.kill_grace);
        let Some(running) = &mut task.process else { return Vec::new() };
        let kill_at = Instant::now().checked_add(grace);
        if running.cause.is_some() {
            // A repeated kill may shorten the grace period.
            running.kill_at = running.kill_at.into_iter().chain(kill_at).min();
            return Vec::new();
        }
        running.cause = Some(cause);
        running.kill_at = kill_at;
        task.probes.stop();
        signal_group(running.pid, Signal::TERM);
        if !task.plan.reports_killing {
            return Vec::new();
        }
        vec![task.status(TaskState::Killing, None, None)]
    }

    /// Kills the remaining tasks of a group.
    fn kill_group(&mut self, group: usize) -> Vec<EventKind> {
        let all = 0..self.tasks.len();
        let events = all.flat_map(|index| {
            if self.tasks[index].group == group {
                self.stop(index, None, Cause::Group)
            } else {
                Vec::new()
            }
        });
        events.collect()
    }

    pub(super) fn exited(&mut self, exit: &Exit) -> Vec<EventKind> {
        if self.executor.as_ref().is_some_and(|executor| executor.pid == exit.pid) {
            signal_group(exit.pid, Signal::KILL);
            kill_descendants_except(&[]);
            self.final_event = Some(EventKind::Ended(exit.status));
            return Vec::new();
        }
        let is_match = |task: &Task| task.process.as_ref().is_some_and(|p| p.pid == exit.pid);
        let Some(index) = self.tasks.iter().position(is_match) else {
            let found = self.tasks.iter_mut().enumerate().find_map(|(index, task)| {
                task.probes.exited(exit).map(|(check, finding)| (index, check, finding))
            });
            return found
                .map_or_else(Vec::new, |(i, check, found)| self.on_probe_result(i, check, found));
        };
        signal_group(exit.pid, Signal::KILL);
        let mut events = Vec::new();
        let task = &mut self.tasks[index];
        let cause = task.process.take().and_then(|running| running.cause);
        task.has_ended = true;
        task.probes.stop();
        let (state, reason) = match cause {
            None if exit.status == 0 => (TaskState::Finished, None),
            None => (TaskState::Failed, None),
            Some(Cause::TimedOut) => {
                (TaskState::Failed, Some(StatusReason::MaxCompletionTimeReached))
            }
            Some(Cause::Requested | Cause::Group | Cause::Unhealthy) => (TaskState::Killed, None),
        };
        // The volumes and ports of a task are free once its end is reported, so everything that
        // belongs to no running task goes first: its daemons, its checks and what they left.
        self.clean_up();
        let task = &self.tasks[index];
        events.push(task.status(state, reason, Some(describe_exit(exit.status))));
        if state != TaskState::Finished {
            events.extend(self.kill_group(self.tasks[index].group));
        }
        self.end_if_done();
        events
    }

    /// Handles a probe result and reports any change.
    pub(super) fn on_probe_result(
        &mut self,
        index: usize,
        check: usize,
        finding: ProbeResult,
    ) -> Vec<EventKind> {
        let task = &mut self.tasks[index];
        let Some(running) = task.process.as_ref().filter(|running| running.cause.is_none()) else {
            return Vec::new();
        };
        let Some(outcome) = task.probes.evaluate(check, finding, Instant::now()) else {
            return Vec::new();
        };
        let pid = Some(running.pid);
        let (reason, healthy, finding) = match &outcome {
            ProbeOutcome::Changed(finding) => {
                (StatusReason::TaskCheckStatusUpdated, None, Some(finding.clone()))
            }
            ProbeOutcome::Healthy(is_healthy) => {
                (StatusReason::TaskHealthCheckStatusUpdated, Some(*is_healthy), None)
            }
            ProbeOutcome::FailedTooOften => {
                (StatusReason::TaskHealthCheckStatusUpdated, Some(false), None)
            }
        };
        let mut events = vec![EventKind::Status {
            task_id: task.plan.task_id.clone(),
            state: TaskState::Running,
            reason: Some(reason),
            message: None,
            pid,
            healthy,
            finding,
        }];
        if outcome == ProbeOutcome::FailedTooOften {
            events.extend(self.stop(index, None, Cause::Unhealthy));
        }
        events
    }

    /// Enforces deadlines and starts the probes that are due.
    pub(super) fn tick(&mut self, now: Instant) -> Vec<EventKind> {
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if let Some(Executor { pid, kill_at }) = &mut self.executor
            && is_due(*kill_at)
        {
            *kill_at = None;
            signal_group(*pid, Signal::KILL);
        }
        let mut events = Vec::new();
        for index in 0..self.tasks.len() {
            let task = &mut self.tasks[index];
            let Some(running) = &mut task.process else { continue };
            if is_due(running.kill_at) {
                running.kill_at = None;
                signal_group(running.pid, Signal::KILL);
            }
            let is_timed_out = is_due(running.timeout_at) && running.cause.is_none();
            task.probes.run_due(index, &task.plan, &running.user, now, &self.inputs);
            if is_timed_out {
                events.extend(self.stop(index, None, Cause::TimedOut));
            }
        }
        events
    }

    /// Returns the next time at which [`Self::tick`] has work.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let tasks = self.tasks.iter().filter_map(|task| {
            let running = task.process.as_ref()?;
            let timeout_at = running.timeout_at.filter(|_| running.cause.is_none());
            [timeout_at, running.kill_at, task.probes.due()].into_iter().flatten().min()
        });
        let executor = self.executor.as_ref().and_then(|executor| executor.kill_at);
        tasks.chain(executor).min()
    }

    /// The executor, and the running tasks with their keepers and checks. Each is waited for by
    /// a thread or a keeper of its own.
    pub(super) fn pids(&self) -> Vec<u32> {
        let tasks = self.tasks.iter().filter_map(|task| Some((task, task.process.as_ref()?)));
        let tasks = tasks.flat_map(|(task, running)| {
            [running.pid].into_iter().chain(running.keeper).chain(task.probes.pids())
        });
        self.executor.iter().map(|executor| executor.pid).chain(tasks).collect()
    }

    fn end_if_done(&mut self) {
        if self.executor.is_none() && self.tasks.iter().all(|task| task.has_ended) {
            self.final_event.get_or_insert(EventKind::Ended(0));
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.final_event.is_some()
    }

    /// Logs the events, and the final event if there is one, in a single write.
    pub(super) fn log_events(&self, log: &mut EventLog, mut events: Vec<EventKind>) {
        events.extend(self.final_event.clone());
        log.append(events);
    }
}

impl Task {
    fn status(
        &self,
        state: TaskState,
        reason: Option<StatusReason>,
        message: Option<String>,
    ) -> EventKind {
        EventKind::Status {
            task_id: self.plan.task_id.clone(),
            state,
            reason,
            message,
            pid: self.process.as_ref().map(|running| running.pid),
            healthy: self.probes.health(),
            finding: None,
        }
    }
}

fn status(plan: &TaskPlan, state: TaskState) -> EventKind {
    EventKind::Status {
        task_id: plan.task_id.clone(),
        state,
        reason: None,
        message: None,
        pid: None,
        healthy: None,
        finding: None,
    }
}
