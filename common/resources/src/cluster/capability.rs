//! The capabilities that agents and frameworks declare. `operation/rules.rs` checks which
//! operations need them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::types::truncate;

/// An unknown capability name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("'{}' is no capability", truncate::text(.0))]
pub struct UnknownCapability(pub String);

macro_rules! capabilities {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All capabilities, ordered by protobuf number.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the protobuf name.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
        impl FromStr for $name {
            type Err = UnknownCapability;
            fn from_str(text: &str) -> Result<Self, UnknownCapability> {
                let known = Self::ALL.iter().find(|capability| capability.as_str() == text);
                known.copied().ok_or_else(|| UnknownCapability(text.to_owned()))
            }
        }
        impl TryFrom<String> for $name {
            type Error = UnknownCapability;
            fn try_from(text: String) -> Result<Self, UnknownCapability> {
                text.parse()
            }
        }
        impl From<$name> for String {
            fn from(capability: $name) -> String {
                capability.as_str().to_owned()
            }
        }
    };
}

capabilities! {
    /// `AgentInfo.Capability`. Holdfast agents have all of them.
    AgentCapability {
        /// Resources carry an allocation role.
        MultiRole = "MULTI_ROLE",
        /// Roles with a `/`.
        HierarchicalRole = "HIERARCHICAL_ROLE",
        /// Stacks of two reservations or more.
        ReservationRefinement = "RESERVATION_REFINEMENT",
        /// Resources of resource providers.
        ResourceProvider = "RESOURCE_PROVIDER",
        /// GROW_VOLUME and SHRINK_VOLUME.
        ResizeVolume = "RESIZE_VOLUME",
        /// Status updates of operations with an id.
        AgentOperationFeedback = "AGENT_OPERATION_FEEDBACK",
        /// Draining.
        AgentDraining = "AGENT_DRAINING",
        /// `TaskInfo.limits`.
        TaskResourceLimits = "TASK_RESOURCE_LIMITS",
    }
}

capabilities! {
    /// `FrameworkInfo.Capability`.
    FrameworkCapability {
        /// Offers of revocable resources.
        RevocableResources = "REVOCABLE_RESOURCES",
        /// The task state TASK_KILLING.
        TaskKillingState = "TASK_KILLING_STATE",
        /// Offers of `gpus`.
        GpuResources = "GPU_RESOURCES",
        /// Offers of shared volumes.
        SharedResources = "SHARED_RESOURCES",
        /// The task states that replace TASK_LOST.
        PartitionAware = "PARTITION_AWARE",
        /// Several roles.
        MultiRole = "MULTI_ROLE",
        /// Stacks of two reservations or more.
        ReservationRefinement = "RESERVATION_REFINEMENT",
        /// Offers of agents in other regions.
        RegionAware = "REGION_AWARE",
    }
}

/// The features of services that an agent supports, by its release and configuration. The bits are
/// a wire format. An agent that predates them has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(pub u64);

impl Features {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// The agent runs tasks with extras: secrets, files, init steps, sidecars and stop commands.
    pub const TASK_EXTRAS: Self = Self(1);
    /// The agent's tasks resolve the names of instances.
    pub const RESOLVES_NAMES: Self = Self(1 << 1);
    /// The agent runs backup and restore jobs.
    pub const BACKUPS: Self = Self(1 << 2);
    /// The agent confirms the health of its instances with heartbeats.
    pub const HEARTBEATS: Self = Self(1 << 3);
    /// The agent supports `primary`, `members`, `ready.failures`, `scratch` and lasting paths.
    pub const MEMBERS: Self = Self(1 << 4);
    /// The agent probes the targets of backups, and changes their passwords.
    pub const BACKUP_PROBES: Self = Self(1 << 5);
    /// The agent stores its resource version, and reports it when it registers.
    pub const POSITIONS: Self = Self(1 << 6);
    /// The features that every agent of this release has.
    pub const BUILT_IN: Self =
        Self::TASK_EXTRAS.with(Self::BACKUPS).with(Self::MEMBERS).with(Self::BACKUP_PROBES);

    /// Returns the union.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether all of `other` are present.
    #[must_use]
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for capability in AgentCapability::ALL {
            assert_eq!(capability.to_string().parse(), Ok(*capability));
        }
        for capability in FrameworkCapability::ALL {
            assert_eq!(capability.to_string().parse(), Ok(*capability));
        }
        let unknown = "SHARED".parse::<FrameworkCapability>().unwrap_err();
        assert_eq!(unknown.to_string(), "'SHARED' is no capability");
    }
}
