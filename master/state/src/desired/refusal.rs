//! The reasons for which the planner refuses an item. They never enter the log.

use resources::resource::Resource;
use resources::types::id::AgentId;
use thiserror::Error;

use crate::command::{Rejection, level};
use crate::reservations::safeguards::volume_name;
use crate::{Agent, AgentStatus};

/// The reason that an item cannot be applied. Its text follows the item's name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("is reserved under a role that the caller may not view")]
    Hidden,
    #[error("exists more than once, on agents {0} and {1}")]
    Duplicate(AgentId, AgentId),
    #[error("belongs to service '{0}'")]
    OfService(String),
    #[error("is on agent {0}, but the file has {1}")]
    Elsewhere(AgentId, String),
    #[error("is on agent {0}, {1}")]
    Drifted(AgentId, String),
    #[error("cannot be placed on agent {0}, which {1}")]
    Unmet(AgentId, String),
    #[error("has {0}, which cannot change")]
    Fixed(String),
    #[error("exists in another reservation on agent {0}")]
    OtherReservation(AgentId),
    #[error("lists the volume '{0}', which exists in another reservation on agent {1}")]
    TakesVolume(String, AgentId),
    #[error("is listed twice for agent {0}")]
    ListedTwice(AgentId),
    #[error("differs in its placement from another item with the same principal and labels")]
    SharedPlacement,
    #[error("has the key `{0}`, which needs feature level {level}", level = level::PLACEMENTS)]
    Level(&'static str),
    #[error("{0}; confirm with --allow-data-loss")]
    DataLoss(String),
    #[error("is on agent {0}, {1}")]
    Blocked(AgentId, Obstacle),
    #[error("cannot be placed on agent {0}, {1}")]
    Unfit(AgentId, Obstacle),
    #[error("may exist on agent {0}, whose disk differs from the masters' records")]
    Unreconciled(AgentId),
    #[error("may have changed since the backup from which the masters were restored")]
    RestoreOpen,
    #[error("has the agent '{0}', which does not exist")]
    UnknownAgent(String),
    #[error("has the agent '{0}', which matches both {1} and {2}")]
    AmbiguousAgent(String, AgentId, AgentId),
    /// The obstacle is that of the closest agent.
    #[error("needs {0}, which no active agent has available for it{1}")]
    NoAgent(String, String, Option<Obstacle>),
    #[error("needs {1} on agent {0}, which has {2} available for it")]
    NoRoom(AgentId, String, String),
    #[error("needs more disk than its reservation '{0}' has free")]
    Outgrows(String),
    #[error("cannot release the disk of its volume '{0}'")]
    HoldsVolume(String),
    #[error("was reserved by another principal, so the caller cannot add to it")]
    OtherPrincipal,
    /// The state rejects the operation of this name.
    #[error("{1}")]
    Rejected(&'static str, Box<Rejection>),
}

/// A condition that keeps an item from changing on an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Obstacle {
    #[error("which is unreachable")]
    Unreachable,
    #[error("which must be reconciled")]
    Unreconciled,
    #[error("which is deactivated or draining")]
    Inactive,
    #[error("which has another or an old copy of it")]
    OldCopy,
    #[error("where its directory is unavailable")]
    Unavailable,
    #[error("where a move has locked it")]
    Moving,
    #[error("where a purge has selected it")]
    Purged,
    #[error("in the trash")]
    Trashed,
    #[error("in the trash, as it was before its move to an agent that is now gone")]
    LastCopy,
}

impl Obstacle {
    /// Returns the first obstacle to operations on these resources.
    pub(super) fn of(agent: &Agent, parts: &[&Resource]) -> Option<Self> {
        let any = |test: &dyn Fn(&Resource) -> bool| parts.iter().copied().any(test);
        let is_lost = any(&|it| volume_name(it).is_some_and(|name| !agent.is_available(&name)));
        let is_claimed = any(&|it| agent.claims().any(|(_, all)| all.counterpart(it).is_some()));
        let conditions = [
            (!agent.presence.is_present(), Self::Unreachable),
            (agent.status != AgentStatus::Registered, Self::Unreconciled),
            (is_lost, Self::Unavailable),
            (any(&|it| agent.job_of(it).is_some()), Self::Moving),
            (is_claimed, Self::Purged),
        ];
        conditions.into_iter().find_map(|(applies, it)| applies.then_some(it))
    }

    const fn hint(self) -> &'static str {
        match self {
            Self::Unreachable => "Apply the file again when the agent is back",
            Self::Unreconciled => "Repair the agent with `holdfast agent reconcile`",
            Self::Inactive | Self::OldCopy => "Name another agent, or none",
            Self::Unavailable => "Run `holdfast doctor`; the data may still exist",
            Self::Moving => "Wait for the move or cancel it; see `holdfast move list`",
            Self::Purged => "Wait for the purge or cancel it; see `holdfast purge list`",
            Self::LastCopy => "This is its last copy; get it back with `holdfast volume restore`",
            Self::Trashed => "Get it back with `holdfast volume restore`, or destroy it first",
        }
    }
}

impl Refusal {
    /// Returns whether other agents or disks for the new items of the file might avoid it.
    pub(super) const fn may_depend_on_placement(&self) -> bool {
        // A team's quota counts whole MOUNT disks, and the state checks it.
        matches!(
            self,
            Self::NoAgent(..)
                | Self::NoRoom(..)
                | Self::Unmet(..)
                | Self::Unfit(..)
                | Self::Rejected(..)
        )
    }

    /// Returns one sentence on what to do next.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Hidden => "Ask a principal who may view all of its roles",
            Self::Duplicate(..) => {
                "List each with its `agent`; compare them in `holdfast volume list` and \
                 `holdfast reservation list`"
            }
            Self::OfService(_) => "Leave it out, and use `holdfast service` or `holdfast volume`",
            Self::Unmet(..) => "Name another agent, or none",
            Self::OtherReservation(_) | Self::TakesVolume(..) => {
                "A volume cannot change its reservation; `holdfast apply --export` shows its entry"
            }
            Self::SharedPlacement => "Give both the same `attributes`, `spread` and `disk`",
            Self::Level(_) => "Run `holdfast upgrade finish` first",
            Self::Elsewhere(..) | Self::Drifted(..) => {
                "A file applies to the current copy alone, and never moves it; see \
                 `holdfast volume move` and `holdfast reservation move`"
            }
            Self::Fixed(_) | Self::ListedTwice(_) | Self::Rejected(..) => {
                "Correct the file; nothing was changed"
            }
            Self::DataLoss(_) => "Nothing was changed. In the API, add allow_data_loss=true",
            Self::Blocked(_, obstacle) | Self::Unfit(_, obstacle) => obstacle.hint(),
            Self::Unreconciled(_) => Obstacle::Unreconciled.hint(),
            Self::RestoreOpen => "Finish the restore first; `holdfast doctor` lists the steps",
            Self::UnknownAgent(_) | Self::AmbiguousAgent(..) => {
                "Use an id from `holdfast agent list`"
            }
            Self::NoAgent(_, _, Some(Obstacle::OldCopy)) => {
                "Run `holdfast doctor` for the steps for that copy, or make room on another agent"
            }
            Self::NoAgent(..) => "Ask for less, relax the placement, or release other resources",
            Self::NoRoom(..) => "Ask for less, or release other resources",
            Self::Outgrows(_) => "Raise the `disk` of that reservation in the same file",
            Self::HoldsVolume(_) => "Keep that disk, or list the volume as smaller or absent too",
            Self::OtherPrincipal => {
                "Add its `principal` from `holdfast reservation list`, or use a new name"
            }
        }
    }
}
