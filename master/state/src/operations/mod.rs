//! Resource operations and their records. An accepted operation is applied to its agent's total at
//! once and becomes that agent's next order. It stays pending until the agent confirms it, and its
//! record is then retained for queries, up to `limits::SETTLED_OPERATIONS_MAX`.
//!
//! - `table.rs`: the records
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
pub(crate) mod table;
pub mod transactions;

use std::sync::Arc;

use resources::containers::persistent::PersistentMap;
use resources::operation::Operation;
use resources::operation::conversion::ConversionError;
use resources::types::id::{AgentId, OperationId, Principal};

use self::idempotency::KeyTable;
use self::table::OperationTable;
use self::transactions::{TransactionId, TransactionRecord};
use super::agents::Agent;
use super::command::rejection::Rejection;
use super::command::{Effect, Response, level};
use super::{Moment, State};
pub use crate::command::records::OperationRecord;
pub(crate) use crate::command::records::OrderContext;
pub use crate::values::describe;
pub use crate::values::{OperationState, name};

/// The fields of the state that this folder owns.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Operations {
    pub(crate) records: OperationTable,
    /// Transactions that still have an operation in `records`.
    pub(crate) transactions: PersistentMap<TransactionId, Arc<TransactionRecord>>,
    pub(crate) keys: KeyTable,
}

impl Agent {
    /// Checks an operation and issues it as an order. A rejection leaves the agent unchanged.
    /// `named` is the principal that new reservations and volumes must have, if any.
    pub(super) fn accept(
        this: &mut Arc<Self>,
        context: &OrderContext<'_>,
        named: Option<&Principal>,
        operation_id: &OperationId,
        operation: &Operation,
    ) -> Result<Arc<OperationRecord>, Rejection> {
        let operation = this.prepare(named, operation)?;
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
        if context.level >= level::VOLUME_RECORDS {
            self.update_tags(&record);
        }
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
        self.check_team_quota(principal, [operation])?;
        self.order(now, principal, agent_id, operation_id, operation)
    }

    /// Like `operate`, for an operation that has passed the check of quota.
    pub(super) fn order(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        operation_id: &OperationId,
        operation: &Operation,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let older = self.copies_orphaned_by(agent_id, operation);
        let is_taken = self.operations.records.get(operation_id).is_some();
        let agent = self
            .agents
            .by_id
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
        let accepted = Agent::accept(agent, &context, principal, operation_id, operation);
        let resource_version = agent.resource_version;
        let record = accepted.map_err(|rejection| self.with_blocking_tasks(rejection))?;
        self.extend_trash(now, older);
        let order = Effect::Order(Arc::clone(&record));
        self.operations.records.insert_new(record);
        let response = Response::Accepted {
            operation_id: operation_id.clone(),
            agent_id: agent_id.clone(),
            resource_version,
        };
        Ok((response, vec![order, Effect::CapacityChanged(agent_id.clone())]))
    }
}
