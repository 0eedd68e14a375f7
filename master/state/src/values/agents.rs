//! The presence and activation of agents, and the inputs of their reconciliation.

use std::fmt;
use std::time::Duration;

use resources::resource::Resource;
use resources::types::id::Seq;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

/// An agent's reachability as recorded in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Presence {
    /// The agent is connected, or has not yet been silent for a ping timeout.
    #[default]
    #[serde(rename = "Here")]
    Present,
    /// The agent is silent and becomes unreachable at the deadline.
    Away(Away),
    /// The agent does not count as capacity until it returns. Its reservations count against quota.
    Unreachable {
        /// Wall time at which the agent became unreachable, for display.
        since: Timestamp,
    },
    /// The agent stopped its tasks and shut down. Its reservations and volumes are kept.
    Unregistered {
        /// Wall time at which the agent unregistered, for display.
        at: Timestamp,
    },
}

impl Presence {
    /// Returns whether no absence is recorded.
    #[must_use]
    pub const fn is_present(&self) -> bool {
        match self {
            Self::Present => true,
            Self::Away(_) | Self::Unreachable { .. } | Self::Unregistered { .. } => false,
        }
    }
    /// Returns whether the agent counts towards cluster capacity and may accept operations.
    #[must_use]
    pub const fn is_counted(&self) -> bool {
        match self {
            Self::Present | Self::Away(_) => true,
            Self::Unreachable { .. } | Self::Unregistered { .. } => false,
        }
    }
    /// Returns the current absence, if the agent is away.
    #[must_use]
    pub const fn away(&self) -> Option<Away> {
        match self {
            Self::Away(away) => Some(*away),
            Self::Present | Self::Unreachable { .. } | Self::Unregistered { .. } => None,
        }
    }
    /// Returns when the agent became unreachable, in wall time.
    #[must_use]
    pub const fn unreachable_since(&self) -> Option<Timestamp> {
        match self {
            Self::Unreachable { since } => Some(*since),
            Self::Present | Self::Away(_) | Self::Unregistered { .. } => None,
        }
    }
}

impl fmt::Display for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Present => f.write_str("HERE"),
            Self::Away(Away { epoch, since: _, deadline }) => {
                write!(f, "AWAY@{epoch} until {deadline}")
            }
            Self::Unreachable { since } => write!(f, "UNREACHABLE since {since}"),
            Self::Unregistered { at } => write!(f, "UNREGISTERED at {at}"),
        }
    }
}

/// One period of absence. A timeout that was proposed for a different period is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Away {
    /// Distinguishes this absence from the agent's earlier ones.
    pub epoch: u64,
    /// Cluster time at which the absence was logged.
    pub since: Timestamp,
    /// Cluster time at which the agent becomes unreachable.
    pub deadline: Timestamp,
}

/// Whether an agent's resources are offered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activation {
    /// The agent is offered.
    #[default]
    Active,
    /// The agent is not offered, but its tasks keep running.
    Deactivated,
    /// The agent is not offered, and its tasks are being killed.
    Draining(Drain),
    /// The drain is complete and no task is left.
    Drained(Drain),
}

impl Activation {
    /// Returns whether the agent is offered.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        match self {
            Self::Active => true,
            Self::Deactivated | Self::Draining(_) | Self::Drained(_) => false,
        }
    }
    /// Returns the parameters of the running or completed drain.
    #[must_use]
    pub const fn drain(&self) -> Option<Drain> {
        match self {
            Self::Draining(drain) | Self::Drained(drain) => Some(*drain),
            Self::Active | Self::Deactivated => None,
        }
    }
}

impl fmt::Display for Activation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, drain) = match self {
            Self::Active => return f.write_str("ACTIVE"),
            Self::Deactivated => return f.write_str("DEACTIVATED"),
            Self::Draining(drain) => ("DRAINING", drain),
            Self::Drained(drain) => ("DRAINED", drain),
        };
        f.write_str(name)?;
        drain.max_grace.map_or(Ok(()), |grace| write!(f, " within {grace:?}"))?;
        if drain.mark_gone { f.write_str(" then gone") } else { Ok(()) }
    }
}

/// Parameters of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Upper bound on each task's kill grace period. `None` leaves it to the task's kill policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_grace: Option<Duration>,
    /// Whether to mark the agent gone when the drain completes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mark_gone: bool,
    /// Wall time at which the drain started, for display.
    pub since: Timestamp,
}

/// Identifies the state of an agent's disk at one point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskState {
    /// The last order that the agent had executed.
    pub applied_seq: Seq,
    /// `Resources::digest` of the agent's total.
    pub digest: u128,
}

impl fmt::Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x} at order {}", self.digest, self.applied_seq)
    }
}

/// An operator's resolution of one differing object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Choice {
    /// Add a foreign object to the log.
    Adopt(Resource),
    /// Remove a missing object from the log.
    Forget(Resource),
    /// Create a missing object again. A volume keeps the files that are still in its directory.
    Recreate(Resource),
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Adopt(resource) => write!(f, "adopt {resource}"),
            Self::Forget(resource) => write!(f, "forget {resource}"),
            Self::Recreate(resource) => write!(f, "recreate {resource}"),
        }
    }
}
