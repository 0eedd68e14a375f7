//! Transactions: several operations on one or more agents, committed atomically in one log entry.
//! They run on copies of the agents, which are stored only if every operation succeeds. Execution
//! on the agents is not atomic, so the record tracks each operation's outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use resources::operation::Operation;
use resources::resource::stack::Stack;
use resources::types::id::{AgentId, LogIndex, OperationId, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{OperationRecord, OperationState, OrderContext};
use crate::agents::Agent;
use crate::command::rejection::Rejection;
use crate::command::{Change, Effect, Response, level, limits};
pub use crate::values::{Member, TransactionId, TransactionState};
use crate::{Moment, State};

/// The record of a transaction, kept as long as any of its operations is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionRecord {
    pub transaction_id: TransactionId,
    /// The principal that requested the transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
    /// Index of the log entry that accepted it.
    pub index: LogIndex,
    /// Wall time of its acceptance, for display.
    pub submitted_at: Timestamp,
    /// Wall time at which its last operation settled, for display.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled_at: Option<Timestamp>,
    /// The ids of its operations, in order.
    pub operation_ids: Vec<OperationId>,
    /// Number of pending operations.
    pub pending: u64,
    /// The operations that failed or whose agent is gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<OperationId>,
    /// Number of its operations that have not been evicted.
    pub remembered: u64,
    /// Whether it applies a file. Always false below [`crate::command::level::REAL_DISKS`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_declared: bool,
}

impl TransactionRecord {
    /// Returns the state of the transaction.
    #[must_use]
    pub const fn state(&self) -> TransactionState {
        if self.failed.is_empty() {
            if self.pending == 0 { TransactionState::Finished } else { TransactionState::Committed }
        } else if self.failed.len() == self.operation_ids.len() {
            TransactionState::Failed
        } else {
            TransactionState::Partial
        }
    }
    /// Returns whether all operations have settled.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        self.pending == 0
    }
}

impl fmt::Display for TransactionRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, state, members) = (&self.transaction_id, self.state(), self.operation_ids.len());
        write!(f, "{id} {state} {members} operations, {} pending", self.pending)?;
        match self.failed.as_slice() {
            [] => Ok(()),
            failed => {
                let ids: Vec<&str> = failed.iter().map(OperationId::as_str).collect();
                write!(f, ", failed {}", ids.join(" "))
            }
        }
    }
}

/// Returns the reservation that the first of these operations extends, if it reserves exactly the
/// disk that the second adds to a volume. A volume grows only within its own reservation, so that
/// RESERVE need not name the caller's principal.
pub fn extended_stack<'a>(
    mut operations: impl Iterator<Item = (&'a AgentId, &'a Operation)>,
) -> Option<&'a Stack> {
    let (first, Operation::Reserve { resources, source }) = operations.next()? else { return None };
    let (second, Operation::Grow { addition, .. }) = operations.next()? else { return None };
    let is_exact = source.is_empty() && matches!(&resources[..], [disk] if *disk == **addition);
    (first == second && is_exact).then_some(&addition.reservations)
}

/// Copies of agents on which operations are tried.
pub(crate) struct Draft<'a> {
    state: &'a State,
    agents: BTreeMap<AgentId, Arc<Agent>>,
    records: Vec<Arc<OperationRecord>>,
    operation_ids: BTreeSet<OperationId>,
    /// Whether reservations and volumes may record a principal other than the caller.
    names_owners: bool,
}

impl<'a> Draft<'a> {
    pub(crate) const fn new(state: &'a State) -> Self {
        Self {
            state,
            agents: BTreeMap::new(),
            records: Vec::new(),
            operation_ids: BTreeSet::new(),
            names_owners: false,
        }
    }

    /// Runs one operation on the draft. A rejected one has no effect. `extended` is the result of
    /// [`extended_stack`].
    pub(crate) fn run(
        &mut self,
        context: &OrderContext<'_>,
        agent_id: &AgentId,
        operation_id: &OperationId,
        operation: &Operation,
        extended: Option<&Stack>,
    ) -> Result<(), Rejection> {
        if self.operation_ids.contains(operation_id) || self.state.operation(operation_id).is_some()
        {
            return Err(Rejection::DuplicateOperation { operation_id: operation_id.clone() });
        }
        if !self.agents.contains_key(agent_id) {
            let agent = self.state.known_agent(agent_id)?;
            self.agents.insert(agent_id.clone(), Arc::clone(agent));
        }
        let agent = self.agents.get_mut(agent_id).expect("inserted above");
        let extended = extended.filter(|_| context.level >= level::WHOLE_RESERVATIONS);
        let reserver = extended.and_then(|it| Some((it.clone(), agent.reserver(it)?.clone())));
        let named = context.principal.filter(|_| extended.is_none() && !self.names_owners);
        let record = Agent::accept(agent, context, named, operation_id, operation)?;
        // The reservation stays its framework's, so that a purge of the framework finds it.
        if let Some((stack, framework_id)) = reserver {
            Arc::make_mut(agent).ownership.reservers.insert_mut(stack, framework_id);
        }
        self.operation_ids.insert(operation_id.clone());
        self.records.push(record);
        Ok(())
    }

    /// Returns the draft's copies of the agents.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents.values().map(Arc::as_ref)
    }

    /// Wraps a rejection with the operation's position. Blocking operations from the same
    /// transaction are named by position too, because their ids are never committed.
    pub(crate) fn wrap_rejection(&self, position: usize, mut rejection: Rejection) -> Rejection {
        if let Rejection::Insufficient { blocked_by, .. } = &mut rejection {
            for id in blocked_by {
                let index = self.records.iter().position(|record| record.operation_id == *id);
                if let Some(index) = index {
                    *id = placeholder_id(index);
                }
            }
        }
        member_rejection(position, self.state.with_blocking_tasks(rejection))
    }
}

/// Wraps a rejection with the position of its operation.
pub(crate) fn member_rejection(position: usize, rejection: Rejection) -> Rejection {
    Rejection::Member { position: position as u64, rejection: Box::new(rejection) }
}

/// Returns the placeholder id `operations[<position>]`.
pub(crate) fn placeholder_id(position: usize) -> OperationId {
    OperationId::parse(format!("operations[{position}]"))
        .expect("letters, digits and brackets are an id")
}

/// Checks the number of operations in a transaction.
pub(super) fn check_size(operations: usize) -> Result<(), Rejection> {
    match operations {
        1..=limits::TRANSACTION_OPERATIONS_MAX => Ok(()),
        _ => Err(Rejection::TransactionSize { operations: operations as u64 }),
    }
}

impl State {
    /// Applies all operations of a transaction, or none of them.
    pub(crate) fn transact(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        transaction_id: &TransactionId,
        members: &[Member],
        names_owners: bool,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        check_size(members.len())?;
        if self.operations.transactions.contains_key(transaction_id) {
            let operation_id = transaction_id.0.clone();
            return Err(Rejection::DuplicateOperation { operation_id });
        }
        self.check_team_quota(principal, members.iter().map(|it| &it.operation))?;
        let transaction = Some(transaction_id);
        let context = OrderContext {
            now,
            level: self.level,
            principal,
            transaction_id: transaction,
            framework: None,
        };
        let mut draft = Draft { names_owners, ..Draft::new(self) };
        for (position, Member { agent_id, operation_id, operation }) in members.iter().enumerate() {
            let rest = members[position..].iter().map(|it| (&it.agent_id, &it.operation));
            draft
                .run(&context, agent_id, operation_id, operation, extended_stack(rest))
                .map_err(|rejection| draft.wrap_rejection(position, rejection))?;
        }
        let Draft { agents, records, .. } = draft;
        let versions =
            agents.iter().map(|(id, agent)| (id.clone(), agent.resource_version)).collect();
        let orders = records.iter().map(Arc::clone).map(Effect::Order);
        let changed = agents.keys().cloned().map(Effect::CapacityChanged);
        let effects = orders.chain(changed).collect();
        let older = members.iter().map(|it| self.copies_orphaned_by(&it.agent_id, &it.operation));
        let older = older.flatten().collect();
        for (agent_id, agent) in agents {
            self.agents.by_id.insert(agent_id, agent);
        }
        self.extend_trash(now, older);
        let operation_ids: Vec<OperationId> =
            records.iter().map(|record| record.operation_id.clone()).collect();
        for record in records {
            self.operations.records.put(record);
        }
        let count = operation_ids.len() as u64;
        let record = TransactionRecord {
            transaction_id: transaction_id.clone(),
            principal: principal.cloned(),
            index: now.index,
            submitted_at: now.wall,
            settled_at: None,
            operation_ids: operation_ids.clone(),
            pending: count,
            failed: Vec::new(),
            remembered: count,
            is_declared: false,
        };
        self.operations.transactions.insert_mut(transaction_id.clone(), Arc::new(record));
        let transaction_id = transaction_id.clone();
        Ok((Response::Transacted { transaction_id, operation_ids, versions }, effects))
    }

    /// Updates a transaction when one of its operations settles.
    pub(super) fn settle_member(&mut self, record: &OperationRecord) -> Option<Effect> {
        let transaction_id = record.transaction_id.as_ref()?;
        let transaction = Arc::make_mut(self.operations.transactions.get_mut(transaction_id)?);
        let before = transaction.state();
        transaction.pending = transaction.pending.saturating_sub(1);
        if record.state != OperationState::Finished {
            transaction.failed.push(record.operation_id.clone());
        }
        if transaction.is_settled() {
            transaction.settled_at = record.settled_at;
        }
        let after = transaction.state();
        (after != before)
            .then(|| Effect::Change(Change::TransactionUpdated(transaction_id.clone(), after)))
    }

    /// Counts an evicted operation, and evicts the transaction with its last one.
    pub(super) fn evict_member(&mut self, record: &OperationRecord) {
        let Some(transaction_id) = &record.transaction_id else { return };
        let Some(transaction) = self.operations.transactions.get_mut(transaction_id) else {
            return;
        };
        let transaction = Arc::make_mut(transaction);
        transaction.remembered = transaction.remembered.saturating_sub(1);
        if transaction.remembered == 0 {
            self.operations.transactions.remove_mut(transaction_id);
        }
    }
}
