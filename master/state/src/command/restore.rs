//! The decisions after a restore or recovery of the masters.

use std::fmt;

use agent_protocol::rivals::Side;
use resources::types::id::{AgentId, Incarnation, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

/// A decision that lifts holds, or says which masters are the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Make one copy of a volume the current one, and move the others to the trash.
    Keep {
        /// The agent that has the copy.
        agent_id: AgentId,
        /// The copy's role and id.
        volume: (Role, VolumeId),
    },
    /// Confirm that all agents are back, and resume the scheduled deletions.
    Finish {
        /// Whether to go on without the agents that are not back, and to treat volumes outside
        /// services as unrelated although they have the same id.
        is_forced: bool,
    },
    /// Record the leader's finding that the agents are with other masters.
    Concede(Side),
    /// Make these masters the cluster, whatever others run.
    Claim {
        /// The newest other incarnation that agents have reported.
        rival: Option<Incarnation>,
    },
}

impl fmt::Display for RestoreCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keep { agent_id, volume: (role, id) } => {
                write!(f, "keep {role}/{id} on {agent_id}")
            }
            Self::Finish { is_forced: false } => f.write_str("finish"),
            Self::Finish { is_forced: true } => f.write_str("finish by force"),
            Self::Concede(side) => write!(f, "concede to {side}"),
            Self::Claim { rival: None } => f.write_str("claim"),
            Self::Claim { rival: Some(rival) } => write!(f, "claim from incarnation {rival}"),
        }
    }
}
