//! The supervisor's task state machine: kills processes, enforces deadlines, and returns the
//! resulting events for the caller to log. `start.rs` and `enforce.rs` hold its other parts.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use resources::task::membership::Membership;
use resources::task::{StatusReason, TaskState};
use rustix::process::Signal;

use super::Input;
use super::event_log::EventLog;
use super::exit_text::describe_exit;
use super::instance::Instance;
use super::instance::restart::RestartState;
use super::launch::Launcher;
use super::phase::{Cause, Phase, Running};
use super::port_probe::Finding;
use super::prepare::Preparations;
use super::probe::{ProbeOutcome, Probes};
use super::process::{Exit, kill_descendants_except, reap_orphans};
use crate::exec::isolation::entry::MAIN;
use crate::exec::isolation::limits::{Allocation, Limitation};
use crate::exec::protocol::{EventKind, Job, JobOrder, ProcessPlan, TaskPlan};

/// All processes that one supervisor runs.
pub(super) struct ProcessSet {
    pub(super) inputs: Sender<Input>,
    pub(super) launcher: Launcher,
    pub(super) preparations: Preparations,
    pub(super) sandbox: PathBuf,
    /// Whether this is a DEFAULT executor, whose tasks have directories and keepers of their own.
    pub(super) runs_groups: bool,
    /// Upper bound of the tasks' grace periods when the executor is shut down.
    shutdown_grace: Option<Duration>,
    /// Whether the agent reports the tasks' end itself, when the executor has ended.
    is_destroyed: bool,
    /// The executor's own resources.
    pub(super) allocation: Allocation,
    pub(super) tasks: Vec<Task>,
    group_count: usize,
    pub(super) executor: Option<Executor>,
    /// The next look at the cgroups.
    pub(super) poll_at: Option<Instant>,
    /// The next measurement of disk usage; `None` while one is running.
    pub(super) measure_at: Option<Instant>,
    /// The final event, once the executor has ended.
    pub(super) final_event: Option<EventKind>,
}

pub(super) struct Task {
    pub(super) plan: TaskPlan,
    /// The index of its task group. One failed task kills its whole group.
    pub(super) group: usize,
    /// For a task of a DEFAULT executor, its container id within the executor's.
    nested: Option<String>,
    pub(super) phase: Phase,
    pub(super) probes: Probes,
    pub(super) instance: Instance,
    /// Set for an instance that may restart in place.
    pub(super) restarts: Option<RestartState>,
    /// Likely mistakes, which each `TASK_RUNNING` repeats because the masters keep only the last.
    pub(super) warnings: Vec<String>,
}

pub(super) struct Executor {
    pub(super) plan: ProcessPlan,
    pub(super) grace: Duration,
    pub(super) running: Option<Running>,
}

impl ProcessSet {
    pub(super) fn new(job: &Job, may_mount: bool, inputs: Sender<Input>) -> Self {
        Self {
            launcher: Launcher::new(job, may_mount, inputs.clone()),
            inputs,
            preparations: Preparations::default(),
            sandbox: job.sandbox.clone(),
            runs_groups: job.group.is_some(),
            shutdown_grace: job.group.as_ref().and_then(|group| group.shutdown_grace),
            is_destroyed: false,
            allocation: job.allocation.clone(),
            tasks: Vec::new(),
            group_count: 0,
            executor: job.executor.clone().map(|plan| Executor {
                plan,
                grace: job.executor_grace,
                running: None,
            }),
            poll_at: None,
            measure_at: None,
            final_event: None,
        }
    }

    /// Registers a task group without starting it.
    pub(super) fn accept(&mut self, plans: &[TaskPlan]) -> Vec<EventKind> {
        if plans.is_empty() {
            return Vec::new();
        }
        let ids = plans.iter().map(|plan| plan.task_id.clone()).collect();
        let mut events = vec![EventKind::Accepted(ids)];
        for plan in plans {
            let task = Task {
                plan: plan.clone(),
                group: self.group_count,
                nested: self.runs_groups.then(|| format!("task-{}", self.tasks.len())),
                phase: Phase::Preparing,
                probes: Probes::of(plan, Arc::clone(&self.launcher.files.secrets)),
                instance: Instance::default(),
                restarts: None,
                warnings: Vec::new(),
            };
            events.push(task.status(TaskState::Starting, None, None));
            self.tasks.push(task);
        }
        self.group_count += 1;
        events
    }

    /// Returns the indexes of a group's tasks.
    pub(super) fn members(&self, group: usize) -> Vec<usize> {
        (0..self.tasks.len()).filter(|index| self.tasks[*index].group == group).collect()
    }

    /// Adds up the resources of the executor and its live tasks.
    pub(super) fn total(&self) -> Allocation {
        let live = self.tasks.iter().filter(|task| !task.phase.has_ended());
        Allocation::sum(live.map(|task| &task.plan.allocation).chain([&self.allocation]))
    }

    /// Kills the processes and undoes the mounts that belong to no running task.
    pub(super) fn clean_up(&mut self) {
        self.preparations.with_helpers(self.pids(), kill_descendants_except);
        let running = self.tasks.iter().filter(|task| task.processes().next().is_some());
        self.launcher.sandboxes.retain_volumes(running.flat_map(|task| &task.plan.process.volumes));
    }

    pub(super) fn reap_orphans(&self) {
        self.preparations.with_helpers(self.pids(), reap_orphans);
    }

    /// Executes an order. The tasks of an `Add` must already be accepted.
    pub(super) fn execute(&mut self, order: JobOrder) -> Vec<EventKind> {
        let destroyed = Some(EventKind::Ended(Signal::KILL.as_raw()));
        match order {
            JobOrder::Begin(_) | JobOrder::Keep | JobOrder::Enter | JobOrder::Help => Vec::new(),
            JobOrder::Add(_) => self.prepare_group(self.group_count.saturating_sub(1)),
            JobOrder::ResolveCrash(number, outcome) => self.resolve_crash(number, outcome),
            JobOrder::RunMemberCommand(command) => {
                // The end of an instance that does not run tells the leader to ask another.
                let is_running =
                    |it: &&mut Task| matches!(&it.phase, Phase::Running(it) if it.cause.is_none());
                let task = self.tasks.first_mut().filter(is_running);
                let Some(task) = task else { return Vec::new() };
                let outcome = task.probes.run_once(*command, Instant::now());
                Vec::from_iter(
                    outcome
                        .map(|_| task.running_status(Some(StatusReason::TaskCheckStatusUpdated))),
                )
            }
            JobOrder::Kill { task_id, grace, stop } => {
                // An ended task may have had the same id.
                let position = self.tasks.iter().rposition(|task| task.plan.task_id == task_id);
                let Some(index) = position else { return Vec::new() };
                self.tasks[index].instance.notice = stop;
                self.stop(index, grace, Cause::Requested)
            }
            JobOrder::ShutDown => {
                match &mut self.executor {
                    Some(Executor { running: Some(running), grace, .. }) => {
                        running.stop(*grace, Cause::Requested)
                    }
                    Some(_) => self.final_event = destroyed,
                    None => {}
                }
                let all = 0..self.tasks.len();
                all.flat_map(|index| {
                    let task_grace = self.tasks[index].plan.kill_grace;
                    let grace = self.shutdown_grace.map(|max| max.min(task_grace));
                    self.stop(index, grace, Cause::Requested)
                })
                .collect()
            }
            JobOrder::Destroy if self.executor.is_none() => {
                self.is_destroyed = true;
                self.execute(JobOrder::ShutDown)
            }
            JobOrder::Destroy => {
                self.final_event = destroyed;
                Vec::new()
            }
        }
    }

    /// Begins to stop a task. A task that has not started ends at once.
    pub(super) fn stop(
        &mut self,
        index: usize,
        grace: Option<Duration>,
        cause: Cause,
    ) -> Vec<EventKind> {
        let task = &mut self.tasks[index];
        let grace = grace.unwrap_or(task.plan.kill_grace);
        if cause == Cause::Requested {
            task.forbid_restarts();
        }
        let running = match &mut task.phase {
            Phase::Preparing | Phase::Prepared(_) => return self.abandon(index, &cause),
            Phase::Init(running, _) | Phase::Running(running) => running,
            Phase::Ending { .. } => {
                task.instance.stop_sidecars(grace);
                return Vec::new();
            }
            Phase::Crashed { end, .. } => {
                let end = end.clone();
                task.phase = Phase::Ended;
                self.end_if_done();
                return vec![end];
            }
            Phase::Ended => return Vec::new(),
        };
        let is_repeated = running.cause.is_some();
        task.probes.stop();
        running.stop(grace, cause);
        if !is_repeated && !grace.is_zero() {
            task.run_stop_command(&self.inputs);
        }
        if is_repeated || !task.plan.reports_killing {
            return Vec::new();
        }
        vec![task.status(TaskState::Killing, None, None)]
    }

    /// Ends a task that is killed before it has started, and with it its group.
    fn abandon(&mut self, index: usize, cause: &Cause) -> Vec<EventKind> {
        if *cause == Cause::Group {
            let message = "another task of the group could not be started".to_owned();
            return vec![self.end_unstarted(index, TaskState::Killed, None, message)];
        }
        let reason = Some(StatusReason::TaskKilledDuringLaunch);
        let message = "killed before it was started".to_owned();
        let mut events = vec![self.end_unstarted(index, TaskState::Killed, reason, message)];
        events.extend(self.kill_group(self.tasks[index].group));
        self.end_if_done();
        events
    }

    /// Kills the remaining tasks of a group.
    pub(super) fn kill_group(&mut self, group: usize) -> Vec<EventKind> {
        let members = self.members(group).into_iter();
        members.flat_map(|index| self.stop(index, None, Cause::Group)).collect()
    }

    pub(super) fn exited(&mut self, exit: &Exit) -> Vec<EventKind> {
        self.tasks.iter_mut().for_each(|task| task.on_stop_command_exit(exit));
        let is_match =
            |running: &&mut Running| running.status.is_none() && running.pid() == exit.pid;
        let found = self.all_running().find(is_match);
        if let Some(running) = found {
            running.status = Some(exit.status);
            if let Some(stop) = &mut running.stop {
                stop.advance(&running.process, Instant::now());
            }
            return self.collect_ended();
        }
        let found = self.tasks.iter_mut().enumerate().find_map(|(index, task)| {
            task.probes.exited(exit).map(|(check, finding)| (index, check, finding))
        });
        found.map_or_else(Vec::new, |(i, check, found)| self.on_probe_end(i, check, found))
    }

    fn all_running(&mut self) -> impl Iterator<Item = &mut Running> {
        let executor = self.executor.iter_mut().flat_map(|executor| &mut executor.running);
        executor.chain(self.tasks.iter_mut().flat_map(Task::processes_mut))
    }

    /// Reports the end of the executor or tasks that have no process left to wait for.
    fn collect_ended(&mut self) -> Vec<EventKind> {
        let take = Running::take_ended;
        if let Some((status, running)) = self.executor.as_mut().and_then(|it| take(&mut it.running))
        {
            self.final_event = Some(EventKind::Ended(status));
            return match self.retire(running) {
                Some(Cause::Exceeded(limitation)) => vec![EventKind::Exceeded(limitation)],
                Some(_) | None => Vec::new(),
            };
        }
        let mut events = Vec::new();
        for index in 0..self.tasks.len() {
            events.extend(self.collect_process(index).unwrap_or_default());
            events.extend(self.collect_sidecars(index));
            let task = &self.tasks[index];
            if task.processes().next().is_none()
                && let Phase::Ending { status, cause } = &task.phase
            {
                let (status, cause) = (*status, cause.clone());
                events.extend(self.end_task(index, status, cause));
            }
        }
        events
    }

    /// Handles the end of a task's command or init step. Returns `None` unless one has just ended.
    fn collect_process(&mut self, index: usize) -> Option<Vec<EventKind>> {
        let task = &mut self.tasks[index];
        let status = task.phase.running()?.final_status()?;
        // The cleanup spares what the phase holds, and only after it is the cause known.
        let (running, prepared) = task.phase.leave(Phase::Ending { status, cause: None })?;
        task.probes.stop();
        let kill_at = running.stop.as_ref().and_then(|stop| stop.kill_at);
        let cause = self.retire(running);
        let task = &mut self.tasks[index];
        if let Some(prepared) = prepared.filter(|_| cause.is_none() && status == 0) {
            task.finish_step(prepared);
            let events = self.start_next(index);
            self.end_if_done();
            return Some(events);
        }
        task.note_exit();
        let left = kill_at.map(|at| at.saturating_duration_since(Instant::now()));
        task.instance.stop_sidecars(left.unwrap_or(task.plan.kill_grace));
        task.phase = Phase::Ending { status, cause };
        // A crashed instance must not count as running while its sidecars stop.
        let is_delayed = task.processes().next().is_some() && task.plan.reports_killing;
        Some(is_delayed.then(|| task.status(TaskState::Killing, None, None)).into_iter().collect())
    }

    fn end_task(&mut self, index: usize, wait_status: i32, cause: Option<Cause>) -> Vec<EventKind> {
        self.tasks[index].phase = Phase::Ended;
        let task = &self.tasks[index];
        let mut message = task.describe_end(describe_exit(wait_status));
        if let Some(failure) = task.probes.failure().filter(|_| cause == Some(Cause::Unhealthy)) {
            message = format!("Killed because its {failure}; {message}");
        }
        let status = |state, reason| task.status(state, reason, Some(message));
        let is_finished = cause.is_none() && wait_status == 0;
        let mut events = vec![match cause {
            None if is_finished => status(TaskState::Finished, None),
            None => status(TaskState::Failed, None),
            Some(Cause::TimedOut) => {
                status(TaskState::Failed, Some(StatusReason::MaxCompletionTimeReached))
            }
            Some(Cause::Exceeded(limitation)) => task.limited_status(limitation),
            Some(Cause::Requested | Cause::Group | Cause::Unhealthy) => {
                status(TaskState::Killed, None)
            }
        }];
        if let Some(crash) = self.tasks[index].withhold_end(&events[0]) {
            return vec![crash];
        }
        if !is_finished {
            events.extend(self.kill_group(self.tasks[index].group));
        }
        self.end_if_done();
        if !self.has_ended() {
            // After a failure the remaining tasks merely keep the larger share.
            let _resized = self.launcher.resize(&self.total().limits);
        }
        events
    }

    /// Cleans up after a process that has exited, and returns why it was killed, if it was.
    ///
    /// The volumes and ports of a task are free once its end is reported, so everything that
    /// belongs to no running task goes first: its daemons, its checks and what they left.
    pub(super) fn retire(&mut self, running: Running) -> Option<Cause> {
        let Running { process, cause, .. } = running;
        process.kill();
        self.clean_up();
        let cause = cause.or_else(|| self.launcher.memory_breach(&process).map(Cause::Exceeded));
        self.launcher.release(process);
        cause
    }

    /// Handles the end of a probe's process or thread.
    pub(super) fn on_probe_end(
        &mut self,
        index: usize,
        check: usize,
        result: Finding,
    ) -> Vec<EventKind> {
        if self.tasks[index].probes.is_late(check, Instant::now()) {
            return Vec::new();
        }
        self.on_probe_result(index, check, result)
    }

    /// Handles a probe result and reports any change.
    fn on_probe_result(&mut self, index: usize, check: usize, result: Finding) -> Vec<EventKind> {
        let (task, now) = (&mut self.tasks[index], Instant::now());
        let Some(running) = task.phase.running().filter(|running| running.cause.is_none()) else {
            task.probes.discard(check);
            return Vec::new();
        };
        if running.process.entry.thaw_unless_held() {
            task.probes.pause(now);
        }
        let Some(outcome) = task.probes.evaluate(check, result, now) else { return Vec::new() };
        task.note_readiness();
        let reason = match outcome {
            ProbeOutcome::Changed => StatusReason::TaskCheckStatusUpdated,
            ProbeOutcome::Health | ProbeOutcome::FailedTooOften => {
                StatusReason::TaskHealthCheckStatusUpdated
            }
        };
        let mut events = vec![task.running_status(Some(reason))];
        if outcome == ProbeOutcome::FailedTooOften {
            events.extend(self.stop(index, None, Cause::Unhealthy));
        }
        events
    }

    /// Enforces deadlines and limits, and starts the probes that are due.
    pub(super) fn tick(&mut self, now: Instant) -> Vec<EventKind> {
        self.enforce(now);
        for Running { stop, process, .. } in self.all_running() {
            if let Some(stop) = stop.as_mut().filter(|stop| stop.deadline() <= now) {
                stop.advance(process, now);
            }
        }
        let mut events = self.collect_ended();
        for index in 0..self.tasks.len() {
            events.extend(self.start_sidecars(index, now));
            let task = &mut self.tasks[index];
            let Some(running) = task.phase.running() else { continue };
            let is_timed_out =
                running.timeout_at.is_some_and(|at| at <= now) && running.cause.is_none();
            for (check, failure) in
                task.probes.run_due(index, &running.process.entry, now, &self.inputs)
            {
                events.extend(self.on_probe_result(index, check, failure));
            }
            if is_timed_out {
                events.extend(self.stop(index, None, Cause::TimedOut));
            }
        }
        events
    }

    /// Returns the next time at which [`Self::tick`] has work.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let tasks = self.tasks.iter().filter_map(|task| {
            let running = task.phase.running()?;
            let timeout_at = running.timeout_at.filter(|_| running.cause.is_none());
            [timeout_at, running.stop_deadline(), task.probes.due()].into_iter().flatten().min()
        });
        let executor = self.executor.as_ref().and_then(|it| it.running.as_ref()?.stop_deadline());
        let sidecars = self.tasks.iter().filter_map(Task::sidecar_deadline);
        tasks.chain(executor).chain(sidecars).chain(self.poll_at).chain(self.measure_at).min()
    }

    /// The executor, and the running tasks with their keepers and checks. Each is waited for by
    /// a thread or a keeper of its own.
    fn pids(&self) -> Vec<u32> {
        let own = |running: &Running| {
            let stop_command = running.stop.as_ref().and_then(|stop| stop.command);
            [running.pid()].into_iter().chain(running.process.keeper).chain(stop_command)
        };
        let executor = self.executor.iter().filter_map(|it| it.running.as_ref()).flat_map(own);
        let running = self.tasks.iter().filter(|task| task.phase.running().is_some());
        let probes = running.flat_map(|task| task.probes.pids());
        let tasks = self.tasks.iter().flat_map(Task::processes).flat_map(own);
        executor.chain(tasks).chain(probes).collect()
    }

    pub(super) fn end_if_done(&mut self) {
        if self.executor.is_none() && self.tasks.iter().all(|task| task.phase.has_ended()) {
            let status = if self.is_destroyed { Signal::KILL.as_raw() } else { 0 };
            self.final_event.get_or_insert(EventKind::Ended(status));
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.final_event.is_some()
    }

    /// Logs the events in a single write. If the executor has ended, first kills all that is left
    /// of it, and adds the final event.
    pub(super) fn log_events(&mut self, log: &mut EventLog, mut events: Vec<EventKind>) {
        if self.is_destroyed {
            events.clear();
        }
        if let Some(final_event) = self.final_event.clone() {
            let executor = self.executor.iter_mut().filter_map(|it| it.running.take());
            let tasks = self.tasks.iter_mut().flat_map(Task::take_processes);
            let left: Vec<Running> = executor.chain(tasks).collect();
            left.iter().for_each(|running| running.process.kill());
            self.launcher.close();
            self.clean_up();
            left.into_iter().for_each(|running| self.launcher.release(running.process));
            self.launcher.files.remove_secrets();
            events.push(final_event);
        }
        log.append(events);
    }

    /// Waits for the work that goes on after the final event.
    pub(super) fn finish(&mut self) {
        self.preparations.finish();
        kill_descendants_except(&[]);
        self.launcher.finish();
    }
}

impl Task {
    /// Returns the name of the task's cgroup, entry and bundle.
    pub(super) fn name(&self) -> &str {
        self.nested.as_deref().unwrap_or(MAIN)
    }

    pub(super) fn status(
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
            pid: self.phase.running().map(Running::pid),
            healthy: self.probes.health(),
            finding: self.probes.finding(),
            is_unchecked: self.probes.is_unchecked(),
            nested: self.nested.clone(),
            limitation: None,
            crash: None,
            restarted: self.restarts.as_ref().and_then(|it| it.last.clone()),
            sidecar_fault: self.instance.sidecar_fault(),
            membership: Box::new(Membership {
                is_primary: self.probes.is_primary(),
                command: self.probes.member_result.clone(),
                stop_error: self.instance.stop_failure.clone(),
            }),
        }
    }

    pub(super) fn running_status(&self, reason: Option<StatusReason>) -> EventKind {
        let warnings = self
            .warnings
            .iter()
            .chain(self.instance.warnings())
            .map(|warning| format!("warning: {warning}"));
        let parts: Vec<String> = self.probes.failure().into_iter().chain(warnings).collect();
        self.status(TaskState::Running, reason, (!parts.is_empty()).then(|| parts.join("; ")))
    }

    fn limited_status(&self, found: Limitation) -> EventKind {
        let message = Some(self.describe_end(found.message.clone()));
        let mut status = self.status(TaskState::Failed, Some(found.reason()), message);
        if let EventKind::Status { limitation, .. } = &mut status {
            *limitation = Some(found);
        }
        status
    }
}
