//! Derives the events of an instance from the changes of its task.

use resources::task::membership::Membership;
use resources::task::restarts::Restarts;
use resources::task::{StatusReason, StatusSource, TaskState};
use resources::types::time::Timestamp;

use super::record::{Event, EventKind, Failure, Progress, StopCause, shortened};
use crate::addons::services::members::StepResult;
use crate::addons::services::{Lifecycle, Service};
use crate::command::{Message, level};
use crate::{State, Task, TaskName};

/// Returns whether a task has its terminal status, which may arrive after its terminal state.
fn has_final_status(task: &Task) -> bool {
    task.is_ended() && task.status().is_some_and(|it| it.state.is_terminal())
}

/// Returns whether a task that no master has killed was stopped on its host, as far as its status
/// tells yet. The only other reason for which a supervisor kills an instance is its health check.
fn may_be_shutdown(task: &Task) -> bool {
    let last = task.status().filter(|it| it.state.is_terminal());
    task.state == TaskState::Killed
        && last.is_none_or(|it| it.source == StatusSource::Executor && it.healthy != Some(false))
}

/// Returns the message of a task's status, as a code if a master wrote it.
fn message_of(task: &Task) -> Option<Message> {
    let row = task.row();
    shortened(&row.status_message.or(row.status?.message.map(Message::Verbatim))?)
}

fn failure(state: TaskState, reason: Option<StatusReason>, healthy: Option<bool>) -> Failure {
    if reason == Some(StatusReason::ContainerLimitationMemory) {
        Failure::Memory
    } else if state == TaskState::Killed && healthy == Some(false) {
        Failure::Health
    } else if reason.is_none() && matches!(state, TaskState::Failed | TaskState::Finished) {
        Failure::Crash
    } else {
        Failure::Other
    }
}

/// Returns the changes in the checks and warnings of a running task.
fn check_events(service: &Service, old: &Task, new: &Task) -> Vec<EventKind> {
    let running = new.status().filter(|it| it.state == TaskState::Running && new.kill.is_none());
    let Some(status) = running.filter(|it| it.source != StatusSource::Master) else {
        return Vec::new();
    };
    let before = old.status().filter(|it| it.state == TaskState::Running);
    let passed = before.is_some() && service.passes_checks(old);
    let passes = service.passes_checks(new);
    let is_new = status.message.is_some() && status.message != before.and_then(|it| it.message);
    // Checks usually fail until a database has started, which is no event.
    let warns = if passes { is_new } else { passed };
    let is_ready = passes && !passed && service.has_check(&new.task_id);
    let warning = warns.then(|| EventKind::Warning(message_of(new)));
    is_ready.then_some(EventKind::Ready).into_iter().chain(warning).collect()
}

/// Returns the changes in a task's report of its membership.
fn membership_events(old: &Task, new: &Task) -> Vec<EventKind> {
    let [old, new] = [old, new].map(|it| Membership::of(it.status().map_or(&[], |it| it.wire)));
    let error = new.stop_error.filter(|_| old.stop_error.is_none());
    let failed = error.map(|it| EventKind::StopFailed(shortened(&Message::Verbatim(it))));
    (new.is_primary && !old.is_primary)
        .then_some(EventKind::Primary)
        .into_iter()
        .chain(failed)
        .collect()
}

impl State {
    /// Returns a copy of a task if it belongs to a service, for [`Self::log_task_change`].
    pub(crate) fn instance_task(&self, name: &TaskName) -> Option<Task> {
        self.service_of(&name.framework_id)?;
        self.task(&name.framework_id, &name.task_id).cloned()
    }

    /// Returns the service and index of a task.
    pub(super) fn instance_of(&self, task: &Task) -> Option<(&Service, u32)> {
        let service = self.service_of(&task.framework_id)?;
        Some((service, service.parse_task_id(&task.task_id)?.0))
    }

    fn add_task_event(&mut self, at: Timestamp, task: &Task, kind: EventKind) {
        let Some((service, index)) = self.instance_of(task) else { return };
        let (name, task_id) = (service.name().to_owned(), Some(task.task_id.clone()));
        self.add_event(&name, Event { task_id, ..Event::new(at, Some(index), kind) });
    }

    /// Records the result of a `members` command that this task has run.
    pub(crate) fn log_member_result(&mut self, task: &Task, result: StepResult) {
        let Some(((service, _), status)) = self.instance_of(task).zip(task.status()) else {
            return;
        };
        let progress = result.error.map_or(Progress::Finished, |text| {
            Progress::Failed((!text.is_empty()).then_some(Message::Verbatim(text)))
        });
        let (name, kind) = (service.name().to_owned(), EventKind::Member(result.step, progress));
        self.add_event(&name, Event::new(status.at, Some(result.index), kind));
    }

    pub(super) fn log_launch(&mut self, task: &Task) {
        let Some((service, index)) = self.instance_of(task) else { return };
        let (name, agent_id) = (service.name().to_owned(), task.agent_id.clone());
        let (revision, reason) = (service.target(index).0, service.start_reason(index));
        let Some(instance) = self.instance_log(&name, index) else { return };
        let kind = if std::mem::take(&mut instance.failed) {
            instance.restarts = instance.restarts.saturating_add(1);
            EventKind::Restarted(agent_id, instance.restarts)
        } else {
            EventKind::Started(agent_id, revision, reason)
        };
        self.add_task_event(task.launched_at, task, kind);
    }

    /// Records the difference between two versions of an instance's task.
    pub(crate) fn log_task_change(&mut self, old: &Task, new: &Task) {
        self.log_restart_in_place(old, new);
        let Some((service, index)) = self.instance_of(new) else { return };
        let is_killed = old.kill.is_none() && new.kill.is_some();
        let cause = is_killed.then(|| self.stop_cause(service, index, new));
        let (name, mut kinds) = (service.name().to_owned(), check_events(service, old, new));
        if self.level >= level::MEMBER_KEYS {
            kinds.extend(membership_events(old, new));
        }
        let knows_shutdowns = self.level >= level::HOST_SHUTDOWNS;
        let [was_failure, is_failure] = [old, new].map(|it| {
            it.is_ended() && it.kill.is_none() && !(knows_shutdowns && may_be_shutdown(it))
        });
        // The final status can show a failure after the next task has been launched.
        let is_late = old.is_ended() && self.live_task(service, index).is_some();
        let Some(instance) = self.instance_log(&name, index) else { return };
        instance.stop = cause.or(instance.stop);
        match (is_failure && !was_failure, is_late) {
            (true, true) => instance.restarts = instance.restarts.saturating_add(1),
            (true, false) => instance.failed = true,
            (false, _) => {}
        }
        let Some(status) = new.status() else { return };
        if has_final_status(new) && !has_final_status(old) {
            kinds.push(if new.kill.is_some() {
                EventKind::Stopped(instance.stop, message_of(new))
            } else if !is_failure {
                EventKind::Stopped(Some(StopCause::Shutdown), message_of(new))
            } else {
                let failure = failure(status.state, status.reason, status.healthy);
                EventKind::Failed(failure, message_of(new))
            });
        }
        for kind in kinds {
            self.add_task_event(status.at, new, kind);
        }
    }

    /// An agent's queue of statuses is bounded, so the count may rise by more than one.
    fn log_restart_in_place(&mut self, old: &Task, new: &Task) {
        let Some(((service, index), status)) = self.instance_of(new).zip(new.status()) else {
            return;
        };
        let known = old.status().and_then(|it| Restarts::of(it.wire)).map_or(0, |it| it.count);
        let Some(crash) = Restarts::of(status.wire).filter(|it| it.count > known) else { return };
        let name = service.name().to_owned();
        let Some(instance) = self.instance_log(&name, index) else { return };
        instance.restarts = instance.restarts.saturating_add((crash.count - known).into());
        let restart = EventKind::RestartedInPlace(new.agent_id.clone(), instance.restarts);
        // A task that was killed for any cause but its health check is not restarted in place.
        let failure = failure(crash.state, crash.reason, Some(false));
        let message = shortened(&Message::Verbatim(crash.message));
        self.add_task_event(crash.at, new, EventKind::Failed(failure, message));
        self.add_task_event(status.at, new, restart);
    }

    /// Finds the operation that needs a task's kill. If several do, the most lasting one is named.
    fn stop_cause(&self, service: &Service, index: u32, task: &Task) -> StopCause {
        let agent = self.agent(&task.agent_id);
        let place = agent.map(|it| &it.checkpoint_id);
        let mut abandoned = service.abandoned.iter();
        let job = self.move_of_instance(task.name.as_str());
        if service.lifecycle != Lifecycle::Active || service.is_left_over(index, task) {
            StopCause::Delete
        } else if index >= service.desired() {
            StopCause::Scale
        } else if abandoned.any(|it| it.index == index && Some(&it.checkpoint_id) == place) {
            StopCause::Replace
        } else if service.is_stopped(index) {
            StopCause::Stop
        } else if self.restore_of(service, index).is_some_and(|it| it.stops_instance()) {
            StopCause::Restore
        } else if job.is_some_and(|job| job.stops_instance() || self.awaits_stop(job)) {
            StopCause::Move
        } else if agent.is_some_and(|it| it.activation.drain().is_some()) && !self.is_spared(task) {
            StopCause::Drain
        } else if service.parse_task_id(&task.task_id) == Some((index, service.target(index).0)) {
            StopCause::Restart
        } else {
            StopCause::Update
        }
    }
}
