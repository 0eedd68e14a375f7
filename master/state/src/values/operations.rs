//! The names and states of operations, transactions, membership changes and tasks.

use std::fmt;
use std::time::Duration;

use resources::cluster::members::MembershipError;
use resources::containers::trie::TrieKey;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Value;
use resources::types::id::{AgentId, FrameworkId, InvalidId, OperationId, TaskId};
use serde::{Deserialize, Serialize};

/// The state of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OperationState {
    /// Committed, and not yet confirmed by its agent.
    Pending,
    /// Durable on its agent.
    Finished,
    /// The operation had no effect, and its inputs are free again.
    Failed,
    /// An operator marked the agent gone before it confirmed the operation.
    GoneByOperator,
}

impl fmt::Display for OperationState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pending => "OPERATION_PENDING",
            Self::Finished => "OPERATION_FINISHED",
            Self::Failed => "OPERATION_FAILED",
            Self::GoneByOperator => "OPERATION_GONE_BY_OPERATOR",
        })
    }
}

/// Returns Mesos' name for the operation type.
#[must_use]
pub const fn name(operation: &Operation) -> &'static str {
    match operation {
        Operation::Reserve { .. } => "RESERVE",
        Operation::Unreserve { .. } => "UNRESERVE",
        Operation::Create { .. } => "CREATE",
        Operation::Destroy { .. } => "DESTROY",
        Operation::Grow { .. } => "GROW_VOLUME",
        Operation::Shrink { .. } => "SHRINK_VOLUME",
        Operation::Launch(launch) if launch.is_group => "LAUNCH_GROUP",
        Operation::Launch(_) => "LAUNCH",
    }
}

/// Formats an operation on one line.
pub fn describe(operation: &Operation) -> String {
    let subject = match operation {
        Operation::Reserve { resources, source } if source.is_empty() => list(resources),
        Operation::Reserve { resources, source } => {
            format!("{} from {}", list(resources), list(source))
        }
        Operation::Unreserve { resources } => list(resources),
        Operation::Create { volumes } | Operation::Destroy { volumes } => list(volumes),
        Operation::Grow { volume, addition } => format!("{volume} by {addition}"),
        Operation::Shrink { volume, subtract } => {
            format!("{volume} by {}", Value::Scalar(*subtract))
        }
        Operation::Launch(launch) => {
            let ids: Vec<&str> = launch.tasks.iter().map(|task| task.task_id.as_str()).collect();
            format!("{}/{}", launch.framework_id, ids.join(" "))
        }
    };
    format!("{} {subject}", name(operation))
}

/// Formats resources on one line, for messages.
pub fn list(resources: &[Resource]) -> String {
    if resources.is_empty() {
        return "nothing".to_owned();
    }
    let lines: Vec<String> = resources.iter().map(ToString::to_string).collect();
    lines.join("; ")
}

/// A transaction id, `<term>-<n>`, from the same sequence as operation ids. Its operations are
/// `<term>-<n>.1` and so on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TransactionId(pub(crate) OperationId);

impl TransactionId {
    /// Validates a transaction id.
    ///
    /// # Errors
    /// Fails if the text is not a valid operation id.
    pub fn parse(text: impl AsRef<str>) -> Result<Self, InvalidId> {
        OperationId::parse(text).map(Self)
    }
    /// Returns the id as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl From<OperationId> for TransactionId {
    fn from(id: OperationId) -> Self {
        Self(id)
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The target agent.
    pub agent_id: AgentId,
    /// A new, unique id for the operation.
    pub operation_id: OperationId,
    /// The operation to run.
    pub operation: Operation,
}

/// The state of a transaction, derived from those of its operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TransactionState {
    /// The transaction is in the log and nothing has failed, but some agents have not confirmed.
    Committed,
    /// Durable on every agent.
    Finished,
    /// Some operations failed on their agents. The others are not rolled back.
    Partial,
    /// Every operation failed on its agent.
    Failed,
}

impl fmt::Display for TransactionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Committed => "TRANSACTION_COMMITTED",
            Self::Finished => "TRANSACTION_FINISHED",
            Self::Partial => "TRANSACTION_PARTIAL",
            Self::Failed => "TRANSACTION_FAILED",
        })
    }
}

/// Sequence number of a membership change, from 1. Its operation id is `members-<number>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChangeId(pub u64);

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "members-{}", self.0)
    }
}

impl From<ChangeId> for OperationId {
    fn from(id: ChangeId) -> Self {
        Self::parse(id.to_string()).expect("`members-<number>` is a valid id")
    }
}

/// The result of a membership change.
pub type Outcome = Result<(), MembershipError>;

/// The cluster-wide name of a task. Task ids are unique only within a framework.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskName {
    pub framework_id: FrameworkId,
    /// The framework-assigned task id.
    pub task_id: TaskId,
}

/// The byte order matches `Ord`, because no id contains a zero byte.
impl TrieKey for TaskName {
    type Bytes<'a> = Vec<u8>;
    fn bytes(&self) -> Vec<u8> {
        [self.framework_id.bytes(), self.task_id.bytes()].join(&0)
    }
}

impl fmt::Display for TaskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.framework_id, self.task_id)
    }
}

/// A kill request, which is resent until the task ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KillRequest {
    /// The kill grace period. `None` uses the task's kill policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<Duration>,
}
