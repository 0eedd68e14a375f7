//! A borrowed task status, built from a [`TaskStatus`] or from a more compact representation.

use crate::task::{StatusReason, StatusSource, TaskState, TaskStatus};
use crate::types::id::{AgentId, ExecutorId, TaskId, UpdateId};
use crate::types::time::Timestamp;

/// A borrowed view with the same fields as [`TaskStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusView<'a> {
    /// The task's id.
    pub task_id: &'a TaskId,
    /// The task's state.
    pub state: TaskState,
    /// Its agent.
    pub agent_id: Option<&'a AgentId>,
    /// Its executor.
    pub executor_id: Option<&'a str>,
    /// The origin of the status.
    pub source: StatusSource,
    /// The machine-readable reason.
    pub reason: Option<StatusReason>,
    /// The human-readable reason.
    pub message: Option<&'a str>,
    /// The update's id.
    pub uuid: Option<UpdateId>,
    /// Wall time.
    pub at: Timestamp,
    /// The wall time at which the agent became unreachable.
    pub unreachable_at: Option<Timestamp>,
    /// Whether its health check passes.
    pub healthy: Option<bool>,
    /// Executor-defined data.
    pub data: &'a [u8],
    /// The remaining fields, as an encoded `mesos.v1.TaskStatus`.
    pub wire: &'a [u8],
}

impl TaskStatus {
    /// Returns a borrowed view.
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
