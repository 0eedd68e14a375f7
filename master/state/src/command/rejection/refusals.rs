//! Detailed reasons for rejecting framework calls, quota and maintenance updates, activation
//! changes and agent registrations.

use agent_protocol::message::Retry;
use resources::cluster::machine::MachineId;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::id::{AgentId, ClusterId, Seq};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::command::Message;
use crate::values::{DiskState, list};

/// The reason that a framework's call is rejected. The texts are Mesos' own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum FrameworkRefusal {
    /// No framework has this id.
    #[error("Framework cannot be found")]
    Unknown,
    /// The framework was removed permanently.
    #[error("Framework has been removed")]
    Removed,
    /// The call changes the framework's principal.
    #[error("Changing framework's principal is not allowed.")]
    PrincipalChanged,
    /// The call changes the user that the framework's tasks run as.
    #[error("Changing framework's user is not allowed.")]
    UserChanged,
    /// The call changes the framework's `checkpoint` flag.
    #[error("Changing framework's checkpoint is not allowed.")]
    CheckpointChanged,
}

/// The reason that a quota update is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum QuotaRefusal {
    /// The quota is malformed.
    #[error("{reason}")]
    Invalid {
        /// The violated rule.
        reason: Message,
    },
    /// The role already has a quota.
    #[error("the role already has a quota")]
    Exists,
    /// The role has no quota.
    #[error("the role has no quota")]
    Absent,
    /// The role already consumes more than the new limit.
    #[error("it consumes {name}:{consumed} already, the limit would be {limit}")]
    Consumed {
        /// The resource name.
        name: String,
        /// The requested limit.
        limit: Scalar,
        /// The current consumption.
        consumed: Scalar,
    },
    /// The sum of all guarantees would exceed the cluster's capacity.
    #[error("all guarantees would come to {name}:{wanted}, there is {capacity}")]
    Overcommitted {
        /// The resource name.
        name: String,
        /// The sum of all guarantees.
        wanted: Scalar,
        /// The cluster's capacity.
        capacity: Scalar,
        /// Whether the call was SET_QUOTA or REMOVE_QUOTA, which Mesos answers differently.
        #[serde(default)]
        by_old_call: bool,
    },
}

impl QuotaRefusal {
    /// Returns whether the same call may succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Consumed { .. } | Self::Overcommitted { .. })
    }
    /// Returns whether the rejection depends on the state and not only on the request.
    #[must_use]
    pub const fn depends_on_state(&self) -> bool {
        match self {
            Self::Exists | Self::Absent | Self::Consumed { .. } | Self::Overcommitted { .. } => {
                true
            }
            Self::Invalid { .. } => false,
        }
    }
}

/// The reason that an agent cannot be reactivated or drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ActivationRefusal {
    /// The agent is already active.
    #[error("is not deactivated")]
    Active,
    /// The agent's drain is not complete.
    #[error("is still draining")]
    Draining,
    /// The agent's machine is in the maintenance schedule, which has its own draining.
    #[error("is on a machine of the maintenance schedule")]
    Scheduled,
}

/// The reason that a maintenance update is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum MaintenanceRefusal {
    /// The update is malformed.
    #[error("{reason}")]
    Invalid {
        /// The violated rule.
        reason: Message,
    },
    /// A machine that is down is not in the new schedule.
    #[error("machine {machine} is down, and the schedule leaves it out")]
    Dropped {
        /// The omitted machine.
        machine: MachineId,
    },
    /// A machine that is unscheduled or already down cannot go down.
    #[error("machine {machine} is not in the schedule, or down already")]
    NotDraining {
        /// The requested machine.
        machine: MachineId,
    },
    /// A machine that is not down cannot come up.
    #[error("machine {machine} is not down")]
    NotDown {
        /// The requested machine.
        machine: MachineId,
    },
}

impl MaintenanceRefusal {
    /// Returns whether the rejection depends on the state and not only on the request.
    #[must_use]
    pub const fn depends_on_state(&self) -> bool {
        match self {
            Self::Dropped { .. } | Self::NotDraining { .. } | Self::NotDown { .. } => true,
            Self::Invalid { .. } => false,
        }
    }
}

/// The reason that an agent's registration is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum RegistrationRefusal {
    /// The cluster has no id yet.
    #[error("the cluster is not formed yet")]
    NoCluster,
    /// The agent's work directory belongs to another cluster.
    #[error("the agent belongs to cluster '{theirs}', this is '{ours}'")]
    OtherCluster {
        /// The agent's cluster.
        theirs: ClusterId,
        ours: ClusterId,
    },
    /// The agent's fence has a higher incarnation than this log.
    #[error("the agent has obeyed incarnation {theirs}, this is {ours}")]
    NewerIncarnation {
        /// The agent's incarnation.
        theirs: u64,
        /// This log's incarnation.
        ours: u64,
    },
    /// The agent has executed orders that this log never issued.
    #[error("the agent is at order {applied_seq}, last given {given}")]
    AheadOfLog {
        /// The last order that the agent executed.
        applied_seq: Seq,
        /// The last order issued.
        given: Seq,
    },
    /// The agent declares a resource that is not plain or statically reserved.
    #[error("{resource} cannot be declared by an agent")]
    NotDeclarable {
        /// The offending resource.
        resource: String,
    },
    /// The agent's machine is down for maintenance.
    #[error("machine {machine} is down for maintenance")]
    MachineDown {
        /// The agent's machine.
        machine: MachineId,
    },
    /// A new agent's digest does not match its declared resources.
    #[error("the agent's digest is not that of the resources it declares")]
    #[serde(rename = "OtherDigest")]
    DigestMismatch,
    /// The agent's reservations and volumes do not fit its newly declared resources.
    #[error("{reason}")]
    Incompatible {
        /// Description of the mismatch.
        reason: Message,
    },
    /// An operator marked the agent of this work directory gone.
    #[error("agent {agent_id} has been marked gone")]
    Gone {
        /// The gone agent.
        agent_id: AgentId,
    },
}

impl RegistrationRefusal {
    /// Returns whether the agent should retry or exit.
    #[must_use]
    pub const fn retry(&self) -> Retry {
        match self {
            Self::NoCluster
            | Self::AheadOfLog { .. }
            | Self::NewerIncarnation { .. }
            | Self::MachineDown { .. } => Retry::Later,
            Self::OtherCluster { .. }
            | Self::NotDeclarable { .. }
            | Self::DigestMismatch
            | Self::Incompatible { .. }
            | Self::Gone { .. } => Retry::Never,
        }
    }
    /// Returns whether the rejection implies data loss and must raise an alarm.
    #[must_use]
    pub const fn raises_alarm(&self) -> bool {
        match self {
            Self::AheadOfLog { .. } | Self::NewerIncarnation { .. } | Self::DigestMismatch => true,
            Self::NoCluster
            | Self::OtherCluster { .. }
            | Self::NotDeclarable { .. }
            | Self::Incompatible { .. }
            | Self::MachineDown { .. }
            | Self::Gone { .. } => false,
        }
    }
    /// Returns whether the agent must kill its tasks.
    #[must_use]
    pub const fn ends_tasks(&self) -> bool {
        match self {
            Self::Gone { .. } => true,
            Self::NoCluster
            | Self::OtherCluster { .. }
            | Self::NewerIncarnation { .. }
            | Self::AheadOfLog { .. }
            | Self::NotDeclarable { .. }
            | Self::DigestMismatch
            | Self::MachineDown { .. }
            | Self::Incompatible { .. } => false,
        }
    }
}

/// The reason that a reconciliation is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum ReconcileRefusal {
    /// Nothing differs.
    #[error("its resources already match the log")]
    #[serde(rename = "InStep")]
    InSync,
    /// The agent has not sent its total since the difference was detected.
    #[error("it has not reported its resources yet")]
    #[serde(rename = "Untold")]
    TotalUnknown,
    /// The agent's disk state is no longer the one that the caller saw.
    #[error("its resources have changed and are now {found}")]
    #[serde(rename = "Moved")]
    Stale {
        /// The current disk state.
        found: DiskState,
    },
    /// Some differing objects have no choice.
    #[error("no choice for {}", list(objects))]
    #[serde(rename = "Unchosen")]
    MissingChoices {
        /// The objects that need a choice.
        objects: Vec<Resource>,
    },
    /// Some choices do not match a recorded difference.
    #[error("no matching difference for {}", list(objects))]
    #[serde(rename = "Unasked")]
    UnexpectedChoices {
        /// The objects of those choices.
        objects: Vec<Resource>,
    },
    /// Live tasks use objects that would be removed.
    #[error("tasks use {}", list(objects))]
    InUse {
        /// The resources in use.
        objects: Vec<Resource>,
    },
    /// An unfinished restore of the masters prevents the request.
    #[error("{0}")]
    Restore(Message),
}

impl ReconcileRefusal {
    pub(crate) const fn hint(&self) -> &'static str {
        match self {
            Self::InSync => "No action is needed",
            Self::TotalUnknown => "Wait until the agent is connected, then inspect it again",
            Self::Stale { .. } | Self::UnexpectedChoices { .. } => {
                "Inspect the agent again and redo the choices"
            }
            Self::MissingChoices { .. } => {
                "Choose for each object, or keep every volume and reservation with --keep"
            }
            Self::Restore(_) => "See what waits with `holdfast restore status`",
            Self::InUse { .. } => "End the tasks that use it first",
        }
    }
}
