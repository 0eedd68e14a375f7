//! The first half of the task state machine: from accepted to running.
//!
//! The tasks of a group are prepared at the same time, and start in order once all are ready.

use std::time::Instant;

use resources::task::{StatusReason, TaskState};

use super::instance::restart::RestartState;
use super::launch::Request;
use super::phase::{Phase, Running};
use super::prepare::{Prepared, Slot};
use super::tasks::ProcessSet;
use crate::exec::isolation::entry::MAIN;
use crate::exec::protocol::{EventKind, Job, ProcessPlan};

impl ProcessSet {
    /// Starts the job, whose tasks must already be accepted.
    pub(super) fn begin(&mut self, job: &Job) -> Vec<EventKind> {
        if let Some(task) = self.tasks.first_mut() {
            task.restarts = job.restart.clone().map(RestartState::new);
        }
        let total = self.total();
        if let Err(reason) = self.launcher.open(job, &total.limits) {
            self.final_event = Some(EventKind::Failed(reason));
            return Vec::new();
        }
        self.start_watching(Instant::now());
        let Some(plan) = &job.executor else { return self.prepare_group(0) };
        match self.launcher.check(plan, &total.limits) {
            Ok(()) => self.prepare(None, plan.clone()),
            Err(reason) => self.on_prepared(None, Err(reason)),
        }
    }

    pub(super) fn prepare_group(&mut self, group: usize) -> Vec<EventKind> {
        let mut events = Vec::new();
        // The executor's cgroup was created with room for the first group.
        let resized = if group == 0 { Ok(()) } else { self.launcher.resize(&self.total().limits) };
        for index in self.members(group) {
            let task = &self.tasks[index];
            if task.phase.has_ended() {
                continue;
            }
            let (plan, launcher) = (task.plan.process.clone(), &mut self.launcher);
            let mut ready = resized.clone();
            ready = ready.and_then(|()| launcher.check(&plan, &task.plan.allocation.limits));
            for other in task.plan.extras.companions() {
                ready = ready
                    .and_then(|()| launcher.check(&other.process, &task.plan.allocation.limits));
            }
            if ready.is_ok() && self.runs_groups {
                ready = launcher.sandboxes.make_task_directory(&self.sandbox, &plan.directory);
            }
            events.extend(match ready {
                Ok(()) => self.prepare(Some(index), plan),
                Err(reason) => self.fail(index, reason),
            });
        }
        self.end_if_done();
        events
    }

    fn prepare(&mut self, slot: Slot, mut plan: ProcessPlan) -> Vec<EventKind> {
        let sandbox_bytes = self.total().sandbox_bytes;
        if sandbox_bytes > 0 && self.launcher.isolation.disk.is_some_and(|disk| disk.is_enforced) {
            plan.files.iter_mut().for_each(|file| file.limit_size(sandbox_bytes));
        }
        let companions = slot.iter().flat_map(|index| self.tasks[*index].plan.extras.companions());
        let result =
            self.preparations.start(slot, plan, companions.cloned().collect(), &self.inputs);
        result.map_or_else(Vec::new, |result| self.on_prepared(slot, result))
    }

    /// Handles the end of a preparation.
    pub(super) fn on_prepared(
        &mut self,
        slot: Slot,
        result: Result<Prepared, String>,
    ) -> Vec<EventKind> {
        self.preparations.forget(slot);
        let Some(index) = slot else {
            if let Err(reason) = result.and_then(|prepared| self.start_executor(prepared)) {
                self.final_event = Some(EventKind::Failed(reason));
            }
            return Vec::new();
        };
        let events = match result {
            // It was killed meanwhile.
            _ if self.tasks[index].phase.has_ended() => Vec::new(),
            Ok(prepared) => {
                self.tasks[index].phase = Phase::Prepared(prepared);
                self.start_group(self.tasks[index].group)
            }
            Err(reason) => self.fail(index, reason),
        };
        self.end_if_done();
        events
    }

    fn start_executor(&mut self, prepared: Prepared) -> Result<(), String> {
        let Some(executor) = &mut self.executor else { return Ok(()) };
        let (plan, allocation) = (&executor.plan, &self.allocation);
        let request = Request { name: MAIN, task_id: None, plan, allocation, prepared };
        executor.running = Some(Running::new(self.launcher.start(request)?, None));
        Ok(())
    }

    /// Starts the tasks of a group if all are prepared.
    pub(super) fn start_group(&mut self, group: usize) -> Vec<EventKind> {
        let members = self.members(group);
        if members.iter().any(|index| !self.tasks[*index].phase.is_prepared()) {
            return Vec::new();
        }
        let mut events = Vec::new();
        for index in members {
            let task = &mut self.tasks[index];
            // The failure of an earlier task has ended this one.
            if !task.phase.is_prepared() {
                continue;
            }
            events.extend(match task.set_up(&mut self.launcher) {
                Ok(()) => self.start_next(index),
                Err(reason) => self.fail(index, reason),
            });
        }
        events
    }

    /// Starts the next init step of a prepared task, or after the last one its command.
    pub(super) fn start_next(&mut self, index: usize) -> Vec<EventKind> {
        let task = &mut self.tasks[index];
        if let Some(started) = task.start_step(&mut self.launcher) {
            return started.map_or_else(|reason| self.fail(index, reason), |status| vec![status]);
        }
        let Phase::Prepared(prepared) = &task.phase else { return Vec::new() };
        task.probes.exclude_other_servers();
        let request = Request {
            name: task.name(),
            task_id: Some(&task.plan.task_id),
            plan: &task.plan.process,
            allocation: &task.plan.allocation,
            prepared: prepared.clone(),
        };
        match self.launcher.start(request) {
            Ok(mut process) => {
                task.warnings = std::mem::take(&mut process.warnings);
                let now = Instant::now();
                let timeout_at = task.plan.time_max.and_then(|max| now.checked_add(max));
                task.phase = Phase::Running(Running::new(process, timeout_at));
                task.probes.start(now);
                task.restarts.iter_mut().for_each(|it| it.run.started_at = Some(now));
                vec![task.running_status(None)]
            }
            Err(reason) => self.fail(index, reason),
        }
    }

    /// Fails a task that has not started, and with it its group.
    fn fail(&mut self, index: usize, reason: String) -> Vec<EventKind> {
        let code = Some(StatusReason::ContainerLaunchFailed);
        let mut events = vec![self.end_unstarted(index, TaskState::Failed, code, reason)];
        self.clean_up();
        if let Some(crash) = self.tasks[index].withhold_end(&events[0]) {
            return vec![crash];
        }
        events.extend(self.kill_group(self.tasks[index].group));
        events
    }

    /// Ends a task that has not started.
    pub(super) fn end_unstarted(
        &mut self,
        index: usize,
        state: TaskState,
        reason: Option<StatusReason>,
        message: String,
    ) -> EventKind {
        self.preparations.cancel(Some(index));
        let task = &mut self.tasks[index];
        task.phase = Phase::Ended;
        task.status(state, reason, Some(message))
    }
}
