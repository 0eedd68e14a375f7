//! Watches the limits of running processes, and stops those that exceed one.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use super::phase::Cause;
use super::prepare::Slot;
use super::sandbox::ENDED_TASK;
use super::tasks::{Executor, ProcessSet, Task};
use super::{Input, POLL_INTERVAL};
use crate::exec::isolation::disk::Survey;
use crate::exec::isolation::entry::MAIN;
use crate::exec::isolation::limits::{Allocation, Limitation};
use crate::exec::isolation::runtime::UPPER;
use crate::exec::protocol::{EventKind, TASKS};
use crate::exec::runner::allocation;

impl ProcessSet {
    pub(super) fn start_watching(&mut self, now: Instant) {
        let isolation = &self.launcher.isolation;
        // A backup freezes a service's task even without a cgroup, and may be killed meanwhile.
        let mut volumes = self.tasks.iter().flat_map(|task| &task.plan.process.volumes);
        let is_polled = isolation.cgroups.is_some() || volumes.any(|it| it.hands_over_files);
        self.poll_at = is_polled.then(|| now + POLL_INTERVAL);
        self.measure_at = isolation.disk.and_then(|disk| now.checked_add(disk.interval));
    }

    /// Runs the checks that are due.
    pub(super) fn enforce(&mut self, now: Instant) {
        if self.poll_at.is_some_and(|at| at <= now) {
            self.poll_at = Some(now + POLL_INTERVAL);
            self.poll(now);
        }
        if self.measure_at.take_if(|at| *at <= now).is_some() {
            self.measure();
        }
    }

    fn poll(&mut self, now: Instant) {
        let executor = self.executor.iter_mut().map(|executor| (executor.running.as_mut(), None));
        let tasks = self.tasks.iter_mut().flat_map(|task| {
            let sidecars = task.instance.sidecars.iter_mut().map(|it| (it.running.as_mut(), None));
            sidecars.chain([(task.phase.running_mut(), Some(&mut task.probes))])
        });
        for (running, probes) in executor.chain(tasks) {
            let Some(running) = running else { continue };
            if let Some(limitation) = self.launcher.memory_breach(&running.process) {
                // The kernel has killed a part of the task, and on v2 it kills the rest too.
                running.stop(Duration::ZERO, Cause::Exceeded(limitation));
            }
            if running.process.entry.thaw_unless_held()
                && let Some(probes) = probes
            {
                probes.pause(now);
            }
        }
    }

    /// Measures the sandbox and the volumes on a thread.
    fn measure(&mut self) {
        let (run_dir, paths) = (self.launcher.run_dir.clone(), self.sandbox_paths());
        let current = self.executor.as_ref().and_then(|_| allocation::current(&run_dir));
        let limit =
            current.as_ref().map_or_else(|| self.total().sandbox_bytes, |it| it.sandbox_bytes);
        let is_enforced = self.launcher.isolation.disk.is_some_and(|disk| disk.is_enforced);
        let tasks =
            self.tasks.iter().enumerate().filter(|(_, task)| task.phase.running().is_some());
        let owners = tasks.map(|(index, task)| (Some(index), task.plan.allocation.clone()));
        let own = current.unwrap_or_else(|| self.allocation.clone());
        let owners: Vec<(Slot, Allocation)> = owners.chain([(None, own)]).collect();
        let inputs = self.inputs.clone();
        let spawned = thread::Builder::new().spawn(move || {
            let mut survey = Survey::begin(&run_dir);
            let sandbox = survey.check_sandbox(&paths, limit);
            let mut breaches = Vec::new();
            if is_enforced {
                breaches.extend(sandbox.map(|limitation| (None, limitation)));
                for (slot, allocation) in owners {
                    let found = allocation.volumes.iter().find_map(|it| survey.check_volume(it));
                    breaches.extend(found.map(|limitation| (slot, limitation)));
                }
            }
            // An error means that the supervisor is exiting.
            let _ended = inputs.send(Input::Measured(breaches, survey.finish()));
        });
        if spawned.is_err() {
            self.on_measured(Vec::new(), Duration::ZERO);
        }
    }

    /// Returns what counts as the sandbox: its files, without those of ended tasks, and the writes
    /// of containers to their root file systems.
    fn sandbox_paths(&self) -> Vec<PathBuf> {
        let upper = |name: &str| self.launcher.bundle(name).join(UPPER);
        if !self.runs_groups {
            let layers = self.tasks.iter().flat_map(Task::processes).map(|it| &*it.process.name);
            let layers = layers.filter(|name| *name != MAIN).chain([MAIN]).map(upper);
            return layers.chain([self.sandbox.clone()]).collect();
        }
        let shared = fs::read_dir(&self.sandbox).into_iter().flatten().flatten().filter(|entry| {
            let name = entry.file_name();
            name != TASKS && !name.to_string_lossy().starts_with(ENDED_TASK)
        });
        let live = self.tasks.iter().filter(|task| !task.phase.has_ended());
        let own = live.flat_map(|task| [task.plan.process.directory.clone(), upper(task.name())]);
        shared.map(|entry| entry.path()).chain(own).collect()
    }

    /// Stops the tasks that exceed a quota. A breach without a task is the whole executor's.
    pub(super) fn on_measured(
        &mut self,
        breaches: Vec<(Slot, Limitation)>,
        cooldown: Duration,
    ) -> Vec<EventKind> {
        let disk = self.launcher.isolation.disk;
        self.measure_at =
            disk.and_then(|disk| Instant::now().checked_add(disk.interval.max(cooldown)));
        let mut events = Vec::new();
        for (slot, limitation) in breaches {
            let cause = Cause::Exceeded(limitation);
            if let Some(Executor { running: Some(running), grace, .. }) = &mut self.executor {
                running.stop(*grace, cause.clone());
            }
            for index in 0..self.tasks.len() {
                if slot.is_none_or(|owner| owner == index)
                    && self.tasks[index].phase.running().is_some()
                {
                    events.extend(self.stop(index, None, cause.clone()));
                }
            }
        }
        events
    }
}
