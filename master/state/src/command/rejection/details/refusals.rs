//! User-facing details and hints for the nested rejection reasons of frameworks, quota, activation,
//! maintenance and registration.

use crate::command::rejection::{
    ActivationRefusal, FrameworkRefusal, MaintenanceRefusal, QuotaRefusal, RegistrationRefusal,
};

impl FrameworkRefusal {
    pub(super) const fn wanted(self) -> &'static str {
        match self {
            Self::Unknown => "1 subscribed framework",
            Self::Removed => "a framework that was never removed",
            Self::PrincipalChanged => "the principal it subscribed with",
            Self::UserChanged => "the user it subscribed with",
            Self::CheckpointChanged => "the value of checkpoint it subscribed with",
        }
    }

    pub(super) const fn hint(self) -> &'static str {
        match self {
            Self::Unknown => "Subscribe the framework first",
            Self::Removed => "Subscribe without an id: a removed framework's id cannot be reused",
            Self::PrincipalChanged | Self::UserChanged | Self::CheckpointChanged => {
                "Leave it as it is, or subscribe as a new framework"
            }
        }
    }
}

impl QuotaRefusal {
    pub(super) fn wanted(&self) -> String {
        match self {
            Self::Invalid { reason } => format!("a valid quota: {reason}"),
            Self::Exists => "1 role without quota".to_owned(),
            Self::Absent => "1 role with quota".to_owned(),
            Self::Consumed { name, limit, .. } => format!("limit {name}:{limit}"),
            Self::Overcommitted { name, wanted, .. } => format!("guarantees {name}:{wanted}"),
        }
    }

    pub(super) fn available(&self) -> Option<String> {
        match self {
            Self::Consumed { name, consumed, .. } => Some(format!("consumed {name}:{consumed}")),
            Self::Overcommitted { name, capacity, .. } => Some(format!("{name}:{capacity}")),
            Self::Invalid { .. } | Self::Exists | Self::Absent => None,
        }
    }

    pub(super) const fn hint(&self) -> &'static str {
        match self {
            Self::Invalid { .. } => "Correct the quota; nothing was done",
            Self::Exists => "Change it with UPDATE_QUOTA, or remove it first",
            Self::Absent => "List the quotas: this role has none",
            Self::Consumed { .. } => {
                "Ask for a higher limit, free resources of the role first, or use force"
            }
            Self::Overcommitted { .. } => {
                "Guarantee less, lower another role's guarantee, add agents, or use force"
            }
        }
    }
}

impl ActivationRefusal {
    pub(super) const fn wanted(self) -> &'static str {
        match self {
            Self::Active | Self::Draining => "a deactivated or drained agent",
            Self::Scheduled => "an agent outside of the maintenance schedule",
        }
    }

    pub(super) const fn hint(self) -> &'static str {
        match self {
            Self::Active => "No action is needed: the agent is already active",
            Self::Draining => "Wait until the agent is drained, then reactivate it",
            Self::Scheduled => "Take the machine out of the maintenance schedule first",
        }
    }
}

impl MaintenanceRefusal {
    pub(super) fn object(&self) -> String {
        match self {
            Self::Invalid { .. } => "maintenance schedule".to_owned(),
            Self::Dropped { machine }
            | Self::NotDraining { machine }
            | Self::NotDown { machine } => format!("machine {machine}"),
        }
    }

    pub(super) fn wanted(&self) -> String {
        match self {
            Self::Invalid { reason } => format!("a valid list of machines: {reason}"),
            Self::Dropped { .. } => "a schedule with every machine that is down".to_owned(),
            Self::NotDraining { .. } => "1 machine of the schedule that is up".to_owned(),
            Self::NotDown { .. } => "1 machine that is down".to_owned(),
        }
    }

    pub(super) const fn hint(&self) -> &'static str {
        match self {
            Self::Invalid { .. } => "Correct the request; nothing was done",
            Self::Dropped { .. } => "Bring the machine up first, or leave it in the schedule",
            Self::NotDraining { .. } => "Schedule the machine first, by the same name and address",
            Self::NotDown { .. } => "List the machines that are down",
        }
    }
}

impl RegistrationRefusal {
    pub(super) fn wanted(&self) -> Option<String> {
        match self {
            Self::NoCluster => Some("a formed cluster".to_owned()),
            Self::OtherCluster { theirs, .. } => Some(format!("cluster {theirs}")),
            Self::NewerIncarnation { theirs, .. } => Some(format!("incarnation {theirs}")),
            Self::AheadOfLog { applied_seq, .. } => Some(format!("order {applied_seq}")),
            Self::NotDeclarable { resource } => Some(resource.clone()),
            Self::DigestMismatch => Some("the digest of the declared resources".to_owned()),
            Self::MachineDown { machine } => Some(format!("machine {machine} up")),
            Self::Incompatible { reason } => Some(reason.to_string()),
            Self::Gone { agent_id } => Some(format!("agent {agent_id}")),
        }
    }

    pub(super) fn available(&self) -> Option<String> {
        match self {
            Self::OtherCluster { ours, .. } => Some(format!("cluster {ours}")),
            Self::NewerIncarnation { ours, .. } => Some(format!("incarnation {ours}")),
            Self::AheadOfLog { given, .. } => Some(format!("order {given}")),
            Self::NoCluster
            | Self::NotDeclarable { .. }
            | Self::MachineDown { .. }
            | Self::DigestMismatch
            | Self::Incompatible { .. }
            | Self::Gone { .. } => None,
        }
    }

    pub(super) const fn hint(&self) -> &'static str {
        match self {
            Self::NoCluster => "Wait until the cluster has its first leader",
            Self::OtherCluster { .. } => {
                "Point the agent at its own cluster, or move it to this one with --join-cluster"
            }
            Self::NewerIncarnation { .. } | Self::AheadOfLog { .. } => {
                "Check the alarms: the masters' state is older than the agent's"
            }
            Self::NotDeclarable { .. } => {
                "Declare only unreserved and statically reserved resources"
            }
            Self::DigestMismatch => "Check the agent's work directory",
            Self::MachineDown { .. } => "Wait until an operator brings the machine up",
            Self::Incompatible { .. } => {
                "Declare at least the resources that its reservations and volumes use"
            }
            Self::Gone { .. } => {
                "Start the agent with a new work directory; the old one keeps its data"
            }
        }
    }
}
