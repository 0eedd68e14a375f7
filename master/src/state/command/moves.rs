//! The commands of moves. `state/moves/` applies them.

use std::fmt;
use std::time::Duration;

use resources::cluster::transfer::{MoveId, Scheme, Secret};
use resources::resource::Label;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

/// A command that starts, advances or ends a move. Those of the leader are checked again when they
/// are applied, so a late or repeated one does nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCommand {
    /// Reserve and create on the target, and start to copy.
    Start(Box<MoveRequest>),
    /// End a move that has not switched, and discard the target's copy.
    Cancel(MoveId),
    /// Take the steps of a move that follow from the state.
    Advance(MoveId),
    /// Record that the target has completed a pass. After the final pass, this is the switch.
    Copied {
        /// The move.
        move_id: MoveId,
        /// The completed pass.
        pass: u32,
        /// The target's boot counter at the time of its report.
        boot_counter: u64,
        /// Bytes that the target received in the pass.
        bytes: u64,
    },
    /// End a move that an agent cannot complete.
    Fail {
        /// The move.
        move_id: MoveId,
        /// The error.
        reason: String,
    },
    /// Destroy and unreserve what ended moves have left on an agent.
    Release(AgentId),
}

/// The parameters of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRequest {
    /// What to move.
    pub subject: MoveSubject,
    /// The agent that has it.
    pub source: AgentId,
    /// The agent to move it to.
    pub target: AgentId,
    /// The limit on the rate of the copy.
    pub bytes_per_second: Option<u64>,
    /// How long the source's volumes stay in the trash.
    pub grace: Duration,
    /// The protocol of the source's port.
    pub scheme: Scheme,
    /// Authenticates the target to the source. Cleared when the move ends.
    pub secret: Secret,
}

/// The object of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveSubject {
    /// A volume that no task uses.
    Volume(Role, VolumeId),
    /// All reservations and volumes of a service's instance, which may be running.
    Instance {
        /// The instance's name.
        name: String,
        /// The labels of its reservations.
        labels: Vec<Label>,
    },
}

impl MoveCommand {
    /// Returns whether the command comes from an operator.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        matches!(self, Self::Start(_) | Self::Cancel(_))
    }
}

impl fmt::Display for MoveSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(role, id) => write!(f, "volume {role}/{id}"),
            Self::Instance { name, .. } => write!(f, "instance {name}"),
        }
    }
}

impl fmt::Display for MoveCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(request) => {
                write!(f, "move {} from {} to {}", request.subject, request.source, request.target)
            }
            Self::Cancel(id) => write!(f, "cancel-move {id}"),
            Self::Advance(id) => write!(f, "advance-move {id}"),
            Self::Copied { move_id, pass, .. } => write!(f, "complete-pass {pass} of {move_id}"),
            Self::Fail { move_id, reason } => write!(f, "fail-move {move_id}: {reason}"),
            Self::Release(agent_id) => write!(f, "release-moved {agent_id}"),
        }
    }
}
