//! The actions and events of safeguards, leases and purges.

use std::fmt;
use std::time::Duration;

use resources::operation::Operation;
use resources::resource::stable_id::{ReservationId, reservation_id};
use resources::resource::stack::Stack;
use resources::resource::{Label, Resource};
use resources::types::id::{AgentId, FrameworkId, OperationId, Principal, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use super::list;

/// Identifies a volume on an agent, where volume ids are unique per role.
pub type VolumeName = (Role, VolumeId);

/// The kind of a safeguard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SafeguardKind {
    /// The volume is protected.
    Protected,
    /// The volume is in the trash.
    Trashed,
    /// A move has locked the volume.
    Moving,
    /// A move left the volume in the trash, and its current copy is on another agent.
    Moved,
    /// The volume is empty until an import has filled it.
    AwaitingImport,
}

impl fmt::Display for SafeguardKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Protected => "protected",
            Self::Trashed => "in the trash",
            Self::Moving => "locked by a move",
            Self::Moved => "left behind by a move",
            Self::AwaitingImport => "waiting for an import",
        })
    }
}

/// A change to the safeguards of volumes. Each can be repeated; `Trash` then resets the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SafeguardAction {
    /// Prevent the volumes from being destroyed.
    Protect,
    /// Remove the protection.
    Unprotect,
    /// Move the volumes to the trash.
    Trash {
        /// How long they can be restored, in cluster time.
        grace: Duration,
    },
    /// Take the volumes out of the trash.
    Restore,
}

impl fmt::Display for SafeguardAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protect => f.write_str("protect"),
            Self::Unprotect => f.write_str("unprotect"),
            Self::Trash { grace } => write!(f, "trash for {grace:?}"),
            Self::Restore => f.write_str("restore"),
        }
    }
}

/// The event for a change of safeguards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SafeguardChange {
    /// The agent that has the volumes.
    pub agent_id: AgentId,
    /// The volumes, in stored form.
    pub volumes: Vec<Resource>,
    /// The change that was made.
    pub action: SafeguardAction,
}

impl fmt::Display for SafeguardChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.action, list(&self.volumes))
    }
}

/// Sequence number of a purge, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PurgeId(pub u64);

impl fmt::Display for PurgeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Selects the resources of a purge. Only the top of a reservation stack counts, because a
/// refinement belongs to another role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// Resources reserved for this role.
    Role(Role),
    /// Reservations and volumes that this framework made.
    Framework(FrameworkId),
    /// Resources reserved with all of these labels. A label without a value matches any value.
    Labels(Vec<Label>),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role) => write!(f, "role {role}"),
            Self::Framework(id) => write!(f, "framework {id}"),
            Self::Labels(labels) => {
                f.write_str("label")?;
                labels.iter().try_for_each(|Label { key, value }| match value {
                    Some(value) => write!(f, " {key}={value}"),
                    None => write!(f, " {key}"),
                })
            }
        }
    }
}

/// A warning that a reservation is about to expire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseWarning {
    /// The agent that has the reservation.
    pub agent_id: AgentId,
    /// The reservation's stack.
    pub stack: Stack,
    /// Cluster time that is left to renew it.
    pub left: Duration,
}

impl LeaseWarning {
    /// Returns the reservation's id.
    #[must_use]
    pub fn reservation_id(&self) -> ReservationId {
        reservation_id(&self.agent_id, &self.stack)
    }
}

/// An order issued for a lease or purge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReclaimOrder {
    /// The purge that issued the order. `None` for an expired lease.
    pub purge_id: Option<PurgeId>,
    /// The principal that started the purge.
    pub principal: Option<Principal>,
    pub operation_id: OperationId,
    /// The DESTROY or UNRESERVE operation.
    pub operation: Operation,
}
