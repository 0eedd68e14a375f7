//! A status whose parts are lent: they may stand in one [`TaskStatus`], or with whoever keeps
//! less of it. Next: `task_head.rs`.

use crate::task::{StatusReason, StatusSource, TaskState, TaskStatus};
use crate::types::id::{AgentId, ExecutorId, TaskId, UpdateId};
use crate::types::time::Timestamp;

/// What is said of a task at one time; the fields are those of [`TaskStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusView<'a> {
    /// Of which task.
    pub task_id: &'a TaskId,
    /// Where it stands.
    pub state: TaskState,
    /// Its agent.
    pub agent_id: Option<&'a AgentId>,
    /// Its executor.
    pub executor_id: Option<&'a str>,
    /// Who says so.
    pub source: StatusSource,
    /// Why.
    pub reason: Option<StatusReason>,
    /// The same in words.
    pub message: Option<&'a str>,
    /// Name of this word.
    pub uuid: Option<UpdateId>,
    /// Wall time.
    pub at: Timestamp,
    /// Since when its agent has been away, wall time.
    pub unreachable_at: Option<Timestamp>,
    /// Whether its health check passes.
    pub healthy: Option<bool>,
    /// The executor's own bytes.
    pub data: &'a [u8],
    /// What else the executor says: a `mesos.v1.TaskStatus`.
    pub wire: &'a [u8],
}

impl TaskStatus {
    /// The same, lent.
    #[must_use]
    pub fn view(&self) -> StatusView<'_> {
        StatusView {
            task_id: &self.task_id,
            state: self.state,
            agent_id: self.agent_id.as_ref(),
            executor_id: self.executor_id.as_ref().map(ExecutorId::as_str),
            source: self.source,
            reason: self.reason,
            message: self.message.as_deref(),
            uuid: self.uuid,
            at: self.at,
            unreachable_at: self.unreachable_at,
            healthy: self.healthy,
            data: self.data.as_bytes(),
            wire: self.wire.as_bytes(),
        }
    }
}
