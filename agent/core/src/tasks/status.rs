//! Delivers status updates reliably. Each is stored before it is sent, at most one per task is in
//! flight, and it is retried until the framework acknowledges it. See
//! `docs/develop/agent-protocol.md`.

use std::time::Duration;

use resources::task::{
    ExecutorName, StatusReason, StatusSource, StatusUpdate, TaskState, TaskStatus,
};
use resources::types::id::UpdateId;
use resources::types::raw_message::RawMessage;

use super::crashes::skip_past_crashes;
use super::event::{ExecutorCommand, RunnerAction, executor_name};
use super::row::{ExecutorKind, TaskName};
use super::{ACK_WRITE_DELAY, Tasks, is_live};

/// The first retry interval. It doubles up to `RETRY_MAX`.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// Maximum number of queued statuses per task. When the queue is full, a new status replaces the
/// newest one, which has not been sent.
const QUEUE_MAX: usize = 256;
/// Number of status UUIDs remembered per task for deduplication.
const SEEN_MAX: usize = 32;

impl Tasks {
    /// Queues a status that the agent itself generates.
    pub(super) fn queue_agent_status(
        &mut self,
        name: &TaskName,
        state: TaskState,
        reason: StatusReason,
        message: &str,
    ) {
        self.queue_status(name, self.agent_status(name, state, reason, message));
    }

    pub(super) fn agent_status(
        &self,
        name: &TaskName,
        state: TaskState,
        reason: StatusReason,
        message: &str,
    ) -> TaskStatus {
        // The results of checks stay in every status.
        let last = self.tasks.get(name).and_then(|task| task.status.last.as_ref());
        TaskStatus {
            task_id: name.task_id.clone(),
            state,
            agent_id: None,
            executor_id: None,
            source: StatusSource::Agent,
            reason: Some(reason),
            message: (!message.is_empty()).then(|| message.to_owned()),
            uuid: None,
            at: self.clock.wall,
            unreachable_at: None,
            healthy: last.and_then(|last| last.healthy),
            data: RawMessage::default(),
            wire: last.map(|last| last.wire.clone()).unwrap_or_default(),
        }
    }

    /// Queues a status, unless the task is already terminal.
    pub(super) fn queue_status(&mut self, name: &TaskName, mut status: TaskStatus) {
        let is_gone = self.is_gone(&name.framework_id);
        let Some(task) = self.tasks.get_mut(name) else { return };
        if task.status.state.is_terminal() {
            return;
        }
        status.agent_id.clone_from(&self.agent_id);
        status.executor_id = Some(task.row.executor_id.clone());
        let uuid = *status.uuid.get_or_insert_with(|| {
            self.uuid_counter += 1;
            uuid(self.settings.nonce, self.uuid_counter)
        });
        let row = &mut task.status;
        row.state = status.state;
        row.last = Some(status.clone());
        row.seen.push_back(uuid);
        if row.seen.len() > SEEN_MAX {
            row.seen.pop_front();
        }
        self.dirty.statuses.insert(name.clone());
        if is_gone {
            if status.state.is_terminal() {
                self.remove_task(name);
            }
            return;
        }
        if row.queue.len() >= QUEUE_MAX {
            row.queue.pop_back();
        }
        row.queue.push_back(status);
        if row.queue.len() == 1 {
            self.unsent.insert(name.clone());
        }
    }

    /// Handles a custom executor's status update, and acknowledges it once it is stored.
    pub(super) fn on_executor_update(&mut self, executor: &ExecutorName, status: TaskStatus) {
        let framework_id = executor.framework_id.clone();
        let name = TaskName { framework_id, task_id: status.task_id.clone() };
        let Some(uuid) = status.uuid else { return };
        let task_id = status.task_id.clone();
        let is_new = self.tasks.get(&name).is_some_and(|task| {
            task.row.executor_id == executor.executor_id && !task.status.seen.contains(&uuid)
        });
        if is_new {
            self.queue_status(&name, status);
        }
        // Acknowledge duplicates and updates for unknown tasks too, to stop their retries.
        let ack = ExecutorCommand::Acknowledged(task_id, uuid);
        self.out.runs.push(RunnerAction::ExecutorCommand(executor.clone(), ack));
    }

    /// Handles the framework's acknowledgement and releases the next status.
    pub(crate) fn acknowledge(&mut self, name: &TaskName, uuid: UpdateId) {
        let Some(task) = self.tasks.get_mut(name) else { return };
        let is_first = task.status.queue.front().is_some_and(|first| first.uuid == Some(uuid));
        if !is_first {
            return;
        }
        task.status.queue.pop_front();
        self.crashes.postpone(name, self.clock.elapsed);
        self.dirty.lazy.insert(name.clone());
        self.lazy_flush_at.get_or_insert(self.clock.elapsed.saturating_add(ACK_WRITE_DELAY));
        if let Some((at, _)) = task.retry.take() {
            self.retries.remove(&(at, name.clone()));
        }
        if !task.status.queue.is_empty() {
            self.unsent.insert(name.clone());
        } else if !is_live(task) {
            self.remove_task(name);
        }
    }

    /// Queues each task's last status again if it was acknowledged. Restored masters may lack it,
    /// and a health check that keeps passing sends no further one.
    pub(crate) fn repeat_last_statuses(&mut self) {
        for name in Vec::from_iter(self.tasks.keys().cloned()) {
            self.repeat_last_status(&name);
        }
    }

    /// Like [`Self::repeat_last_statuses`], for one task.
    pub(crate) fn repeat_last_status(&mut self, name: &TaskName) {
        let idle = self.tasks.get(name).filter(|task| task.status.queue.is_empty());
        if let Some(status) = idle.and_then(|task| task.status.last.clone()) {
            self.queue_status(name, TaskStatus { uuid: None, ..status });
        }
    }

    /// Marks the first queued status of every task for sending.
    pub(crate) fn resend_all(&mut self) {
        for (name, task) in &mut self.tasks {
            if task.status.queue.is_empty() {
                continue;
            }
            let executor = executor_name(&name.framework_id, &task.row.executor_id);
            if self.executors.get(&executor).is_some_and(|it| it.row.kind == ExecutorKind::Command)
                && skip_past_crashes(&mut task.status.queue)
            {
                self.dirty.statuses.insert(name.clone());
            }
            if let Some((at, _)) = task.retry.take() {
                self.retries.remove(&(at, name.clone()));
            }
            self.unsent.insert(name.clone());
        }
    }

    /// Marks the statuses whose retry timer has expired for sending.
    pub(super) fn retry_due(&mut self) {
        while let Some((at, name)) = self.retries.first().cloned() {
            if at > self.clock.elapsed {
                return;
            }
            self.retries.remove(&(at, name.clone()));
            self.unsent.insert(name);
        }
    }

    /// Takes the statuses to send now and starts their retry timers. Call only while registered.
    pub(crate) fn outgoing(&mut self) -> Vec<StatusUpdate> {
        let mut updates = Vec::new();
        let (now, staged) = (self.clock.elapsed, &self.staged.tasks);
        let (deferred, unsent): (std::collections::BTreeSet<_>, _) =
            std::mem::take(&mut self.unsent).into_iter().partition(|name| staged.contains(name));
        self.unsent = deferred;
        for name in unsent {
            let Some(task) = self.tasks.get_mut(&name) else { continue };
            let Some(status) = task.status.queue.front().cloned() else { continue };
            let backoff = task.retry.map_or(RETRY_MIN, |(_, backoff)| (backoff * 2).min(RETRY_MAX));
            if let Some((at, _)) = task.retry {
                self.retries.remove(&(at, name.clone()));
            }
            let at = now.saturating_add(backoff);
            task.retry = Some((at, backoff));
            self.retries.insert((at, name.clone()));
            let (framework_id, latest) = (name.framework_id, task.status.state);
            updates.push(StatusUpdate { framework_id, status, latest });
        }
        updates
    }

    /// Stops all retries when the session ends. The next registration resends everything.
    pub(crate) fn cancel_retries(&mut self) {
        self.out.exits.clear();
        self.retries.clear();
        for task in self.tasks.values_mut() {
            task.retry = None;
        }
    }
}

/// Returns a status UUID that is unique on this agent.
fn uuid(nonce: u64, number: u64) -> UpdateId {
    let mut bytes = (u128::from(nonce) << 64 | u128::from(number)).to_be_bytes();
    // Set the version (4) and variant bits. libmesos aborts on a version above 5.
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    UpdateId(bytes)
}
