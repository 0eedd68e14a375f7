//! The checkpointed rows of frameworks, executors and tasks. They are a storage format: fields may
//! only be added, each with a default.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use resources::task::{ExecutorInfo, TaskInfo, TaskState, TaskStatus};
use resources::types::id::{FrameworkId, Seq, TaskId, UpdateId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;
use resources::types::time::Timestamp;

/// Identifies a task on one agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskName {
    /// The owning framework.
    pub framework_id: FrameworkId,
    /// The task id within that framework.
    pub task_id: TaskId,
}

impl fmt::Display for TaskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.framework_id, self.task_id)
    }
}

/// The fields of `FrameworkInfo` that affect the agent's decisions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameworkTraits {
    /// Whether the framework has the `PARTITION_AWARE` capability.
    pub is_partition_aware: bool,
    /// Whether its executors outlive the agent's process.
    pub is_checkpointing: bool,
}

impl FrameworkTraits {
    /// Returns `state` for a partition-aware framework, and `TASK_LOST` for any other.
    pub(crate) fn or_lost(self, state: TaskState) -> TaskState {
        if self.is_partition_aware { state } else { TaskState::Lost }
    }
}

/// A framework with an executor or a task here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameworkRow {
    /// `mesos.v1.FrameworkInfo` with its id.
    pub info: RawMessage,
    /// The decoded fields of `info`.
    pub traits: FrameworkTraits,
    /// Whether the framework was removed, so that its statuses are never acknowledged.
    #[serde(default)]
    pub is_gone: bool,
}

/// The kind of an executor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecutorKind {
    /// The supervisor runs the one command.
    Command,
    /// The supervisor runs groups of commands.
    Default,
    /// A program of the framework that uses the executor API.
    Custom,
}

impl fmt::Display for ExecutorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Command => "command",
            Self::Default => "default",
            Self::Custom => "custom",
        })
    }
}

/// An executor that was launched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorRow {
    pub kind: ExecutorKind,
    /// The framework's `ExecutorInfo`; `None` for a command executor.
    pub info: Option<ExecutorInfo>,
    /// The role that its resources are allocated to.
    pub role: Role,
    /// The container id of this run, unique on the agent.
    pub container: String,
    /// The shutdown grace period; `None` selects the agent's default.
    pub shutdown_grace: Option<Duration>,
    /// The wall-clock time of the launch.
    pub launched_at: Timestamp,
}

/// A task, as it was launched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRow {
    /// The framework's `TaskInfo`.
    pub info: TaskInfo,
    /// The executor that runs it.
    pub executor_id: resources::types::id::ExecutorId,
    /// The role that its resources are allocated to.
    pub role: Role,
    /// The order that launched it.
    pub launch: Seq,
    /// Whether the tasks of that order form a task group.
    pub is_group: bool,
}

/// A task's state and status update queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRow {
    /// The latest state.
    pub state: TaskState,
    /// Whether the task was delivered to its executor.
    pub is_delivered: bool,
    /// Statuses that the framework has not acknowledged. Only the first is in flight.
    pub queue: VecDeque<TaskStatus>,
    /// The latest status.
    pub last: Option<TaskStatus>,
    /// The UUIDs of recent statuses, for deduplicating an executor's retries.
    pub seen: VecDeque<UpdateId>,
    /// Set while the latest status reports a crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash: Option<Crash>,
}

/// An exit of a service's instance, after which its supervisor waits for a [`CrashOutcome`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// The position among the task's crashes, from 1.
    pub number: u32,
    /// The crashes since the task last ran stably, including this one.
    pub failures: u32,
}

/// The agent's decision about a crashed instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CrashOutcome {
    /// The task ends, and the leader launches the next one.
    End,
    /// The supervisor runs the same task again.
    Restart,
}

impl Default for StatusRow {
    /// Creates the row of a staging task.
    fn default() -> Self {
        Self {
            state: TaskState::Staging,
            is_delivered: false,
            queue: VecDeque::new(),
            last: None,
            seen: VecDeque::new(),
            crash: None,
        }
    }
}
