//! The replicated result of a command. Responses are digested and stored, so fields may only be
//! added.

use std::collections::BTreeMap;
use std::fmt;

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::types::id::{AgentId, FrameworkId, OperationId};
use serde::{Deserialize, Serialize};

use super::audit::AuditDiff;
use super::refusal::Refusal;
use super::rejection::{Rejection, list};
use super::service::ServiceOutcome;
use crate::values::{ChangeId, PurgeId, ReclaimOrder, Report, TransactionId};

/// The result of a command. Every master computes the same one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The command succeeded and has no result data.
    Done,
    /// The agent is registered.
    Registered {
        agent_id: AgentId,
        /// Whether the agent's disk matches the log.
        #[serde(rename = "standing")]
        sync_status: SyncStatus,
    },
    /// The operation is committed and will be sent to its agent.
    Accepted {
        operation_id: OperationId,
        /// The target agent.
        agent_id: AgentId,
        /// The agent's resource version after the operation.
        resource_version: u64,
    },
    /// All operations of the transaction are committed and will be sent to their agents.
    Transacted {
        transaction_id: TransactionId,
        /// The ids of its operations, in order.
        operation_ids: Vec<OperationId>,
        /// Each agent's resource version after the transaction.
        versions: BTreeMap<AgentId, u64>,
    },
    /// The plan for a desired state is committed.
    Declared(Box<Report>),
    /// The move started.
    MoveStarted { move_id: JobId },
    /// The framework is subscribed.
    Subscribed {
        framework_id: FrameworkId,
        /// Sequence number of this subscription.
        epoch: u64,
    },
    /// The ACCEPT was applied.
    #[serde(rename = "Judged")]
    AcceptApplied {
        /// Offered resources that no operation used.
        unused: Vec<Resource>,
        /// Resources that operations produced and no later one used.
        #[serde(rename = "made")]
        produced: Vec<Resource>,
        /// The parts that did not run, in order. Empty below `level::REFUSALS`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        refused: Vec<Refusal>,
    },
    /// The rule was set. Also replaces `Amended` in the response to a retry.
    #[serde(rename = "Ruled")]
    RuleSet,
    /// The command succeeded, with these changes for the audit log.
    Amended(AuditDiff),
    /// The purge started.
    #[serde(rename = "Purging")]
    PurgeStarted { purge_id: PurgeId },
    /// The membership change was recorded.
    #[serde(rename = "Changing")]
    MemberChangeAccepted { change_id: ChangeId },
    /// The orders that leases and purges issued. The command does not name them, so the audit log
    /// reads them from here.
    Reclaimed(Vec<ReclaimOrder>),
    /// A request on a service or secret succeeded.
    Service(Box<ServiceOutcome>),
    /// The command was rejected.
    Rejected(Rejection),
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Registered { agent_id, sync_status } => {
                write!(f, "registered {agent_id} {sync_status}")
            }
            Self::Accepted { operation_id, agent_id, resource_version } => {
                write!(f, "accepted {operation_id} on {agent_id} version {resource_version}")
            }
            Self::Transacted { transaction_id, operation_ids, versions } => {
                write!(f, "transacted {transaction_id}:")?;
                operation_ids.iter().try_for_each(|id| write!(f, " {id}"))?;
                versions.iter().try_for_each(|(id, version)| write!(f, " {id} version {version}"))
            }
            Self::Declared(report) => report.fmt(f),
            Self::MoveStarted { move_id } => write!(f, "move {move_id} started"),
            Self::Subscribed { framework_id, epoch } => {
                write!(f, "subscribed {framework_id}@{epoch}")
            }
            Self::AcceptApplied { unused, produced, .. } => {
                write!(f, "judged, unused {}, made {}", list(unused), list(produced))
            }
            Self::Reclaimed(orders) => write!(f, "reclaimed by {} orders", orders.len()),
            Self::Service(outcome) => outcome.fmt(f),
            Self::RuleSet => f.write_str("ruled"),
            Self::Amended(AuditDiff { before, after }) => {
                let [before, after]: [Vec<_>; 2] =
                    [before, after].map(|it| it.iter().map(ToString::to_string).collect());
                write!(f, "ruled {after:?} for {before:?}")
            }
            Self::MemberChangeAccepted { change_id } => write!(f, "changing as {change_id}"),
            Self::PurgeStarted { purge_id } => write!(f, "purging as {purge_id}"),
            Self::Rejected(rejection) => write!(f, "rejected: {rejection}"),
        }
    }
}

/// Whether an agent's disk matches the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SyncStatus {
    /// The disk matches the log.
    #[serde(rename = "InStep")]
    InSync,
    /// The disk is behind the confirmed orders, as after a restore from a backup.
    Regressed,
    /// The disk has different resources than the log.
    Diverged,
}

impl fmt::Display for SyncStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InSync => "IN_STEP",
            Self::Regressed => "REGRESSED",
            Self::Diverged => "DIVERGED",
        })
    }
}
