//! Commands on services, with their results. `addons/services/` applies them.
//!
//! - `definition.rs`: what a service should be
//! - `process.rs`, `checks.rs`, `backup_policy.rs`: parts of a definition
//! - `secret.rs`: commands on secrets
//! - `refusal.rs`: the reasons for which a command is rejected

mod backup_policy;
mod checks;
pub mod definition;
mod process;
mod refusal;
pub mod secret;

use std::collections::BTreeMap;
use std::fmt;

use resources::types::id::TaskId;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use self::definition::Definition;
pub use self::refusal::{Blocked, Outage, ServiceRefusal};
use super::level;
use crate::command::{Code, Message};

/// A change to one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCommand {
    pub name: String,
    /// The role that the service had when the caller was authorized. A request is rejected if the
    /// service now has another.
    pub authorized_role: Option<Role>,
    /// The change to make.
    pub action: ServiceAction,
    /// Whether the stops that it causes override the disruption budget. Scaling ignores that, and
    /// skips the `members` commands instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overrides_budget: bool,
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
        /// For an edit, the digest that the service's definition must still have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        based_on: Option<String>,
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
    /// Withdraw the restart of one instance, or all restarts, that have not begun.
    CancelRestart {
        /// The instance's name.
        instance: Option<String>,
    },
    /// Stop one instance or the whole service until a `Resume`. The reservations stay.
    Suspend {
        /// The instance's name.
        instance: Option<String>,
        /// Whether one instance stops regardless of the disruption budget.
        is_forced: bool,
    },
    /// Start one stopped instance, or all of them.
    Resume {
        /// The instance's name.
        instance: Option<String>,
        /// Whether they start regardless of `order` and `after`.
        is_forced: bool,
    },
    /// From the scheduler: stop an instance, if the cause still holds and the budget allows it.
    Stop {
        /// The instance's index.
        index: u32,
        /// Its expected live task. The command is ignored if it has another.
        task_id: Option<TaskId>,
        /// The operation that needs the stop.
        cause: Disruption,
    },
    /// From an agent: begin, renew or end the freeze of a task.
    Freeze {
        /// The hash of the export's ticket.
        token: String,
        /// The change to the freeze.
        step: FreezeStep,
    },
    /// From the scheduler: try the `members` command that is due for an instance.
    RunMemberCommand {
        /// The index of the instance that joins or leaves.
        index: u32,
        /// The expected step. The command is ignored if another is due.
        step: MemberStep,
        /// The task to run it in.
        task_id: TaskId,
        /// The variables that describe the instance.
        environment: BTreeMap<String, String>,
    },
    /// From the scheduler: this task has no check, and has run long enough to count as ready.
    ConfirmStart(TaskId),
    /// From the scheduler: the starts of this instance keep being refused, for this reason.
    LogRefusal(u32, String),
}

/// A change to the membership of a service's database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStep {
    /// `members.join`.
    Join,
    /// `members.leave`.
    Leave,
}

impl fmt::Display for MemberStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Join => "members.join",
            Self::Leave => "members.leave",
        })
    }
}

/// An operation that makes an instance unavailable on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disruption {
    /// A new revision, which includes resizes and the restart of all instances.
    Update,
    /// The restart of one instance.
    Restart,
    /// The final pass of a move.
    Move,
    /// The switch to volumes that were filled from a backup.
    Restore,
    /// A drain that leaves the instance's volumes on the agent.
    Drain,
    /// A replacement.
    Replace,
    /// An export of a volume in use.
    Freeze,
}

/// A change to a freeze.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FreezeStep {
    /// The agent is about to freeze this task.
    Begin(TaskId),
    /// The task is still frozen.
    Renew,
    /// The task runs again.
    End,
}

impl fmt::Display for Disruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Update => "update",
            Self::Restart => "restart",
            Self::Move => "move",
            Self::Restore => "restore",
            Self::Drain => "drain",
            Self::Replace => "replacement",
            Self::Freeze => "freeze",
        })
    }
}

impl ServiceCommand {
    /// Returns whether the command comes from an external request and not from the scheduler.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        !matches!(
            self.action,
            ServiceAction::Advance { .. }
                | ServiceAction::CleanUp
                | ServiceAction::Stop { .. }
                | ServiceAction::Freeze { .. }
                | ServiceAction::RunMemberCommand { .. }
                | ServiceAction::ConfirmStart(_)
                | ServiceAction::LogRefusal(..)
        )
    }

    /// Returns the feature level that introduced everything in this command.
    pub(super) fn required_level(&self) -> u32 {
        let needed = match &self.action {
            ServiceAction::Apply { definition, based_on: Some(_), .. } => {
                definition.required_level().max(level::GUARDED_EDITS)
            }
            ServiceAction::Apply { definition, .. } => definition.required_level(),
            ServiceAction::Suspend { .. } | ServiceAction::Resume { .. } => level::LIFE_CYCLE,
            ServiceAction::CancelRestart { .. }
            | ServiceAction::Stop { .. }
            | ServiceAction::Freeze { .. } => level::DISRUPTION_BUDGET,
            ServiceAction::RunMemberCommand { .. } => level::MEMBER_KEYS,
            ServiceAction::ConfirmStart(_) | ServiceAction::LogRefusal(..) => level::ONE_VIEW,
            ServiceAction::Scale { .. }
            | ServiceAction::Restart { .. }
            | ServiceAction::Replace { .. }
            | ServiceAction::Delete { .. }
            | ServiceAction::Advance { .. }
            | ServiceAction::CleanUp => level::SERVICES,
        };
        if self.overrides_budget { needed.max(level::DISRUPTION_BUDGET) } else { needed }
    }
}

impl fmt::Display for ServiceCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let flag = |is_set: &bool, text| if *is_set { text } else { "" };
        match &self.action {
            ServiceAction::Apply { definition, allows_data_loss, .. } => {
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
            ServiceAction::ConfirmStart(task_id) => write!(f, "confirm-start {task_id}"),
            ServiceAction::LogRefusal(index, _) => write!(f, "log-refusal {name}-{index}"),
            ServiceAction::CleanUp => write!(f, "clean-up-service {name}"),
            ServiceAction::CancelRestart { instance } => {
                write!(f, "cancel-restart {}", instance.as_ref().unwrap_or(name))
            }
            ServiceAction::Suspend { instance, is_forced } => {
                let subject = instance.as_ref().unwrap_or(name);
                write!(f, "stop-service {subject}{}", flag(is_forced, " by force"))
            }
            ServiceAction::Resume { instance, is_forced } => {
                let subject = instance.as_ref().unwrap_or(name);
                write!(f, "start-service {subject}{}", flag(is_forced, " by force"))
            }
            ServiceAction::Stop { index, cause, .. } => {
                write!(f, "stop-instance {name}-{index} for its {cause}")
            }
            ServiceAction::RunMemberCommand { index, step, task_id, .. } => {
                write!(f, "run {step} for {name}-{index} in {task_id}")
            }
            ServiceAction::Freeze { step, .. } => match step {
                FreezeStep::Begin(task_id) => write!(f, "begin-freeze {task_id}"),
                FreezeStep::Renew => write!(f, "renew-freeze {name}"),
                FreezeStep::End => write!(f, "end-freeze {name}"),
            },
        }?;
        f.write_str(flag(&self.overrides_budget, " by force"))
    }
}

/// The result of a request on a service, or on a secret, whose revision is its version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceOutcome {
    /// What happened to the service.
    pub change: ServiceChange,
    /// The service's revision after the command.
    pub revision: u64,
    /// What changed, one line each. The values of environment variables are left out.
    pub differences: Vec<Message>,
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

impl ServiceOutcome {
    /// Returns the differences as lines. `compare` writes those between two definitions.
    #[must_use]
    pub fn lines(&self, compare: fn(&Definition, &Definition) -> Vec<String>) -> Vec<String> {
        let lines = self.differences.iter().flat_map(|it| match it.code() {
            Some(Code::Redefined(old, new)) => compare(old, new),
            Some(_) | None => vec![it.to_string()],
        });
        lines.collect()
    }
}

impl fmt::Display for ServiceOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "service {:?} at revision {}", self.change, self.revision)?;
        self.differences.iter().try_for_each(|line| write!(f, " [{line}]"))
    }
}
