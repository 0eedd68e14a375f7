//! Commands on services, with their results. `state/services/` applies them.
//!
//! - `definition.rs`: what a service should be
//! - `refusal.rs`: the reasons for which a command is rejected

pub mod definition;
mod refusal;

use std::fmt;

use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use self::definition::Definition;
pub use self::refusal::ServiceRefusal;

/// A change to one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCommand {
    /// The service's name.
    pub name: String,
    /// The role that the service had when the caller was authorized. A request is rejected if the
    /// service now has another.
    pub authorized_role: Option<Role>,
    /// The change to make.
    pub action: ServiceAction,
}

/// The change that a [`ServiceCommand`] makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceAction {
    /// Create the service or replace its definition. The caller becomes its principal.
    Apply {
        /// The new definition.
        definition: Box<Definition>,
        /// Whether volumes may be shrunk or moved to the trash.
        allows_data_loss: bool,
    },
    /// Change the number of instances.
    Scale {
        /// The new number.
        instances: u32,
    },
    /// Restart one instance, or all of them in turn.
    Restart {
        /// The instance's name.
        instance: Option<String>,
    },
    /// Give up an instance's agent and volumes, so that it is placed again.
    Replace {
        /// The instance's name.
        instance: String,
        /// Whether the caller vouches that it does not run on an agent that is disconnected.
        is_forced: bool,
    },
    /// Stop all instances and release their resources. The caller becomes the principal.
    Delete {
        /// Whether the volumes go to the trash.
        deletes_volumes: bool,
    },
    /// From the scheduler: switch instances to the current revision, or end the update.
    Advance {
        /// The expected revision. The command is ignored if the service has another.
        revision: u64,
        /// The instances to switch. An empty list ends an update in which none is left.
        indexes: Vec<u32>,
    },
    /// From the scheduler: run the cleanup steps that are due.
    CleanUp,
}

impl ServiceCommand {
    /// Returns whether the command comes from an external request and not from the scheduler.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        !matches!(self.action, ServiceAction::Advance { .. } | ServiceAction::CleanUp)
    }
}

impl fmt::Display for ServiceCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let flag = |is_set: &bool, text| if *is_set { text } else { "" };
        match &self.action {
            ServiceAction::Apply { definition, allows_data_loss } => {
                let loss = flag(allows_data_loss, " allowing data loss");
                write!(f, "apply-service {name} in role {}{loss}", definition.role)
            }
            ServiceAction::Scale { instances } => write!(f, "scale-service {name} to {instances}"),
            ServiceAction::Restart { instance: None } => write!(f, "restart-service {name}"),
            ServiceAction::Restart { instance: Some(it) } => write!(f, "restart-instance {it}"),
            ServiceAction::Replace { instance, is_forced } => {
                write!(f, "replace-instance {instance}{}", flag(is_forced, " by force"))
            }
            ServiceAction::Delete { deletes_volumes } => {
                write!(f, "delete-service {name}{}", flag(deletes_volumes, " with its volumes"))
            }
            ServiceAction::Advance { revision, indexes } => {
                write!(f, "advance-service {name} {indexes:?} to revision {revision}")
            }
            ServiceAction::CleanUp => write!(f, "clean-up-service {name}"),
        }
    }
}

/// The result of a request on a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceOutcome {
    /// What happened to the service.
    pub change: ServiceChange,
    /// The service's revision after the command.
    pub revision: u64,
    /// What changed, one line each. The values of environment variables are left out.
    pub differences: Vec<String>,
}

/// The effect of a request on a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceChange {
    /// The service is new.
    Created,
    /// The service or one of its instances changed.
    Updated,
    /// The service already was as requested.
    Unchanged,
    /// The service is being deleted.
    Deleted,
}

impl fmt::Display for ServiceOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "service {:?} at revision {}", self.change, self.revision)?;
        self.differences.iter().try_for_each(|line| write!(f, " [{line}]"))
    }
}
