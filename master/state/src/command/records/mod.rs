//! The records that effects carry: of an operation here, and of a task in `task/`.

mod task;

use std::fmt;

use agent_protocol::message::Order;
use resources::operation::Operation;
use resources::resource::stable_id::operation_uuid;
use resources::types::id::{AgentId, FrameworkId, LogIndex, OperationId, Principal, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::task::{Task, TaskDefinition, TaskRow};
use crate::values::{OperationState, TransactionId, name};
use crate::{Message, Moment};

/// The record of an accepted operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationRecord {
    /// The cluster-wide operation id.
    pub operation_id: OperationId,
    /// The target agent.
    pub agent_id: AgentId,
    /// The sequence number among the agent's orders.
    pub seq: Seq,
    /// The operation, with volumes in their stored form and not as requested.
    pub operation: Operation,
    /// The current state.
    pub state: OperationState,
    /// The principal that requested the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// Index of the log entry that accepted it.
    pub index: LogIndex,
    /// Wall time of its acceptance, for display.
    pub submitted_at: Timestamp,
    /// Wall time at which it settled, for display.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled_at: Option<Timestamp>,
    /// The reason for a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<Message>,
    /// The transaction that it is part of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_id: Option<TransactionId>,
    /// The requesting framework. `None` for an operator's request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub framework_id: Option<FrameworkId>,
    /// The framework-assigned operation id. Setting it requests status updates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "own_id")]
    pub framework_operation_id: Option<OperationId>,
    /// Whether the final status was acknowledged or no longer needs to be.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_acknowledged: bool,
}

impl OperationRecord {
    /// Returns the UUID that Mesos clients expect, derived from the agent and operation ids.
    #[must_use]
    pub fn uuid(&self) -> [u8; 16] {
        operation_uuid(self.agent_id.as_str(), &self.operation_id)
    }
    /// Returns the reason for a failure, or an empty message.
    #[must_use]
    pub fn failure(&self) -> Message {
        self.message.clone().unwrap_or(Message::Verbatim(String::new()))
    }
    /// Returns the order to send to the agent.
    #[must_use]
    pub fn order(&self) -> Order {
        Order::new(self.seq, self.operation_id.clone(), self.operation.clone())
    }
    /// Returns whether this is a launch. Launches are orders too, but are not listed as operations.
    #[must_use]
    pub const fn is_launch(&self) -> bool {
        match self.operation {
            Operation::Launch(_) => true,
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => false,
        }
    }
    /// Returns whether the operation is in a terminal state.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        match self.state {
            OperationState::Pending => false,
            OperationState::Finished | OperationState::Failed | OperationState::GoneByOperator => {
                true
            }
        }
    }
}

impl fmt::Display for OperationRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} #{} {} {}", self.operation_id, self.seq, self.state, name(&self.operation))?;
        self.message.as_ref().map_or(Ok(()), |message| write!(f, " ({message})"))
    }
}

/// The time and caller for which orders are issued.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OrderContext<'a> {
    pub(crate) now: Moment,
    /// The active feature level.
    pub(crate) level: u32,
    pub(crate) principal: Option<&'a Principal>,
    pub(crate) transaction_id: Option<&'a TransactionId>,
    /// The requesting framework and its id for the operation.
    pub(crate) framework: Option<(&'a FrameworkId, Option<&'a OperationId>)>,
}
