//! The first half of the task state machine: from accepted to running.
//!
//! The tasks of a group are prepared at the same time, and start in order once all are ready.

use std::time::Instant;

use resources::task::{StatusReason, TaskState};

use super::launch::Request;
use super::prepare::{Prepared, Slot};
use super::tasks::{ProcessSet, Running};
use crate::exec::isolation::entry::MAIN;
use crate::exec::runner::protocol::{EventKind, Job, ProcessPlan};

impl ProcessSet {
    /// Starts the job, whose tasks must already be accepted.
    pub(super) fn begin(&mut self, job: &Job) -> Vec<EventKind> {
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
            if task.has_ended {
                continue;
            }
            let (plan, launcher) = (task.plan.process.clone(), &mut self.launcher);
            let mut ready = resized.clone();
            ready = ready.and_then(|()| launcher.check(&plan, &task.plan.allocation.limits));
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
        let result = self.preparations.start(slot, plan, &self.inputs);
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
            _ if self.tasks[index].has_ended => Vec::new(),
            Ok(prepared) => {
                self.tasks[index].prepared = Some(prepared);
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
    fn start_group(&mut self, group: usize) -> Vec<EventKind> {
        let members = self.members(group);
        if members.iter().any(|index| self.tasks[*index].prepared.is_none()) {
            return Vec::new();
        }
        let mut events = Vec::new();
        for index in members {
            let task = &mut self.tasks[index];
            // The failure of an earlier task has ended this one.
            let Some(prepared) = task.prepared.take() else { continue };
            let request = Request {
                name: task.name(),
                task_id: Some(&task.plan.task_id),
                plan: &task.plan.process,
                allocation: &task.plan.allocation,
                prepared,
            };
            match self.launcher.start(request) {
                Ok(mut process) => {
                    task.warnings = std::mem::take(&mut process.warnings);
                    let now = Instant::now();
                    let timeout_at = task.plan.time_max.and_then(|max| now.checked_add(max));
                    task.running = Some(Running::new(process, timeout_at));
                    task.probes.start(now);
                    events.push(task.running_status(None));
                }
                Err(reason) => events.extend(self.fail(index, reason)),
            }
        }
        events
    }

    /// Fails a task that has not started, and with it its group.
    fn fail(&mut self, index: usize, reason: String) -> Vec<EventKind> {
        let code = Some(StatusReason::ContainerLaunchFailed);
        let mut events = vec![self.end_unstarted(index, TaskState::Failed, code, reason)];
        self.clean_up();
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
        (task.has_ended, task.prepared) = (true, None);
        task.status(state, reason, Some(message))
    }
}
