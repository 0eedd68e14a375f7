//! What a command came to: the replicated answer. Fields are only ever added. Next: `display.rs`.

use std::collections::BTreeMap;
use std::fmt;

use resources::resource::Resource;
use resources::types::id::{AgentId, FrameworkId, OperationId};
use serde::{Deserialize, Serialize};

use super::audit_diff::Amendment;
use super::rejection::{Rejection, list};
use crate::state::cluster::members::ChangeId;
use crate::state::operations::transactions::TransactionId;
use crate::state::reservations::ownership::Reclaimed;
use crate::state::reservations::ownership::purges::PurgeId;

/// What a command came to. Replicated: every master computes the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Done, with nothing to tell.
    Done,
    /// The agent is known under this id.
    Registered {
        /// Its id.
        agent_id: AgentId,
        /// How its disk compares with the log.
        standing: Standing,
    },
    /// The operation is on record and will be carried out.
    Accepted {
        /// Its name.
        operation_id: OperationId,
        /// Its agent.
        agent_id: AgentId,
        /// The agent's version after it.
        resource_version: u64,
    },
    /// All operations of the transaction are on record and will be carried out.
    Transacted {
        /// Its name.
        transaction_id: TransactionId,
        /// Its operations, in order.
        operation_ids: Vec<OperationId>,
        /// The versions of its agents after it.
        versions: BTreeMap<AgentId, u64>,
    },
    /// The framework is known under this id.
    Subscribed {
        /// Its id.
        framework_id: FrameworkId,
        /// Number of this subscription.
        epoch: u64,
    },
    /// The ACCEPT is judged; its effects say what became of each operation.
    Judged {
        /// What is left of the offers as it was offered.
        unused: Vec<Resource>,
        /// What is left of what the operations made.
        made: Vec<Resource>,
    },
    /// The rule holds from now on.
    Ruled,
    /// A rule holds or a command is done, with what it has changed, for the trail.
    Amended(Amendment),
    /// The purge has begun.
    Purging {
        /// Its number.
        purge_id: PurgeId,
    },
    /// The change of the members is on record.
    Changing {
        /// Its number.
        change_id: ChangeId,
    },
    /// Leases and purges have given these orders. No command names them, and the trail has to.
    Reclaimed(Vec<Reclaimed>),
    /// The state says no and is as it was.
    Rejected(Rejection),
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Registered { agent_id, standing } => {
                write!(f, "registered {agent_id} {standing}")
            }
            Self::Accepted { operation_id, agent_id, resource_version } => {
                write!(f, "accepted {operation_id} on {agent_id} version {resource_version}")
            }
            Self::Transacted { transaction_id, operation_ids, versions } => {
                write!(f, "transacted {transaction_id}:")?;
                operation_ids.iter().try_for_each(|id| write!(f, " {id}"))?;
                versions.iter().try_for_each(|(id, version)| write!(f, " {id} version {version}"))
            }
            Self::Subscribed { framework_id, epoch } => {
                write!(f, "subscribed {framework_id}@{epoch}")
            }
            Self::Judged { unused, made } => {
                write!(f, "judged, unused {}, made {}", list(unused), list(made))
            }
            Self::Reclaimed(orders) => write!(f, "reclaimed by {} orders", orders.len()),
            Self::Ruled => f.write_str("ruled"),
            Self::Amended(Amendment { before, after }) => {
                write!(f, "ruled {after:?} for {before:?}")
            }
            Self::Changing { change_id } => write!(f, "changing as {change_id}"),
            Self::Purging { purge_id } => write!(f, "purging as {purge_id}"),
            Self::Rejected(rejection) => write!(f, "rejected: {rejection}"),
        }
    }
}

/// How an agent's disk compares with the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Standing {
    /// As the log says.
    InStep,
    /// Behind what it confirmed: its disk was restored.
    Regressed,
    /// At the right order with other contents.
    Diverged,
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InStep => "IN_STEP",
            Self::Regressed => "REGRESSED",
            Self::Diverged => "DIVERGED",
        })
    }
}
