//! The masters of another incarnation of the cluster, and the decision against them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Masters that run beside these since a restore or a recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RivalMasters {
    /// The public address of one of them.
    pub address: String,
    /// Their incarnation.
    pub incarnation: u64,
    /// Whether they come from the later restore or recovery.
    pub newer: bool,
    /// Whether the answering masters have recorded that the others are the cluster. They then take
    /// no writes if the others are newer, and else no further agents.
    pub conceded: bool,
    /// The first 100 agents that have told the leader that they follow them.
    pub agents: Vec<String>,
}

/// The request to make these masters the cluster. It has no options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ClaimAgents {}
