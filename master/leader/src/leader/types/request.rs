//! Mutating operator requests and their errors. The reply to a request is the state's `Response`.

use std::collections::BTreeMap;
use std::time::Duration;

use resources::operation::Operation;
use resources::types::id::{AgentId, OperationId, Principal};
use thiserror::Error;

use crate::state::State;
use crate::state::cluster::rules::Rule;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Command, CommandKind, IdempotencyKey, SourceAddr};
use crate::state::desired::Declaration;
use crate::state::operations::dry_run::{DryRun, FailedCheck, OperationRequest, RequestKind};
use crate::state::values::KeyDetails;

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The authenticated identity, if any.
    pub principal: Option<Principal>,
    /// The caller's address.
    pub source: SourceAddr,
    /// Idempotency key: a retry gets the stored outcome and is not executed again.
    pub key: Option<IdempotencyKey>,
    /// The data to store with the key.
    pub details: Option<Box<KeyDetails>>,
}

/// A validated and authorized request to change the state. It becomes one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The sender.
    pub caller: Caller,
    /// Preconditions on resource versions. They may name agents without an operation.
    pub if_versions: BTreeMap<AgentId, u64>,
    /// The requested change.
    pub kind: Mutation,
}

/// The change that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mutation {
    /// Apply one operation to an agent.
    Operate(AgentId, Operation),
    /// Apply several operations atomically, in order.
    Transact(Vec<(AgentId, Operation)>),
    /// Apply the plan for a desired state, which has passed all checks on a snapshot.
    Declare(Vec<(AgentId, Operation)>, Box<Declaration>),
    /// Set a cluster-wide rule.
    SetRule(Rule),
    /// Apply an idempotent administrative command. It needs no operation id, and only `apply`
    /// checks it.
    Admin(CommandKind),
}

impl Request {
    /// Creates a request without preconditions.
    #[must_use]
    pub const fn new(caller: Caller, kind: Mutation) -> Self {
        Self { caller, if_versions: BTreeMap::new(), kind }
    }

    /// Creates an administrative request that this master issues on its own behalf.
    #[must_use]
    pub fn internal(kind: CommandKind) -> Self {
        Self::new(Caller::internal(), Mutation::Admin(kind))
    }

    /// Returns the request's operations, if it has any, and its preconditions for validation.
    #[must_use]
    pub fn operations(&self) -> OperationRequest<'_> {
        let (operations, kind) = match &self.kind {
            Mutation::Operate(id, operation) => (vec![(id, operation)], RequestKind::Single),
            Mutation::Transact(members) | Mutation::Declare(members, _) => {
                let operations = members.iter().map(|(id, operation)| (id, operation));
                (operations.collect(), RequestKind::Transaction)
            }
            Mutation::SetRule(_) | Mutation::Admin(_) => (Vec::new(), RequestKind::Single),
        };
        let principal = self.caller.principal.as_ref();
        OperationRequest { principal, if_versions: self.if_versions.clone(), operations, kind }
    }

    /// Runs the checks that do not depend on the state.
    ///
    /// # Errors
    /// Returns the first failing check.
    pub(crate) fn check_form(&self) -> Result<(), Rejection> {
        match &self.kind {
            Mutation::Operate(..) | Mutation::Transact(_) => self.operations().check_form(),
            Mutation::SetRule(rule) => rule.check_form(),
            Mutation::Admin(_) | Mutation::Declare(..) => Ok(()),
        }
    }

    /// Checks the request against the state before it is proposed. `apply` checks it again.
    ///
    /// # Errors
    /// Returns the rejection that `apply` would give now.
    pub(crate) fn check(&self, state: &State) -> Result<(), Rejection> {
        match &self.kind {
            Mutation::Operate(..) | Mutation::Transact(_) => state.check(&self.operations()),
            Mutation::Declare(operations, declaration) => {
                state.check_declaration(declaration)?;
                let mut request = self.operations();
                request.principal = request.principal.filter(|_| !declaration.names_owners);
                let applies = operations.is_empty() || state.check(&request).is_ok();
                if applies { Ok(()) } else { Err(Rejection::PlanOutdated) }
            }
            Mutation::SetRule(rule) => state.check_rule(rule),
            Mutation::Admin(_) => Ok(()),
        }
    }

    /// Returns the changes that the request would make, or all checks that it fails.
    pub fn dry_run(&self, state: &State) -> DryRun {
        let changes = match &self.kind {
            Mutation::Operate(..) | Mutation::Transact(_) | Mutation::Declare(..) => {
                return state.dry_run(&self.operations());
            }
            Mutation::SetRule(rule) => state.check_rule(rule).map(|()| None),
            Mutation::Admin(kind) => {
                state.dry_run_command(&self.if_versions, kind).map(|(change, _)| change)
            }
        };
        match changes {
            Ok(change) => DryRun { changes: change.into_iter().collect(), failing: Vec::new() },
            Err(rejection) => {
                let failing = vec![FailedCheck { position: None, rejection }];
                DryRun { changes: Vec::new(), failing }
            }
        }
    }
}

impl Caller {
    /// Returns this master as the sender of its own requests.
    #[must_use]
    pub fn internal() -> Self {
        Self { principal: None, source: SourceAddr("master".into()), key: None, details: None }
    }

    /// Builds a command from this caller.
    #[must_use]
    pub fn command(self, if_versions: BTreeMap<AgentId, u64>, kind: CommandKind) -> Command {
        let Self { principal, source, key, details } = self;
        Command { principal, source, key, if_versions, kind, details }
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
    pub fn is_retryable(&self) -> bool {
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
    #[error("this master is not the leader")]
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
    /// Nothing was proposed: the call adds data, and the voters with free space are no majority.
    #[error("the disks of the masters are full")]
    DiskFull,
    /// Nothing was proposed: a move back would destroy the old copy on its target, and its source
    /// has not answered a ping.
    #[error(
        "agent {agent_id} has not confirmed its copy, so the move was not started: it would first \
         destroy the old copy on its target, which may be the last one"
    )]
    SourceSilent {
        /// The source of the move.
        agent_id: AgentId,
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
            Self::NotLeader
            | Self::NoLeader
            | Self::Overloaded { .. }
            | Self::DiskFull
            | Self::SourceSilent { .. } => true,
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
