//! The reasons for which a command on a service is rejected.

use std::fmt;

use resources::types::id::{Principal, VolumeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::command::backup::JobError;
use crate::command::message::{Message, join};

/// The reason that a command on a service is rejected. The text follows the service's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ServiceRefusal {
    /// No service has this name.
    #[error("does not exist")]
    Unknown,
    /// The service has no instance of this name.
    #[error("has no instance '{0}'")]
    UnknownInstance(String),
    /// The definition breaks a rule or a limit.
    #[error("is invalid: {0}")]
    Invalid(Message),
    /// The change would lose data, and the caller did not allow that.
    #[error("would lose data: {}; confirm with --allow-data-loss", join(.0, "; "))]
    DataLoss(Vec<Message>),
    /// The change would move a protected volume to the trash.
    #[error("has the protected volume {0}")]
    Protected(VolumeId),
    /// Only the principal of a reservation can add to it.
    #[error("has the volume {volume_id}, which '{principal}' cannot grow: another reserved it")]
    OtherReserver {
        /// The volume that would grow.
        volume_id: VolumeId,
        /// The caller.
        principal: Principal,
    },
    /// The instance may still run on a disconnected agent.
    #[error(
        "may still run {instance} on the disconnected agent {agent}, and an instance must never \
         run twice; if that machine is off or cut off from all clients, confirm with --force"
    )]
    MayStillRun {
        /// The instance's name.
        instance: String,
        agent: String,
    },
    /// The service's framework cannot be torn down.
    #[error("owns this framework; delete the service instead")]
    OwnsFramework,
    /// A backup, restore or recovery cannot start, or rules out the request.
    #[error("is unchanged: {0}")]
    Job(JobError),
    /// Another change prevents this one for now.
    #[error("{0}")]
    Busy(Message),
    /// The disruption budget does not allow another stop now.
    #[error("must wait for {0}")]
    Budget(Blocked),
    /// An edit is based on a definition that the service no longer has.
    #[error("has changed: this edit is based on an older revision of its definition")]
    OutdatedEdit,
}

/// The instances that a voluntary stop waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The service's budget.
    pub max_unavailable: u32,
    /// The first few unavailable instances, by name.
    pub instances: Vec<(String, Outage)>,
}

/// The reason that an instance counts against the disruption budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outage {
    /// It has no running task.
    Down,
    /// Its task was told to stop.
    Stopping,
    /// Its health or readiness check does not pass.
    Unhealthy,
    /// An export has frozen it.
    Frozen,
    /// It may be serving, but its agent is silent or it has only just started.
    Unconfirmed,
    /// An operator has stopped it.
    Stopped,
    /// Its `members.join` has yet to succeed.
    Unjoined,
    /// It serves, but its `members.leave` may take effect at any moment.
    Leaving,
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the disruption budget (max_unavailable {})", self.max_unavailable)?;
        for (position, (name, outage)) in self.instances.iter().enumerate() {
            let outage = match outage {
                Outage::Stopped => "stopped",
                Outage::Unjoined => "not a member yet",
                Outage::Leaving => "leaving",
                Outage::Down => "down",
                Outage::Stopping => "stopping",
                Outage::Unhealthy => "not healthy",
                Outage::Frozen => "frozen by an export",
                Outage::Unconfirmed => "not known to be healthy",
            };
            write!(f, "{} {name} is {outage}", if position == 0 { ':' } else { ',' })?;
        }
        Ok(())
    }
}

impl ServiceRefusal {
    /// Returns what the request needs in order to succeed.
    pub(crate) const fn wanted(&self) -> &'static str {
        match self {
            Self::Unknown => "an existing service",
            Self::UnknownInstance(_) => "an existing instance",
            Self::Invalid(_) => "a valid definition",
            Self::DataLoss(_) => "a change that keeps all data",
            Self::Protected(_) => "volumes that are not protected",
            Self::OtherReserver { .. } => "the principal of the reservation",
            Self::MayStillRun { .. } => "an instance that is known to have stopped",
            Self::OwnsFramework => "a framework that belongs to no service",
            Self::OutdatedEdit => "an edit of the current definition",
            Self::Job(_) => "a job that can run",
            Self::Budget(_) => "fewer unavailable instances",
            Self::Busy(_) => "a service with no other change in progress",
        }
    }

    /// Returns one sentence on what to do next.
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::Unknown => "List the services with `holdfast service list`",
            Self::UnknownInstance(_) => "List the instances with `holdfast service inspect`",
            Self::Invalid(_) => "Correct the definition and apply it again",
            Self::DataLoss(_) => "Export the volumes first if you need their data",
            Self::Protected(_) => "Lift the protection with `holdfast volume unprotect`",
            Self::OtherReserver { .. } => "Apply it as the principal who created the service",
            Self::MayStillRun { .. } => "Bring the agent back, or follow `holdfast doctor`",
            Self::OwnsFramework => "Use `holdfast service delete`, which keeps the volumes",
            Self::OutdatedEdit => "Merge your changes with the current definition",
            Self::Job(_) => "See `holdfast backup list` and `holdfast backup jobs`",
            Self::Budget(_) => "Wait until they are healthy, or override the budget with --force",
            Self::Busy(_) => "Check `holdfast service inspect` and try again",
        }
    }
}
