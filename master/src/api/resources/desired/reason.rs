//! Tells programs whether a refusal of the planner ends by itself, or needs another file.

use resources::types::id::AgentId;
use schema::ErrorReason as Reason;

use crate::state::desired::{Obstacle, Refusal};

/// Returns the reason of a refusal, and the agent whose condition causes it.
pub(super) fn of(refusal: Refusal) -> (Reason, Option<AgentId>) {
    match refusal {
        Refusal::Blocked(agent, obstacle) | Refusal::Unfit(agent, obstacle) => {
            (of_obstacle(obstacle), Some(agent))
        }
        Refusal::Unreconciled(agent) => (Reason::AgentDiverged, Some(agent)),
        Refusal::NoRoom(agent, ..) => (Reason::InsufficientResources, Some(agent)),
        Refusal::NoAgent(..) => (Reason::InsufficientResources, None),
        Refusal::RestoreOpen => (Reason::RestoreOpen, None),
        Refusal::Level(_) => (Reason::UpgradeUnfinished, None),
        Refusal::DataLoss(_) => (Reason::DataLoss, None),
        Refusal::UnknownAgent(_) => (Reason::AgentNotFound, None),
        Refusal::Elsewhere(..)
        | Refusal::Drifted(..)
        | Refusal::Unmet(..)
        | Refusal::OtherReservation(_)
        | Refusal::TakesVolume(..)
        | Refusal::ListedTwice(_)
        | Refusal::Fixed(_)
        | Refusal::Duplicate(..)
        | Refusal::OfService(_)
        | Refusal::SharedPlacement
        | Refusal::AmbiguousAgent(..)
        | Refusal::Outgrows(_)
        | Refusal::HoldsVolume(_)
        | Refusal::OtherPrincipal => (Reason::InvalidItem, None),
        Refusal::Hidden => (Reason::PermissionDenied, None),
        Refusal::Rejected(..) => (Reason::Conflict, None),
    }
}

const fn of_obstacle(obstacle: Obstacle) -> Reason {
    match obstacle {
        Obstacle::Unreachable => Reason::AgentUnreachable,
        Obstacle::Unreconciled => Reason::AgentDiverged,
        Obstacle::Inactive => Reason::AgentInactive,
        Obstacle::Unavailable => Reason::VolumeUnavailable,
        Obstacle::Purged => Reason::Busy,
        Obstacle::OldCopy => Reason::VolumeExists,
        Obstacle::Moving | Obstacle::Trashed | Obstacle::LastCopy => Reason::VolumeLocked,
    }
}
