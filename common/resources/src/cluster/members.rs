//! Changes of who the masters are, and why one does not come about: what consensus carries out and
//! the state keeps on record. A wire format: variants are only added. Next: `message.rs`.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::id::MasterId;

/// A change of the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Take a master in as a learner.
    Add {
        /// Its number.
        id: MasterId,
        /// Its peer address.
        peer: String,
    },
    /// Make a learner that has caught up a voter.
    Promote {
        /// Its number.
        id: MasterId,
    },
    /// Let a member go.
    Remove {
        /// Its number.
        id: MasterId,
    },
    /// Put a master in the place of another.
    Replace {
        /// Who goes.
        old: MasterId,
        /// Who comes.
        new: MasterId,
        /// The peer address of who comes.
        peer: String,
    },
    /// Give leadership to another voter.
    TransferLeader {
        /// To whom; to the one with the longest log when none.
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
    /// The member that it lets go, or moves to another address.
    pub const fn leaver(&self) -> Option<MasterId> {
        match self {
            Self::Remove { id } | Self::Replace { old: id, .. } => Some(*id),
            Self::Add { .. } | Self::Promote { .. } | Self::TransferLeader { .. } => None,
        }
    }
}

/// Why a membership did not change. All but `Unknown` say that this call changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum MembershipError {
    /// Another node leads and has to be asked.
    #[error("this master does not lead")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<MasterId>,
    },
    /// Another change is under way, or the leader is too new to begin one.
    #[error("another change of the members is in progress")]
    InProgress,
    /// There is no such member.
    #[error("master {id} is not a member")]
    NotAMember {
        /// The node.
        id: MasterId,
    },
    /// It is a member at another address.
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
    /// Nobody answers at the address.
    #[error("master {id} does not answer at {address}: {reason}")]
    Unreachable {
        /// The node.
        id: MasterId,
        /// The address.
        address: String,
        /// What happened.
        reason: String,
    },
    /// Whoever answers at the address cannot be that member.
    #[error("master {id} at {address} is refused: {reason}")]
    Refused {
        /// The node.
        id: MasterId,
        /// The address.
        address: String,
        /// Why.
        reason: String,
    },
    /// The learner lacks entries or does not answer.
    #[error(
        "master {id} has not caught up: it lacks {lag} entries, at most {limit} may be missing"
    )]
    NotCaughtUp {
        /// The learner.
        id: MasterId,
        /// Entries that it lacks.
        lag: u64,
        /// Entries that it may lack.
        limit: u64,
    },
    /// The learner has caught up once, but was not heard of for the longest election timeout.
    #[error("master {id} does not answer")]
    NotAnswering {
        /// The learner.
        id: MasterId,
    },
    /// Too few of the remaining voters answer.
    #[error(
        "this would lose the quorum: {answering} of {voters} voters would answer, {needed} are \
         needed"
    )]
    QuorumLost {
        /// Voters after the change.
        voters: usize,
        /// How many of them answer.
        answering: usize,
        /// How many must.
        needed: usize,
    },
    /// The consensus library refuses.
    #[error("the members cannot be changed: {reason}")]
    Impossible {
        /// What it says.
        reason: String,
    },
    /// No quorum answers the leader.
    #[error("no quorum of masters answers")]
    NoQuorum,
    /// This node is stopping or stopped.
    #[error("this master is stopping")]
    Stopped,
    /// The change may or may not take effect; the members tell.
    #[error("the outcome is not known")]
    Unknown,
}

impl MembershipError {
    /// Whether the same call may succeed later or elsewhere. All calls may be repeated without
    /// harm.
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
