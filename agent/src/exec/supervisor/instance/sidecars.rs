//! Keeps the sidecars of a task running for as long as its command does.

use std::time::{Duration, Instant};

use resources::task::StatusReason;
use resources::task::sidecars::SidecarFault;

use super::{Instance, start};
use crate::exec::protocol::{Companion, EventKind};
use crate::exec::supervisor::POLL_INTERVAL;
use crate::exec::supervisor::exit_text::describe_exit;
use crate::exec::supervisor::phase::{Cause, Phase, Running};
use crate::exec::supervisor::prepare::Prepared;
use crate::exec::supervisor::tasks::{ProcessSet, Task};

/// Bounds of the delay before a restart, which doubles each time.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(60);
/// A run of this length resets the delay and clears the warning.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// A sidecar that has failed counts as restarted after a run of this length.
const RESTARTED_AFTER: Duration = Duration::from_secs(2);
/// Failures beside a ready server, without a stable run, after which a sidecar counts as failing.
const FAILURES_MAX: u32 = 3;
/// The masters store a status whose message alone has changed only if it reports a check.
const REASON: StatusReason = StatusReason::TaskHealthCheckStatusUpdated;

pub(in super::super) struct Sidecar {
    plan: Companion,
    prepared: Prepared,
    pub(in super::super) running: Option<Running>,
    /// The time of the next start or, while it runs, from which it counts as restarted or stable.
    due: Option<Instant>,
    delay: Duration,
    starts: u64,
    warning: Option<String>,
    /// Whether it has failed and does not count as restarted yet.
    has_failed: bool,
    failures: u32,
}

impl Sidecar {
    pub(super) fn new(plan: &Companion, prepared: &Prepared) -> Self {
        Self {
            plan: plan.clone(),
            prepared: prepared.clone(),
            running: None,
            due: Some(Instant::now()),
            delay: DELAY_MIN,
            starts: 0,
            warning: None,
            has_failed: false,
            failures: 0,
        }
    }

    fn fault(&self) -> Option<SidecarFault> {
        if self.failures >= FAILURES_MAX {
            return Some(SidecarFault::Failing);
        }
        self.has_failed.then_some(SidecarFault::Restarting)
    }

    /// Schedules a restart. Returns whether the warning or the fault has changed.
    fn back_off(&mut self, reason: &str, is_failure: bool, is_task_ready: bool) -> bool {
        let fault = self.fault();
        self.due = Some(Instant::now() + self.delay);
        self.delay = (self.delay * 2).min(DELAY_MAX);
        self.has_failed = is_failure;
        // An exporter may exit until its server accepts connections.
        self.failures =
            if is_failure { self.failures.saturating_add(is_task_ready.into()) } else { 0 };
        let warning =
            format!("the sidecar '{}' has ended and is restarted: {reason}", self.plan.name);
        self.warning.replace(warning) != self.warning || fault != self.fault()
    }

    /// Notes that it has run until it was due. Returns whether the status may have changed.
    fn settle(&mut self, now: Instant) -> bool {
        if std::mem::take(&mut self.has_failed) {
            self.due = Some(now + STABLE_AFTER.saturating_sub(RESTARTED_AFTER));
            return true;
        }
        (self.delay, self.failures) = (DELAY_MIN, 0);
        self.warning.take().is_some()
    }
}

impl Instance {
    pub(in super::super) fn warnings(&self) -> impl Iterator<Item = &String> {
        self.sidecars.iter().flat_map(|it| &it.warning)
    }

    pub(in super::super) fn sidecar_fault(&self) -> Option<SidecarFault> {
        self.sidecars.iter().filter_map(Sidecar::fault).max()
    }

    pub(in super::super) fn stop_sidecars(&mut self, grace: Duration) {
        for running in self.sidecars.iter_mut().flat_map(|it| &mut it.running) {
            running.stop(grace, Cause::Requested);
        }
    }
}

impl Task {
    /// Returns whether the task's command runs and is not being stopped.
    fn wants_sidecars(&self) -> bool {
        matches!(self.phase, Phase::Running(Running { cause: None, .. }))
    }

    pub(in super::super) fn sidecar_deadline(&self) -> Option<Instant> {
        let sidecars = || self.instance.sidecars.iter();
        let stops = sidecars().filter_map(|it| it.running.as_ref()?.stop_deadline());
        sidecars().filter_map(|it| it.due).filter(|_| self.wants_sidecars()).chain(stops).min()
    }
}

impl ProcessSet {
    /// Starts the sidecars that are due. Returns a status if their warnings have changed.
    pub(in super::super) fn start_sidecars(
        &mut self,
        index: usize,
        now: Instant,
    ) -> Option<EventKind> {
        let task = self.tasks.get_mut(index).filter(|task| task.wants_sidecars())?;
        let main = &task.phase.running()?.process.entry;
        let (mut is_changed, mut has_failed) = (false, false);
        for (number, sidecar) in task.instance.sidecars.iter_mut().enumerate() {
            if sidecar.due.take_if(|due| *due <= now).is_none() {
                continue;
            }
            if sidecar.running.is_some() {
                is_changed |= sidecar.settle(now);
                continue;
            }
            // It could write to a volume that is being copied.
            if main.thaw_unless_held() {
                sidecar.due = Some(now + POLL_INTERVAL);
                continue;
            }
            // Each run has its own name, because the last bundle is removed in the background.
            sidecar.starts += 1;
            let (name, task_id) =
                (format!("sidecar-{number}-{}", sidecar.starts), &task.plan.task_id);
            match start(&mut self.launcher, &name, task_id, &sidecar.plan, &sidecar.prepared) {
                Ok(running) => {
                    let wait = if sidecar.has_failed { RESTARTED_AFTER } else { STABLE_AFTER };
                    (sidecar.running, sidecar.due) = (Some(running), Some(now + wait));
                    // A freeze that began meanwhile has missed it, and must not count as intact.
                    if main.thaw_unless_held() {
                        main.break_freeze();
                    }
                }
                Err(reason) => {
                    is_changed |= sidecar.back_off(&reason, true, task.probes.all_pass());
                    has_failed = true;
                }
            }
        }
        if has_failed {
            self.clean_up();
        }
        is_changed.then(|| self.tasks[index].running_status(Some(REASON)))
    }

    /// Cleans up after the sidecars that have ended. Returns a status if there is a new warning.
    pub(in super::super) fn collect_sidecars(&mut self, index: usize) -> Option<EventKind> {
        let mut is_changed = false;
        for number in 0..self.tasks[index].instance.sidecars.len() {
            let slot = &mut self.tasks[index].instance.sidecars[number].running;
            let Some((status, running)) = Running::take_ended(slot) else { continue };
            let reason = match self.retire(running) {
                Some(Cause::Exceeded(limitation)) => limitation.message,
                Some(_) | None => describe_exit(status),
            };
            let task = &mut self.tasks[index];
            let is_failure = status != 0 && task.wants_sidecars();
            is_changed |= task.instance.sidecars[number].back_off(
                &reason,
                is_failure,
                task.probes.all_pass(),
            );
        }
        let task = &self.tasks[index];
        (is_changed && task.wants_sidecars()).then(|| task.running_status(Some(REASON)))
    }
}
