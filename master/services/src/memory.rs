//! What the scheduler remembers about one service between passes: failures, backoff and timers. A
//! new leader rebuilds it from the framework's completed tasks. Safety never depends on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use master_leader::state::services::definition::Definition;
use master_leader::state::services::{Scope, Service};
use master_leader::state::{State, Task};
use resources::containers::persistent::PersistentMap;
use resources::task::restart_policy::{
    STABLE_AFTER, UNCHECKED_READY_AFTER, backoff, grown_grace, was_stable,
};
use resources::task::restarts::Restarts;
use resources::task::sidecars::SidecarFault;
use resources::task::{StatusSource, TaskState, TaskStatus};
use resources::types::id::{AgentId, TaskId};
use resources::types::time::Timestamp;

use super::status::ServiceCounts;

/// The default of `health.grace`.
pub const HEALTH_GRACE_MS: u64 = 60_000;
/// ACCEPTs that one start may take without a delay: reserve, resize, launch.
const ATTEMPTS_FREE: u32 = 3;
/// ACCEPTs without a task after which an instance counts as unable to start.
const ATTEMPTS_STUCK: u32 = 6;

/// The scheduler's memory of one service.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// The number of the first completed task that is not counted yet. `None` before the first
    /// pass.
    next_completed: Option<u64>,
    /// Only desired instances have an entry.
    pub(super) instances: PersistentMap<u32, History>,
    /// The instances that the next pass looks at. The driver adds those that change.
    pub unsettled: Scope,
    /// Whether the service's events say that its starts keep being refused.
    pub(super) has_logged_refusal: bool,
    /// The services in `after` that pass their checks, and from when they count as ready.
    pub(super) dependencies: BTreeMap<String, Timestamp>,
    /// The instances that wanted an offer in the last pass, and whether to start on it.
    pub(super) demand: BTreeSet<(u32, bool)>,
    /// The time at which the demand last grew or was partly met.
    pub(super) demand_since: Timestamp,
    pub(super) revived_at: Timestamp,
    /// Whether the service may take resources from other frameworks' offers, which the driver sets.
    pub may_demand: bool,
    pub(super) demanded_at: Timestamp,
    /// The agents whose resources were demanded in vain, so that others are tried next.
    pub(super) demanded: BTreeSet<AgentId>,
    /// The last time that no agent had room for an unplaced instance.
    pub(super) no_room_at: Option<Timestamp>,
    /// The services in `after` that the principal may not view, which the driver sets.
    pub hidden_services: BTreeSet<String>,
    /// The error of the last subscription, if it failed.
    pub subscribe_error: Option<String>,
    /// The revisions whose secrets this leader cannot decrypt, each with the reason.
    pub key_errors: BTreeMap<u64, String>,
    /// The error of the last release, with its time.
    pub release_error: Option<(String, Timestamp)>,
    /// Failures since the driver last read this field.
    pub new_failures: u64,
    /// What the service contributed to the metrics in the last pass.
    pub counts: ServiceCounts,
    /// The time of the next pass if nothing changes. `None` if the service needs none.
    pub next_pass: Option<Timestamp>,
    /// The counted restarts in place of the live tasks that have any.
    restarts: BTreeMap<TaskId, u32>,
}

/// The recent past of one instance.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// The revision that the counts refer to.
    revision: u64,
    pub(super) failures: u32,
    /// Tasks that the health check has ended since the instance was last healthy.
    pub(super) slow_starts: u32,
    /// ACCEPTs since the instance last had a task of that revision.
    attempts: u32,
    /// Those of the ACCEPTs that tried to resize a volume.
    pub(super) resizes: u32,
    pub(super) not_before: Timestamp,
    /// The task that is running and passes its check, and since when.
    passing: Option<(TaskId, Timestamp)>,
    /// The same without an interruption, by a failed check, a sidecar or a restart in place.
    steady: Option<(TaskId, Timestamp)>,
    /// The last task that was seen not to pass its check, and when that first was.
    starting: Option<(TaskId, Timestamp)>,
    /// Whether a task without a check counts as healthy as soon as it runs.
    skips_settling: bool,
    pub(super) last_exit: Option<Arc<Task>>,
    /// The error with which the master refused the last ACCEPT or launch.
    pub(super) error: Option<String>,
    /// The last reason for which a valid ACCEPT had no effect, such as a rescinded offer.
    pub(super) dropped: Option<String>,
}

/// Returns a task id: `<instance>.<revision>.<number>`.
pub(super) fn task_id(instance: &str, revision: u64, number: u64) -> TaskId {
    TaskId::parse(format!("{instance}.{revision}.{number}")).expect("names are checked and short")
}

/// Returns whether a task ended while it failed its health check.
pub(super) fn was_unhealthy(task: &Task) -> bool {
    task.status().is_some_and(|status| status.healthy == Some(false))
}

/// Returns the time since a note about a task, unless the note is about another.
fn since(note: Option<&(TaskId, Timestamp)>, task: &Task, now: Timestamp) -> Option<Duration> {
    note.filter(|(id, _)| *id == task.task_id).map(|(_, at)| now.since(*at))
}

impl History {
    /// Returns the history as it applies to a revision. The failures of another do not count.
    pub(super) fn for_revision(&self, revision: u64) -> Self {
        if self.revision == revision {
            self.clone()
        } else {
            Self { revision, passing: self.passing.clone(), ..Self::default() }
        }
    }

    /// Returns whether the instance counts as healthy with this task.
    pub(super) fn is_healthy(&self, service: &Service, task: &Task, now: Timestamp) -> bool {
        service.is_passing(task)
            && (service.has_check(&task.task_id)
                || self.skips_settling
                || self.has_settled(task, now))
    }

    /// Returns whether a task has yet to pass its checks for the first time, and is not overdue.
    pub(super) fn is_starting(&self, task: &Task, definition: &Definition, now: Timestamp) -> bool {
        !self.has_settled(task, now) && !self.is_overdue(task, definition, now)
    }

    /// Returns whether the grace period of a task's start is over.
    pub(super) fn is_overdue(&self, task: &Task, definition: &Definition, now: Timestamp) -> bool {
        let grace =
            definition.health.as_ref().and_then(|it| it.grace_ms).unwrap_or(HEALTH_GRACE_MS);
        since(self.starting.as_ref(), task, now)
            .is_some_and(|it| it >= Duration::from_millis(grace))
    }

    /// Returns whether a task has passed its checks long enough for a mistake to have ended it.
    pub(super) fn has_settled(&self, task: &Task, now: Timestamp) -> bool {
        since(self.passing.as_ref(), task, now).is_some_and(|it| it >= UNCHECKED_READY_AFTER)
    }

    /// Returns for how long a task and its sidecars have been up without a failure.
    pub(super) fn steady_for(&self, task: &Task, now: Timestamp) -> Duration {
        since(self.steady.as_ref(), task, now).unwrap_or_default()
    }

    /// Returns the times at which the history leads to another decision by itself.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = Timestamp> + use<> {
        let since = self.passing.as_ref().map(|(_, since)| *since);
        let stable = since.filter(|_| self.failures > 0).map(|it| it + STABLE_AFTER);
        [Some(self.not_before), since.map(|it| it + UNCHECKED_READY_AFTER), stable]
            .into_iter()
            .flatten()
    }

    /// Returns whether its ACCEPTs keep being refused, or keep failing on the agent.
    pub(super) const fn is_stuck(&self) -> bool {
        self.attempts >= ATTEMPTS_STUCK
    }

    /// Doubles the health check's grace period for each start that it has cut short, so that a long
    /// crash recovery finishes in the end.
    pub(super) fn with_grown_grace(&self, definition: &Arc<Definition>) -> Arc<Definition> {
        let mut definition = Arc::clone(definition);
        if self.slow_starts > 0
            && let Some(health) = &mut Arc::make_mut(&mut definition).health
        {
            let grace = Duration::from_millis(health.grace_ms.unwrap_or(HEALTH_GRACE_MS));
            health.grace_ms = u64::try_from(grown_grace(grace, self.slow_starts).as_millis()).ok();
        }
        definition
    }

    fn record_exit(&mut self, task: &Arc<Task>, now: Timestamp) {
        if was_unhealthy(task) && self.passing.as_ref().is_none_or(|(id, _)| *id != task.task_id) {
            self.slow_starts = self.slow_starts.saturating_add(1);
        }
        let ran_for = task.status().map_or(Duration::ZERO, |it| it.at.since(task.launched_at));
        let was_stable = was_stable(ran_for, was_unhealthy(task));
        self.failures = if was_stable { 1 } else { self.failures.saturating_add(1) };
        self.not_before = now + backoff(self.failures);
        (self.attempts, self.dropped) = (0, None);
        self.last_exit = Some(Arc::clone(task));
    }

    fn observe_task(&mut self, service: &Service, task: &Task, since: Timestamp, now: Timestamp) {
        let has_sidecars_up = task.status().is_none_or(|it| SidecarFault::of(it.wire).is_none());
        if !service.is_passing(task) || !has_sidecars_up {
            self.steady.take_if(|(id, _)| *id == task.task_id);
        } else if self.steady.as_ref().is_none_or(|(id, _)| *id != task.task_id) {
            self.steady = Some((task.task_id.clone(), since));
        }
        if !service.is_passing(task) {
            if task.kill.is_none()
                && self.starting.as_ref().is_none_or(|(id, _)| *id != task.task_id)
            {
                self.starting = Some((task.task_id.clone(), since));
            }
            return;
        }
        self.slow_starts = 0;
        if self.passing.as_ref().is_none_or(|(id, _)| *id != task.task_id) {
            self.passing = Some((task.task_id.clone(), since));
        }
        if self.passing.as_ref().is_some_and(|(_, since)| now.since(*since) >= STABLE_AFTER) {
            self.failures = 0;
        }
    }
}

impl Memory {
    /// Returns the memory for a stale read on a follower, which has no timers.
    #[must_use]
    pub fn of_follower(service: &Service) -> Self {
        let instances = (0..service.desired()).map(|index| {
            let (revision, _) = service.target(index);
            (index, History { revision, skips_settling: true, ..History::default() })
        });
        Self { instances: instances.collect(), ..Self::default() }
    }

    /// Takes note of the tasks that have ended or become healthy since the last pass.
    pub(super) fn observe(
        &mut self,
        state: &State,
        service: &Service,
        sample: &BTreeSet<u32>,
        now: Timestamp,
    ) {
        let Some(framework) = state.framework(&service.framework_id) else { return };
        for index in Vec::from_iter(self.instances.range(service.desired()..).map(|it| *it.0)) {
            self.instances.remove_mut(&index);
        }
        for &index in sample.range(..service.desired()) {
            let ((revision, _), known) = (service.target(index), self.instances.get(&index));
            if known.is_none_or(|it| it.revision != revision) {
                let history = known.cloned().unwrap_or_default().for_revision(revision);
                self.instances.insert_mut(index, history);
            }
        }
        let is_first = self.next_completed.is_none();
        let next = self.next_completed.unwrap_or(0);
        for (_, task) in framework.completed_tasks.range(next..) {
            let Some((index, revision)) = service.parse_task_id(&task.task_id) else { continue };
            let history = self.instances.get_mut(&index).filter(|it| it.revision == revision);
            match history {
                Some(history) if task.kill.is_some() => history.failures = 0,
                Some(history) => {
                    history.record_exit(task, now);
                    self.new_failures += u64::from(!is_first);
                }
                None => {}
            }
        }
        for index in sample.iter().filter(|it| service.is_stopped(**it)) {
            let Some(history) = self.instances.get_mut(index) else { continue };
            (history.failures, history.last_exit) = (0, None);
            if history.attempts == 0 {
                history.not_before = history.not_before.min(now);
            }
        }
        self.next_completed = Some(framework.completed_tasks.last().map_or(0, |(it, _)| it + 1));
        // A new leader trusts what is running, unless an update depends on it.
        let since = if is_first && service.rollout.is_none() { Timestamp::default() } else { now };
        self.restarts.retain(|id, _| framework.tasks.contains_key(id));
        let tasks = sample.iter().flat_map(|index| state.tasks_of(service, *index));
        for task in tasks.filter(|task| !task.is_ended()) {
            if let Some(Restarts { count, .. }) = task.status().and_then(|it| Restarts::of(it.wire))
            {
                let known = self.restarts.insert(task.task_id.clone(), count).unwrap_or(0);
                self.new_failures +=
                    if is_first { 0 } else { u64::from(count.saturating_sub(known)) };
            }
            let Some((index, revision)) = service.parse_task_id(&task.task_id) else { continue };
            let Some(history) = self.instances.get_mut(&index) else { continue };
            if revision == history.revision {
                (history.attempts, history.resizes) = (0, 0);
                (history.error, history.dropped) = (None, None);
            }
            history.observe_task(service, task, since, now);
        }
    }

    /// Counts an ACCEPT for an instance. Many without a task mean that its operations fail.
    pub(super) fn record_attempt(&mut self, index: u32, is_resize: bool, now: Timestamp) {
        let Some(history) = self.instances.get_mut(&index) else { return };
        history.resizes = history.resizes.saturating_add(u32::from(is_resize));
        history.attempts = history.attempts.saturating_add(1);
        history.not_before = now + backoff((history.attempts + 1).saturating_sub(ATTEMPTS_FREE));
    }

    /// Records why the master refused to reserve for an instance or to launch it.
    pub fn record_error(&mut self, index: u32, error: &str) {
        self.unsettle(index).into_iter().for_each(|it| it.error = Some(error.to_owned()));
    }

    /// Records why a valid ACCEPT for an instance had no effect.
    pub fn record_drop(&mut self, index: u32, error: &str) {
        self.unsettle(index).into_iter().for_each(|it| it.dropped = Some(error.to_owned()));
    }

    /// Takes note of a status. That is all that a refused or dropped launch leaves.
    pub fn record_status(&mut self, service: &Service, status: &TaskStatus) {
        let found = service.parse_task_id(&status.task_id).zip(status.message.as_ref());
        let Some(((index, _), message)) = found else { return };
        let is_starting = self.instances.get(&index).is_some_and(|it| it.attempts > 0);
        if status.state == TaskState::Error {
            self.record_error(index, message);
        } else if is_starting && status.source == StatusSource::Master {
            self.record_drop(index, message);
        }
    }

    fn unsettle(&mut self, index: u32) -> Option<&mut History> {
        self.unsettled.include(Scope::from_iter([index]));
        self.instances.get_mut(&index)
    }
}
