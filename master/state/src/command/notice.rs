//! Messages to frameworks other than offers: status updates, failures and errors. See
//! docs/mesos/scheduler-api.md.

use std::fmt;

use agent_protocol::message::ExecutorExit;
use resources::resource::Resource;
use resources::task::TaskStatus;
use resources::types::id::{AgentId, OperationId, UpdateId};

use crate::values::OperationState;

/// A message to a framework, other than an offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A task status update.
    Task(TaskStatus),
    /// A status update for an operation with a framework-assigned id.
    Operation(OperationStatus),
    /// An executor ended.
    ExecutorExited {
        /// The executor's agent.
        agent_id: AgentId,
        /// The executor's name and exit status.
        exit: ExecutorExit,
    },
    /// An agent was lost.
    AgentLost(AgentId),
    /// An error that ends the framework's stream.
    Error(String),
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Task(status) => write!(f, "update {status}"),
            Self::Operation(status) => write!(f, "operation {status}"),
            Self::ExecutorExited { agent_id, exit } => {
                write!(f, "failure {agent_id} {} status {}", exit.executor, exit.status)
            }
            Self::AgentLost(agent_id) => write!(f, "failure {agent_id}"),
            Self::Error(text) => write!(f, "error {text}"),
        }
    }
}

/// A status update for a framework's operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationStatus {
    /// The framework-assigned operation id.
    pub framework_operation_id: OperationId,
    pub state: FeedbackState,
    /// The reason for a failure or error.
    pub message: Option<String>,
    /// The resources that a finished operation produced, without allocation info.
    pub converted: Vec<Resource>,
    /// The operation's agent, if known.
    pub agent_id: Option<AgentId>,
    /// The update's UUID. An update that has one is resent until it is acknowledged.
    pub uuid: Option<UpdateId>,
}

impl fmt::Display for OperationStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' {}", self.framework_operation_id, self.state)?;
        if let Some(message) = &self.message {
            write!(f, " ({message})")?;
        }
        if let Some(uuid) = self.uuid { write!(f, " #{uuid}") } else { Ok(()) }
    }
}

/// The operation state that is reported to a framework.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedbackState {
    /// The state in the operation's record.
    Recorded(OperationState),
    /// The operation was rejected.
    Error,
    /// The operation never reached its agent.
    Dropped,
    /// The operation's agent is unreachable.
    Unreachable,
    /// An operator marked the operation's agent gone.
    GoneByOperator,
    /// The master has no record of the operation.
    Unknown,
}

impl fmt::Display for FeedbackState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recorded(state) => state.fmt(f),
            Self::Error => f.write_str("OPERATION_ERROR"),
            Self::Dropped => f.write_str("OPERATION_DROPPED"),
            Self::Unreachable => f.write_str("OPERATION_UNREACHABLE"),
            Self::GoneByOperator => f.write_str("OPERATION_GONE_BY_OPERATOR"),
            Self::Unknown => f.write_str("OPERATION_UNKNOWN"),
        }
    }
}
