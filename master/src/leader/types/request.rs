//! Mutating operator requests, with their replies and errors.

use std::collections::BTreeMap;
use std::time::Duration;

use resources::operation::Operation;
use resources::types::id::{AgentId, OperationId, Principal};
use thiserror::Error;

use crate::state::State;
use crate::state::cluster::members::ChangeId;
use crate::state::cluster::rules::Rule;
use crate::state::command::rejection::Rejection;
use crate::state::command::{CommandKind, IdempotencyKey, SourceAddr};
use crate::state::operations::dry_run::{DryRun, FailedCheck, OperationRequest, RequestKind};
use crate::state::operations::transactions::TransactionId;
use crate::state::reservations::ownership::purges::PurgeId;

/// A validated and authorized call with one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The authenticated caller.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// Idempotency key: a retry gets the stored outcome and is not executed again.
    pub key: Option<IdempotencyKey>,
    /// Precondition: the agent's resource version must equal this.
    pub if_version: Option<u64>,
    /// The target agent.
    pub agent_id: AgentId,
    /// The operation to apply.
    pub operation: Operation,
}

/// A validated and authorized group of operations that is applied atomically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The authenticated caller.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// Idempotency key: a retry gets the stored outcome and is not executed again.
    pub key: Option<IdempotencyKey>,
    /// Preconditions on resource versions. They may name agents without an operation.
    pub if_versions: BTreeMap<AgentId, u64>,
    /// The operations, in order.
    pub operations: Vec<(AgentId, Operation)>,
}

/// A validated and authorized request to set a cluster-wide rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleRequest {
    /// The authenticated caller.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// Idempotency key: a retry gets the stored outcome and is not executed again.
    pub key: Option<IdempotencyKey>,
    /// The rule to set.
    pub rule: Rule,
}

/// A validated and authorized administrative command. It is idempotent and needs no operation id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminCommand {
    /// The authenticated caller.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// Idempotency key: a retry gets the stored outcome and is not executed again.
    pub key: Option<IdempotencyKey>,
    /// Preconditions on agents' resource versions.
    pub if_versions: BTreeMap<AgentId, u64>,
    /// The command to apply.
    pub kind: CommandKind,
}

/// An operator request that the leader checks before it proposes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// One operation.
    Operate(Call),
    /// Several operations, applied atomically.
    Transact(Transaction),
    /// A rule for the whole cluster.
    Rule(RuleRequest),
}

/// The reply to a call that was committed and applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    /// The id assigned to the operation.
    pub operation_id: OperationId,
    /// The agent's resource version after the operation.
    pub resource_version: u64,
}

/// The reply to a transaction that was committed and applied in one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionAccepted {
    /// The id assigned to the transaction.
    pub transaction_id: TransactionId,
    /// The ids of its operations, in order.
    pub operation_ids: Vec<OperationId>,
    /// The resource versions of its agents afterwards.
    pub versions: BTreeMap<AgentId, u64>,
}

/// The reply to a successful request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// An operation was accepted.
    Operation(Accepted),
    /// A transaction was accepted.
    Transaction(TransactionAccepted),
    /// The rule was set.
    Rule,
    /// A purge started.
    Purge(PurgeId),
    /// A membership change was recorded.
    Change(ChangeId),
    /// The command succeeded and has no result.
    Done,
}

impl Request {
    /// Returns the request's operations and preconditions for validation. A rule has none.
    #[must_use]
    pub fn operations(&self) -> OperationRequest<'_> {
        match self {
            Self::Operate(call) => {
                let version = call.if_version.map(|version| (call.agent_id.clone(), version));
                OperationRequest {
                    principal: call.principal.as_ref(),
                    if_versions: version.into_iter().collect(),
                    operations: vec![(&call.agent_id, &call.operation)],
                    kind: RequestKind::Single,
                }
            }
            Self::Transact(transaction) => OperationRequest {
                principal: transaction.principal.as_ref(),
                if_versions: transaction.if_versions.clone(),
                operations: transaction
                    .operations
                    .iter()
                    .map(|(id, operation)| (id, operation))
                    .collect(),
                kind: RequestKind::Transaction,
            },
            Self::Rule(request) => OperationRequest {
                principal: request.principal.as_ref(),
                if_versions: BTreeMap::new(),
                operations: Vec::new(),
                kind: RequestKind::Single,
            },
        }
    }

    /// Runs the checks that do not depend on the state.
    ///
    /// # Errors
    /// Returns the first failing check.
    pub(crate) fn check_form(&self) -> Result<(), Rejection> {
        match self {
            Self::Operate(_) | Self::Transact(_) => self.operations().check_form(),
            Self::Rule(request) => request.rule.check_form(),
        }
    }

    /// Checks the request against the state before it is proposed. `apply` checks it again.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would give now.
    pub(crate) fn check(&self, state: &State) -> Result<(), Rejection> {
        match self {
            Self::Operate(_) | Self::Transact(_) => state.check(&self.operations()),
            Self::Rule(request) => state.check_rule(&request.rule),
        }
    }

    /// Returns the changes that the request would make, or all checks that it fails.
    pub(crate) fn dry_run(&self, state: &State) -> DryRun {
        match self {
            Self::Operate(_) | Self::Transact(_) => state.dry_run(&self.operations()),
            Self::Rule(request) => {
                let rejection = state.check_rule(&request.rule).err().into_iter();
                let failing = rejection.map(|rejection| FailedCheck { position: None, rejection });
                DryRun { changes: Vec::new(), failing: failing.collect() }
            }
        }
    }

    /// Returns whether the request has an idempotency key.
    pub(crate) const fn is_keyed(&self) -> bool {
        match self {
            Self::Operate(call) => call.key.is_some(),
            Self::Transact(transaction) => transaction.key.is_some(),
            Self::Rule(request) => request.key.is_some(),
        }
    }
}

/// A request failed, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RequestError {
    /// The state rejected the request.
    #[error(transparent)]
    Rejected(Rejection),
    /// The request did not reach consensus.
    #[error(transparent)]
    Propose(ProposeFailure),
}

impl RequestError {
    /// Returns whether the same call can be retried unchanged.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Rejected(rejection) => rejection.is_retryable(),
            Self::Propose(failure) => failure.is_retryable(),
        }
    }
}

/// The reason why a proposal did not reach consensus.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProposeFailure {
    /// Nothing was proposed: another master leads.
    #[error("this master does not lead")]
    NotLeader,
    /// Nothing was proposed: no leader, or no quorum.
    #[error("no leader elected")]
    NoLeader,
    /// Nothing was proposed: too many calls are waiting.
    #[error("too many calls are waiting")]
    Overloaded {
        /// Suggested delay before a retry.
        retry_after: Duration,
    },
    /// The call was proposed, and may or may not be committed.
    #[error("the outcome of {} is not known", subject(operation_id.as_ref()))]
    Unknown {
        /// The operation to query, or `None` if the call creates none.
        operation_id: Option<OperationId>,
    },
}

impl ProposeFailure {
    /// Returns whether the same call can be retried safely.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::NotLeader | Self::NoLeader | Self::Overloaded { .. } => true,
            Self::Unknown { .. } => false,
        }
    }
}

/// The reason why a wait for an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WaitError {
    /// The operation is unknown.
    #[error("no operation of this id is known")]
    UnknownOperation,
    /// The operation was still pending at the timeout.
    #[error("the operation is still pending")]
    Timeout,
    /// This master lost leadership. The operation continues.
    #[error("this master no longer leads")]
    LeadershipLost,
}

fn subject(operation_id: Option<&OperationId>) -> String {
    operation_id.map_or_else(|| "the call".to_owned(), |id| format!("operation {id}"))
}

impl AdminCommand {
    /// Creates a command that this master issues on its own behalf.
    pub fn internal(kind: CommandKind) -> Self {
        let source = SourceAddr("master".into());
        Self { principal: None, source, key: None, if_versions: BTreeMap::new(), kind }
    }
}
