//! Restarts a crashed instance as the same task, if the agent decides so
//! (`agent/core/src/tasks/crashes.rs`). The supervisor still has the task's secrets, images and
//! fetched files, so it needs no other machine for that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, io, mem};

use resources::task::TaskState;
use resources::task::restart_policy::{UNCHECKED_READY_AFTER, grown_grace, was_stable};
use resources::task::restarts::Restarts;
use resources::types::time::Timestamp;

use super::Instance;
use crate::core::tasks::row::{Crash, CrashOutcome};
use crate::exec::protocol::{EventKind, ProcessPlan, TaskPlan};
use crate::exec::runner::gc::remove_tree;
use crate::exec::supervisor::phase::{Cause, Phase};
use crate::exec::supervisor::prepare::Prepared;
use crate::exec::supervisor::tasks::{ProcessSet, Task};

#[derive(Default)]
pub(in super::super) struct RestartState {
    /// The plan whose reason to start is `restart`.
    once_ready: Option<TaskPlan>,
    /// The result of the first preparation, and the entries that it left in the sandbox.
    prepared: Option<(Prepared, BTreeSet<PathBuf>)>,
    is_forbidden: bool,
    failures: u32,
    pub(in super::super) last: Option<Box<Restarts>>,
    pub(in super::super) run: Run,
}

/// The progress of the task's command since the last restart.
#[derive(Default)]
pub(in super::super) struct Run {
    pub(in super::super) started_at: Option<Instant>,
    was_ready: bool,
}

impl RestartState {
    pub(in super::super) fn new(once_ready: TaskPlan) -> Self {
        Self { once_ready: Some(once_ready), ..Self::default() }
    }

    /// Removes the entries that the last run added to the sandbox, because commands expect a new
    /// one: a leftover pid file or socket could fail the start, or pass a check.
    pub(super) fn begin_run(&mut self, plan: &ProcessPlan, prepared: &Prepared) -> io::Result<()> {
        let found = fs::read_dir(&plan.directory)?.map(|entry| entry.map(|it| it.path()));
        let found: BTreeSet<PathBuf> = found.collect::<io::Result<_>>()?;
        let (_, original) = self.prepared.get_or_insert_with(|| (prepared.clone(), found.clone()));
        let is_volume = |path: &Path| plan.volumes.iter().any(|it| it.target == path);
        let mut added = found.difference(original).filter(|it| !is_volume(it) && !is_log(it));
        added.try_for_each(|path| remove_tree(path))
    }
}

/// Matches names such as `stdout`, `stderr.3` and `exporter-stdout`.
fn is_log(path: &Path) -> bool {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    matches!(stem.rsplit('-').next(), Some("stdout" | "stderr"))
}

impl Task {
    /// Takes note of a new result of a check.
    pub(in super::super) fn note_readiness(&mut self) {
        if let Some(restarts) = &mut self.restarts {
            restarts.run.was_ready |= self.probes.has_condition() && self.probes.all_pass();
        }
    }

    /// Chooses the plan of the next run, by the rules that the leader has for the next task.
    pub(in super::super) fn note_exit(&mut self) {
        let Some(restarts) = &mut self.restarts else { return };
        let Run { started_at, was_ready } = mem::take(&mut restarts.run);
        let ran_for = started_at.map_or(Duration::ZERO, |at| at.elapsed());
        let was_unhealthy = self.probes.health() == Some(false);
        if was_stable(ran_for, was_unhealthy) {
            restarts.failures = 0;
        }
        let was_ready =
            was_ready || !self.probes.has_condition() && ran_for >= UNCHECKED_READY_AFTER;
        if let Some(plan) = restarts.once_ready.as_ref().filter(|_| was_ready) {
            self.plan.clone_from(plan);
        } else if was_unhealthy {
            for health in self.plan.checks.iter_mut().flat_map(|it| &mut it.health) {
                health.grace = grown_grace(health.grace, 1);
            }
        }
    }

    /// Keeps the terminal status of a task that may restart, and returns the one to log instead.
    pub(in super::super) fn withhold_end(&mut self, end: &EventKind) -> Option<EventKind> {
        let EventKind::Status { state, reason, message, .. } = end else { return None };
        let restarts =
            self.restarts.as_mut().filter(|it| !it.is_forbidden && it.prepared.is_some())?;
        restarts.failures = restarts.failures.saturating_add(1);
        let number = restarts.last.as_ref().map_or(1, |last| last.count.saturating_add(1));
        let new = Crash { number, failures: restarts.failures };
        let at = Timestamp::default() + UNIX_EPOCH.elapsed().unwrap_or_default();
        let past = Restarts {
            count: number,
            reason: *reason,
            state: *state,
            message: message.clone().unwrap_or_default(),
            at,
        };
        self.phase = Phase::Crashed { crash: past, end: end.clone() };
        self.instance = Instance::default();
        self.probes = self.probes.renewed(&self.plan);
        let mut status = self.status(TaskState::Killing, None, message.clone());
        if let EventKind::Status { crash, .. } = &mut status {
            *crash = Some(new);
        }
        Some(status)
    }

    /// Makes the next exit final.
    pub(in super::super) const fn forbid_restarts(&mut self) {
        if let Some(restarts) = &mut self.restarts {
            restarts.is_forbidden = true;
        }
    }
}

impl ProcessSet {
    /// Executes the first decision about a crash. An instance is its supervisor's only task.
    pub(in super::super) fn resolve_crash(
        &mut self,
        number: u32,
        outcome: CrashOutcome,
    ) -> Vec<EventKind> {
        let Some(task) = self.tasks.first_mut() else { return Vec::new() };
        let Some(restarts) = &mut task.restarts else { return Vec::new() };
        let crash = match &task.phase {
            Phase::Crashed { crash, .. } if crash.count == number => crash.clone(),
            _ => return Vec::new(),
        };
        let (CrashOutcome::Restart, Some((prepared, _))) = (outcome, &restarts.prepared) else {
            return self.stop(0, None, Cause::Requested);
        };
        let message = format!("its agent has no leader and restarts it: {}", crash.message);
        restarts.last = Some(Box::new(crash));
        task.phase = Phase::Prepared(prepared.clone());
        let mut events = vec![task.status(TaskState::Starting, None, Some(message))];
        // The new processes reuse the names of bundles, secret files and freeze markers.
        self.launcher.finish();
        self.launcher.files.remove_secrets();
        events.extend(self.start_group(0));
        events
    }
}
