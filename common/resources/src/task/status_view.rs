//! A borrowed task status, built from a [`TaskStatus`] or from a more compact representation.

use crate::task::protobuf::last_field;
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

impl StatusView<'_> {
    /// Returns whether the task's general check passes, or `None` if the status mentions none.
    #[must_use]
    pub fn passes_check(&self) -> Option<bool> {
        passes_check(self.wire)
    }

    /// Returns the results of both kinds of checks.
    #[must_use]
    pub fn check_results(&self) -> CheckResults {
        CheckResults { healthy: self.healthy, passes_check: self.passes_check() }
    }
}

/// The results of a task's checks. Each is `None` if a status does not mention it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CheckResults {
    /// The result of the health check.
    pub healthy: Option<bool>,
    /// The result of the general check.
    pub passes_check: Option<bool>,
}

fn passes_check(status: &[u8]) -> Option<bool> {
    const CHECK_STATUS: u64 = 15;
    /// The fields `command`, `http` and `tcp`. Each has its result in field 1.
    const KINDS: [u64; 3] = [2, 3, 4];
    let check = last_field(status, CHECK_STATUS)?.message()?;
    let [exit_code, http_status, is_open] =
        KINDS.map(|kind| last_field(last_field(check, kind)?.message()?, 1)?.number());
    Some(exit_code == Some(0) || matches!(http_status, Some(200..400)) || is_open == Some(1))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_passes_only_with_a_good_result() {
        let cases: [(&str, &[u8], Option<bool>); 6] = [
            ("no check", &[], None),
            ("no result yet", &[0x7a, 2, 0x12, 0], Some(false)),
            ("exit code 0", &[0x7a, 4, 0x12, 2, 0x08, 0], Some(true)),
            ("exit code 1", &[0x7a, 4, 0x12, 2, 0x08, 1], Some(false)),
            ("HTTP 200", &[0x7a, 5, 0x1a, 3, 0x08, 0xc8, 1], Some(true)),
            ("HTTP 400", &[0x7a, 5, 0x1a, 3, 0x08, 0x90, 3], Some(false)),
        ];
        for (name, status, expected) in cases {
            assert_eq!(passes_check(status), expected, "{name}");
        }
    }
}
