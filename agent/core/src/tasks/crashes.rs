//! Decides whether a crashed instance of a service ends or restarts in place.
//!
//! Once a terminal status exists, a leader may commit it and start the instance elsewhere, even if
//! the agent never hears of that. So the supervisor first reports a crash as `TASK_KILLING`, and
//! waits. An acknowledgement proves that a leader with a quorum is there to launch the next task,
//! and the task ends. Without one it runs again, and for the masters it has never stopped using its
//! resources. The supervisor obeys only the first decision about a crash, and none after a stop, so
//! safety does not depend on timing.
//!
//! If the leader is lost between its acknowledgement and the next launch, the instance stays down
//! until there is another leader.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use resources::task::restart_policy::backoff;
use resources::task::{ExecutorName, TaskState, TaskStatus};

use super::event::{RunnerAction, executor_name};
use super::row::{Crash, CrashOutcome, StatusRow, TaskName, TaskRow};
use super::{Phase, Task, Tasks, is_live};
use crate::event::VolumeKey;
use crate::{Core, Session};

/// Time between checks of a restart that is due but not possible.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The crashes without a decision. Times are measured from process start.
#[derive(Debug, Default)]
pub(super) struct Crashes {
    /// The time of each task's crash, or of a later acknowledgement.
    open: BTreeMap<TaskName, Duration>,
    unregistered_since: Option<Duration>,
    /// The time of the next restart.
    pub(super) due: Option<Duration>,
}

impl Crashes {
    /// Gives more time to a leader that is still acknowledging the statuses before a crash.
    pub(super) fn postpone(&mut self, name: &TaskName, now: Duration) {
        if let Some(since) = self.open.get_mut(name) {
            *since = now;
        }
    }

    /// Reopens the stored crashes, because a decision may have been lost with the last process.
    pub(super) fn recover(tasks: &BTreeMap<TaskName, (TaskRow, StatusRow)>) -> Self {
        let crashed = tasks.iter().filter(|(_, (_, status))| status.crash.is_some());
        let open = crashed.map(|(name, _)| (name.clone(), Duration::ZERO)).collect();
        Self { open, ..Self::default() }
    }
}

impl Tasks {
    pub(super) fn on_supervisor_status(
        &mut self,
        executor: &ExecutorName,
        status: TaskStatus,
        crash: Option<Crash>,
    ) {
        let framework_id = executor.framework_id.clone();
        let name = TaskName { framework_id, task_id: status.task_id.clone() };
        let Some(task) = self.tasks.get_mut(&name) else { return };
        task.status.crash = crash;
        self.queue_status(&name, status);
        self.crashes.open.extend(crash.map(|_| (name, self.clock.elapsed)));
    }
}

impl Core {
    pub(crate) fn resolve_crashes(&mut self) {
        let (now, old) = (self.tasks.clock.elapsed, std::mem::take(&mut self.tasks.crashes));
        let is_registered = matches!(self.session, Session::Registered(_));
        let unregistered_since = (!is_registered).then_some(old.unregistered_since.unwrap_or(now));
        let mut left = Crashes { unregistered_since, ..Crashes::default() };
        for (name, seen_at) in old.open {
            let task = self.tasks.tasks.get(&name).filter(|it| is_live(it) && it.kill.is_none());
            let Some((task, crash)) = task.and_then(|it| Some((it, it.status.crash?))) else {
                continue;
            };
            let executor = executor_name(&name.framework_id, &task.row.executor_id);
            let silent_since = unregistered_since.map_or(seen_at, |since| since.min(seen_at));
            let restart_at = (silent_since + self.tasks.settings.leader_timeout)
                .max(seen_at + backoff(crash.failures));
            let outcome = if is_registered && task.status.queue.is_empty() {
                CrashOutcome::End
            } else if restart_at <= now && self.can_restart(&executor, task) {
                CrashOutcome::Restart
            } else {
                let due = if now < restart_at { restart_at } else { now + RECHECK_INTERVAL };
                left.due = left.due.into_iter().chain([due]).min();
                left.open.insert(name, seen_at);
                continue;
            };
            self.tasks.out.runs.push(RunnerAction::ResolveCrash(executor, crash.number, outcome));
        }
        self.tasks.crashes = left;
    }

    /// Like a launch, a restart needs volumes that are intact and not being copied.
    fn can_restart(&self, executor: &ExecutorName, task: &Task) -> bool {
        let mut volumes = task.row.info.resources.iter().filter_map(VolumeKey::of);
        self.executor_phase(executor) == Some(Phase::Running)
            && volumes
                .all(|it| !self.unavailable.contains_key(&it) && self.activity_on(&it).is_none())
    }
}

/// Drops the statuses from the first crash to the latest status, if the task is ready again. A
/// leader would take it for down while it replays them, and a waiting update could then stop it
/// outside the disruption budget. The latest status has the number of crashes and the last exit.
/// Returns whether any were dropped.
pub(super) fn skip_past_crashes(queue: &mut VecDeque<TaskStatus>) -> bool {
    let has_health = queue.iter().any(|it| it.healthy.is_some());
    let is_ready = queue.back().is_some_and(|it| {
        it.state == TaskState::Running
            && it.healthy.unwrap_or(!has_health)
            && it.view().passes_check() != Some(false)
    });
    let first = queue.iter().position(|it| is_ready && it.state == TaskState::Killing);
    if let Some(first) = first {
        queue.drain(first..queue.len() - 1);
    }
    first.is_some()
}
