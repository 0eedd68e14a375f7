//! Raft membership changes and their errors. These types are serialized into the log and sent
//! between masters, so variants may only be added.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::id::MasterId;

/// A change to the Raft membership or leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a master as a learner.
    Add {
        /// The id of the new master.
        id: MasterId,
        /// Its peer address.
        peer: String,
    },
    /// Promotes a caught-up learner to voter.
    Promote {
        /// The learner to promote.
        id: MasterId,
    },
    /// Removes a member.
    Remove {
        /// The member to remove.
        id: MasterId,
    },
    /// Replaces one master with another.
    Replace {
        /// The member to remove.
        old: MasterId,
        /// The master to add.
        new: MasterId,
        /// The peer address of the new master.
        peer: String,
    },
    /// Transfers leadership to another voter.
    TransferLeader {
        /// The target, or `None` for the voter with the longest log.
        to: Option<MasterId>,
    },
}

impl fmt::Display for MemberChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { id, peer } => write!(f, "add master {id} at {peer}"),
            Self::Promote { id } => write!(f, "promote master {id}"),
            Self::Remove { id } => write!(f, "remove master {id}"),
            Self::Replace { old, new, peer } => {
                write!(f, "replace master {old} by master {new} at {peer}")
            }
            Self::TransferLeader { to: Some(to) } => {
                write!(f, "transfer leadership to master {to}")
            }
            Self::TransferLeader { to: None } => f.write_str("transfer leadership"),
        }
    }
}

impl MemberChange {
    /// Returns the member that is removed or moved to another address.
    pub const fn removed_member(&self) -> Option<MasterId> {
        match self {
            Self::Remove { id } | Self::Replace { old: id, .. } => Some(*id),
            Self::Add { .. } | Self::Promote { .. } | Self::TransferLeader { .. } => None,
        }
    }
}

/// A failed membership change. Every variant except `Unknown` guarantees that nothing changed.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum MembershipError {
    /// This node is not the leader.
    #[error("this master does not lead")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<MasterId>,
    },
    /// Another change is in progress, or the leader was elected too recently to start one.
    #[error("another change of the members is in progress")]
    InProgress,
    /// There is no such member.
    #[error("master {id} is not a member")]
    NotAMember {
        /// The node.
        id: MasterId,
    },
    /// The master is already a member, at a different address.
    #[error("master {id} is a member at {address} already")]
    AlreadyMember {
        /// The member.
        id: MasterId,
        /// Its address.
        address: String,
    },
    /// Another member has this address.
    #[error("{address} is the peer address of master {id}")]
    AddressTaken {
        /// The other member.
        id: MasterId,
        /// The address.
        address: String,
    },
    /// The master cannot be reached at the address.
    #[error("master {id} does not answer at {address}: {reason}")]
    Unreachable {
        /// The node.
        id: MasterId,
        /// The address.
        address: String,
        /// The connection error.
        reason: String,
    },
    /// The process at the address cannot join as this member.
    #[error("master {id} at {address} is refused: {reason}")]
    Refused {
        /// The node.
        id: MasterId,
        /// The address.
        address: String,
        /// The reason for the rejection.
        reason: String,
    },
    /// The learner lags behind or does not respond.
    #[error(
        "master {id} has not caught up: it lacks {lag} entries, at most {limit} may be missing"
    )]
    NotCaughtUp {
        /// The learner.
        id: MasterId,
        /// Number of missing entries.
        lag: u64,
        /// Maximum allowed lag, in entries.
        limit: u64,
    },
    /// The learner caught up, but has since been silent for the maximum election timeout.
    #[error("master {id} does not answer")]
    NotAnswering {
        /// The learner.
        id: MasterId,
    },
    /// Too few of the remaining voters are reachable.
    #[error(
        "this would lose the quorum: {answering} of {voters} voters would answer, {needed} are \
         needed"
    )]
    QuorumLost {
        /// Voters after the change.
        voters: usize,
        /// Number of reachable voters.
        answering: usize,
        /// Quorum size.
        needed: usize,
    },
    /// The Raft library rejected the change.
    #[error("the members cannot be changed: {reason}")]
    Impossible {
        /// The library's error message.
        reason: String,
    },
    /// The leader cannot reach a quorum.
    #[error("no quorum of masters answers")]
    NoQuorum,
    /// This node is stopping or stopped.
    #[error("this master is stopping")]
    Stopped,
    /// The change may or may not take effect. Check the member list.
    #[error("the outcome is not known")]
    Unknown,
}

impl MembershipError {
    /// Returns whether the call may succeed later or on another node. Retrying is always safe.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::NotLeader { .. }
            | Self::InProgress
            | Self::Unreachable { .. }
            | Self::NotCaughtUp { .. }
            | Self::NotAnswering { .. }
            | Self::QuorumLost { .. }
            | Self::NoQuorum
            | Self::Stopped
            | Self::Unknown => true,
            Self::NotAMember { .. }
            | Self::AlreadyMember { .. }
            | Self::AddressTaken { .. }
            | Self::Refused { .. }
            | Self::Impossible { .. } => false,
        }
    }
}
