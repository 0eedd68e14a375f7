//! Whether an agent's disk matches the log, as determined by `reconcile/`. Nearly all agents are in
//! sync, so the details of the other states are boxed.

use std::fmt;

use resources::resource::Resource;
use resources::types::id::Seq;
use serde::{Deserialize, Serialize};

use crate::agents::reconcile::DiskState;
use crate::command::SyncStatus;

/// An agent's sync status with the details of any difference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentStatus {
    /// The disk matches the log.
    Registered,
    /// The disk is behind the confirmed orders, as after a restore from a backup. Operations are
    /// rejected until an operator reconciles the agent.
    Regressed(Box<Regression>),
    /// The disk has different resources than the log. Operations are rejected until an operator
    /// reconciles the agent.
    Diverged(Box<Divergence>),
}

/// Details of a disk that is behind the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regression {
    /// The last order on the agent's disk.
    pub applied_seq: Seq,
    /// Resources on the agent that the log lacks. They are never deleted automatically.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign: Vec<Resource>,
    /// Resources in the log that the agent lacks. They are never recreated automatically.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Resource>,
    /// The disk state that both lists were computed from. `None` until the agent sends its total.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<DiskState>,
}

/// Details of a disk whose resources differ from the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// Resources on the agent that the log lacks. They are never deleted automatically.
    pub foreign: Vec<Resource>,
    /// Resources in the log that the agent lacks. They are never recreated automatically.
    pub missing: Vec<Resource>,
    /// The disk state that both lists were computed from. `None` until the agent sends its total.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<DiskState>,
}

impl AgentStatus {
    /// Returns the status without its details.
    #[must_use]
    pub const fn sync_status(&self) -> SyncStatus {
        match self {
            Self::Registered => SyncStatus::InSync,
            Self::Regressed(_) => SyncStatus::Regressed,
            Self::Diverged(_) => SyncStatus::Diverged,
        }
    }

    /// Returns the reported resources that the log lacks.
    #[must_use]
    pub fn foreign(&self) -> &[Resource] {
        match self {
            Self::Registered => &[],
            Self::Regressed(it) => &it.foreign,
            Self::Diverged(it) => &it.foreign,
        }
    }
}

impl fmt::Display for AgentStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registered => f.write_str("REGISTERED"),
            Self::Regressed(it) if it.held.is_none() => {
                debug_assert!(
                    it.foreign.is_empty() && it.missing.is_empty(),
                    "lists need a disk state"
                );
                write!(f, "REGRESSED at {}", it.applied_seq)
            }
            Self::Regressed(it) => {
                let (foreign, missing) = (it.foreign.len(), it.missing.len());
                write!(f, "REGRESSED at {}, {foreign} foreign, {missing} missing", it.applied_seq)
            }
            Self::Diverged(it) => {
                write!(f, "DIVERGED, {} foreign, {} missing", it.foreign.len(), it.missing.len())
            }
        }
    }
}
