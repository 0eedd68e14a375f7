//! Task records, from launch until the terminal status is acknowledged. A completed task then moves
//! to its framework's history, which keeps the last `limits::COMPLETED_TASKS_MAX`.
//!
//! - `lifecycle.rs`: adds, changes and removes tasks and executors
//! - `updates.rs`: status updates, acknowledgements and kills
//! - `stopping.rs`, `release.rs`: keep resources in use until their process has ended
//! - `unrecorded.rs`: the statuses of tasks that have no record

mod lifecycle;
mod release;
mod stopping;
mod unrecorded;
mod updates;

use std::fmt;

use resources::task::{ExecutorInfo, ExecutorName, StatusReason, StatusSource};
use resources::task::{TaskState, TaskStatus};
use resources::types::id::{ExecutorId, FrameworkId, Seq, TaskId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use crate::values::{KillRequest, TaskName};

pub(crate) use self::release::launched_processes;
pub use self::stopping::{Hold, Process, Stopping, StoppingTable};
pub(crate) use self::updates::dedup_capacity_changes;
pub use crate::command::records::{Task, TaskDefinition, TaskRow};

impl Task {
    /// Returns the task's cluster-wide name.
    #[must_use]
    pub fn full_name(&self) -> TaskName {
        TaskName { framework_id: self.framework_id.clone(), task_id: self.task_id.clone() }
    }
    /// Returns whether the task is in a terminal state.
    #[must_use]
    pub const fn is_ended(&self) -> bool {
        self.state.is_terminal()
    }
    /// Returns whether the task is TASK_UNREACHABLE. It may still be running.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        self.state == TaskState::Unreachable
    }
    /// Returns the name of the task's executor. A command executor has the id of its task.
    #[must_use]
    pub fn executor_name(&self) -> ExecutorName {
        let command = || ExecutorId::of_command(&self.task_id);
        ExecutorName {
            framework_id: self.framework_id.clone(),
            executor_id: self.executor_id.clone().unwrap_or_else(command),
        }
    }
    /// Returns the state last sent to the framework, or the task's own state if none was sent.
    #[must_use]
    pub fn known_state(&self) -> TaskState {
        self.status().map_or(self.state, |status| status.state)
    }
    /// Builds the status for a RECONCILE call. It has no UUID and is not acknowledged.
    #[must_use]
    pub fn current_status(&self, wall: Timestamp) -> TaskStatus {
        let known = self.status();
        TaskStatus {
            agent_id: Some(self.agent_id.clone()),
            executor_id: self.executor_id.clone(),
            unreachable_at: known.and_then(|known| known.unreachable_at),
            healthy: known.and_then(|known| known.healthy),
            data: known.map(|known| known.data.into()).unwrap_or_default(),
            wire: known.map(|known| known.wire.into()).unwrap_or_default(),
            message: None,
            ..master_status(
                self.task_id.clone(),
                self.known_state(),
                StatusReason::Reconciliation,
                String::new(),
                wall,
            )
        }
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {} on {}", self.framework_id, self.task_id, self.state, self.agent_id)?;
        if let Some(executor_id) = &self.executor_id {
            write!(f, " by {executor_id}")?;
        }
        if self.kill.is_some() { f.write_str(" to be killed") } else { Ok(()) }
    }
}

/// An executor other than a command executor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Executor {
    pub framework_id: FrameworkId,
    /// The executor's definition, including its own resources.
    pub info: ExecutorInfo,
    /// The role that its resources are allocated to.
    pub role: Role,
    /// The order that started it.
    pub launch: Seq,
}

impl Executor {
    /// Returns the executor's name, which is unique on its agent.
    #[must_use]
    pub fn name(&self) -> ExecutorName {
        let executor_id = self.info.executor_id.clone();
        ExecutorName { framework_id: self.framework_id.clone(), executor_id }
    }
}

/// Builds a master-generated task status. It has no UUID and is sent only once.
#[must_use]
pub fn master_status(
    task_id: TaskId,
    state: TaskState,
    reason: StatusReason,
    message: String,
    wall: Timestamp,
) -> TaskStatus {
    TaskStatus {
        task_id,
        state,
        agent_id: None,
        executor_id: None,
        source: StatusSource::Master,
        reason: Some(reason),
        message: Some(message),
        uuid: None,
        at: wall,
        unreachable_at: None,
        healthy: None,
        data: RawMessage::default(),
        wire: RawMessage::default(),
    }
}
