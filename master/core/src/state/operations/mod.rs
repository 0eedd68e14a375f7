//! Resource operations and their records. An accepted operation is applied to its agent's total at
//! once and becomes that agent's next order. It stays pending until the agent confirms it, and its
//! record is then retained for queries, up to `limits::SETTLED_OPERATIONS_MAX`.
//!
//! - `checks.rs`: validation against an agent
//! - `transactions.rs`: several operations committed atomically
//! - `dry_run.rs`, `explain.rs`: the same checks without a change
//! - `feedback.rs`: settlement, status updates and eviction
//! - `idempotency.rs`: idempotency keys

mod checks;
pub mod dry_run;
pub mod explain;
mod feedback;
pub mod idempotency;
pub mod transactions;

use std::fmt;
use std::sync::Arc;

use resources::cluster::message::Order;
use resources::operation::Operation;
use resources::operation::conversion::ConversionError;
use resources::resource::stable_id::operation_uuid;
use resources::resource::value::Value;
use resources::types::id::{AgentId, FrameworkId, LogIndex, OperationId, Principal, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use self::transactions::TransactionId;
use super::agents::Agent;
use super::command::rejection::Rejection;
use super::command::{Effect, Response, level};
use super::{Moment, State};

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
    pub message: Option<String>,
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
    /// Returns the order to send to the agent.
    #[must_use]
    pub fn order(&self) -> Order {
        Order {
            seq: self.seq,
            operation_id: self.operation_id.clone(),
            operation: self.operation.clone(),
        }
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
pub(crate) fn describe(operation: &Operation) -> String {
    use super::command::rejection::list;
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

/// The time and caller for which orders are issued.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OrderContext<'a> {
    pub(super) now: Moment,
    /// The active feature level.
    pub(super) level: u32,
    pub(super) principal: Option<&'a Principal>,
    pub(super) transaction_id: Option<&'a TransactionId>,
    /// The requesting framework and its id for the operation.
    pub(super) framework: Option<(&'a FrameworkId, Option<&'a OperationId>)>,
}

impl Agent {
    /// Checks an operation and issues it as an order. A rejection leaves the agent unchanged.
    pub(super) fn accept(
        this: &mut Arc<Self>,
        context: &OrderContext<'_>,
        operation_id: &OperationId,
        operation: &Operation,
    ) -> Result<Arc<OperationRecord>, Rejection> {
        let operation = this.prepare(context.principal, operation)?;
        if !this.used.is_empty() {
            let applies = this.check_applicable(&operation);
            applies.map_err(|error| this.rejection_for(&operation, error, context.now.index))?;
        }
        let agent = Arc::make_mut(this);
        let issued = agent.issue(context, operation_id, operation);
        issued.map_err(|failed| {
            let (error, operation) = *failed;
            agent.rejection_for(&operation, error, context.now.index)
        })
    }

    /// Applies an operation to the total and appends it to the pending orders. Changes nothing if
    /// the total lacks its inputs.
    pub(super) fn issue(
        &mut self,
        context: &OrderContext<'_>,
        operation_id: &OperationId,
        operation: Operation,
    ) -> Result<Arc<OperationRecord>, Box<(ConversionError, Operation)>> {
        // This must run first: once the total has changed, new reservations look like old ones.
        let new_stacks = self.new_reservations(context, &operation);
        if let Err(error) = self.total.apply_with_diff(&mut self.confirmed, &operation) {
            return Err(Box::new((error, operation)));
        }
        let record = Arc::new(OperationRecord {
            operation_id: operation_id.clone(),
            agent_id: self.id.clone(),
            seq: self.next_seq,
            operation,
            state: OperationState::Pending,
            principal: context.principal.cloned(),
            index: context.now.index,
            submitted_at: context.now.wall,
            settled_at: None,
            message: None,
            transaction_id: context.transaction_id.cloned(),
            framework_id: context.framework.map(|(id, _)| id.clone()),
            framework_operation_id: context
                .framework
                .and_then(|(_, framework_operation_id)| framework_operation_id.cloned()),
            is_acknowledged: false,
        });
        self.next_seq = self.next_seq.next();
        self.drop_safeguards(&record.operation);
        if context.level >= level::OWNERSHIP {
            self.update_ownership(context, &record.operation, &new_stacks);
        }
        if !record.is_launch() {
            self.bump_version(context.now.index);
        }
        self.pending.insert(record.seq, Arc::clone(&record));
        Ok(record)
    }
}

impl State {
    pub(super) fn operate(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        operation_id: &OperationId,
        operation: &Operation,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let is_taken = self.operations.contains_key(operation_id);
        let agent = self
            .agents
            .get_mut(agent_id)
            .ok_or_else(|| Rejection::UnknownAgent { agent_id: agent_id.clone() })?;
        if is_taken {
            return Err(Rejection::DuplicateOperation { operation_id: operation_id.clone() });
        }
        let context = OrderContext {
            now,
            level: self.level,
            principal,
            transaction_id: None,
            framework: None,
        };
        let accepted = Agent::accept(agent, &context, operation_id, operation);
        let resource_version = agent.resource_version;
        let record = accepted.map_err(|rejection| self.with_blocking_tasks(rejection))?;
        let order = Effect::Order(Arc::clone(&record));
        self.operations.insert(operation_id.clone(), record);
        let response = Response::Accepted {
            operation_id: operation_id.clone(),
            agent_id: agent_id.clone(),
            resource_version,
        };
        Ok((response, vec![order, Effect::CapacityChanged(agent_id.clone())]))
    }
}
