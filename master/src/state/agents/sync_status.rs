//! How an agent's disk compares with the log. Nearly all are in step, so what is known of the
//! others lies apart. How it is found out is in `reconcile.rs`. Next: `../usage.rs`.

use std::fmt;

use resources::resource::Resource;
use resources::types::id::Seq;
use serde::{Deserialize, Serialize};

use crate::state::agents::reconcile::Held;
use crate::state::command::Standing;

/// How an agent's disk compares with the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentStatus {
    /// As the log says.
    Registered,
    /// Behind what it confirmed: its disk was restored. No operations until an operator chooses.
    Regressed(Box<Regression>),
    /// At the right order with other contents. No operations until an operator chooses.
    Diverged(Box<Divergence>),
}

/// What is known of a disk that is behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regression {
    /// Where it stands.
    pub applied_seq: Seq,
    /// What it holds and the log does not know; never deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign: Vec<Resource>,
    /// What the log knows and it does not hold; never made again unasked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Resource>,
    /// What of it the two lists were made of; none until it told its total.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<Held>,
}

/// What is known of a disk with other contents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// What it holds and the log does not know; never deleted.
    pub foreign: Vec<Resource>,
    /// What the log knows and it does not hold; never made again unasked.
    pub missing: Vec<Resource>,
    /// What of it the two lists were made of; none until it told its total.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<Held>,
}

impl AgentStatus {
    /// Its kind alone.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        match self {
            Self::Registered => Standing::InStep,
            Self::Regressed(_) => Standing::Regressed,
            Self::Diverged(_) => Standing::Diverged,
        }
    }
}

impl fmt::Display for AgentStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registered => f.write_str("REGISTERED"),
            Self::Regressed(it) if it.held.is_none() => {
                debug_assert!(it.foreign.is_empty() && it.missing.is_empty(), "made of nothing");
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
