//! The commands of moves and drains. `addons/jobs/` applies them.

use std::fmt;
use std::time::Duration;

use agent_protocol::transfer::{JobId, Scheme, Secret};
use resources::resource::Label;
use resources::resource::stable_id::{ReservationId, reservation_id};
use resources::resource::stack::Stack;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

use super::level;
use crate::values::Disks;

/// A command that starts, advances or ends a move. Those of the leader are checked again when they
/// are applied, so a late or repeated one does nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCommand {
    /// Reserve and create on the target, and start to copy.
    Start(Box<MoveRequest>),
    /// End a move that has not switched, and discard the target's copy.
    Cancel(JobId),
    /// Take the steps of a move that follow from the state.
    Advance(JobId),
    /// Record that the target has completed a pass. After the final pass, this is the switch.
    Copied {
        move_id: JobId,
        /// The completed pass.
        pass: u32,
        /// The target's boot counter at the time of its report.
        boot_counter: u64,
        /// Bytes that the target received in the pass.
        bytes: u64,
    },
    /// End a move that an agent cannot complete.
    Fail { move_id: JobId, reason: String },
    /// Destroy and unreserve what ended moves have left on an agent.
    Release(AgentId),
    /// Start, advance or end the drain of an agent.
    Drain(AgentId, DrainAction),
}

/// A change to the drain of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrainAction {
    /// Start the drain, or replace the parameters of the running one.
    Start(DrainRequest),
    /// End the drain and its running move.
    Cancel,
    /// From the leader: start the drain's next move.
    Move(Box<MoveRequest>),
    /// From the leader: take the step that follows from the state.
    Advance,
}

/// The parameters of a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRequest {
    /// How instances move to other agents first. `None` stops them where they are.
    pub copy: Option<CopyOptions>,
    /// Upper bound on the kill grace period of the tasks that do not move.
    pub max_grace: Option<Duration>,
    /// Whether to mark the agent gone when the drain completes.
    pub mark_gone: bool,
    /// Whether instances stop regardless of their disruption budgets.
    pub overrides_budget: bool,
    /// The target of all moves. `None` lets the leader choose one for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<AgentId>,
}

/// The parameters that all moves of a drain share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOptions {
    /// The limit on the rate of each copy.
    pub bytes_per_second: Option<u64>,
    /// How long the source's volumes stay in the trash.
    pub grace: Duration,
    /// Whether the labelled reservations outside services move too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moves_reservations: bool,
}

impl DrainRequest {
    /// Returns whether labelled reservations move.
    #[must_use]
    pub fn moves_reservations(&self) -> bool {
        self.copy.is_some_and(|copy| copy.moves_reservations)
    }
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
    /// Whether the instance stops regardless of its disruption budget.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overrides_budget: bool,
    /// The disks of the target that the copy should avoid. Cleared when the move starts.
    #[serde(default, skip_serializing_if = "Disks::is_empty")]
    pub target_disks: Disks,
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
        /// Its borrowed volumes, which move with their labelled reservations.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        borrowed: Vec<(Role, VolumeId)>,
    },
    /// All resources and volumes of a labelled reservation, with its id on the source.
    Reservation(ReservationId, Stack),
}

impl MoveCommand {
    /// Returns whether the command comes from an operator.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        matches!(
            self,
            Self::Start(_)
                | Self::Cancel(_)
                | Self::Drain(_, DrainAction::Start(_) | DrainAction::Cancel)
        )
    }

    /// Returns the feature level that introduced everything in this command.
    pub(super) fn required_level(&self) -> u32 {
        let is_forced = matches!(self, Self::Start(request) if request.overrides_budget);
        let has_reservations =
            if let Self::Start(request) | Self::Drain(_, DrainAction::Move(request)) = self {
                request.subject.stack().is_some()
            } else {
                matches!(self, Self::Drain(_, DrainAction::Start(it)) if it.moves_reservations())
            };
        if let Self::Start(request) | Self::Drain(_, DrainAction::Move(request)) = self
            && !request.target_disks.is_empty()
        {
            level::REAL_DISKS
        } else if matches!(self, Self::Drain(_, DrainAction::Start(it)) if it.target.is_some()) {
            level::AGENT_CHOICE
        } else if has_reservations {
            level::WHOLE_RESERVATIONS
        } else if is_forced || matches!(self, Self::Drain(..)) {
            level::DISRUPTION_BUDGET
        } else {
            level::MOVES
        }
    }
}

impl MoveSubject {
    /// Returns the subject for a reservation of an agent.
    #[must_use]
    pub fn reservation(agent_id: &AgentId, stack: &Stack) -> Self {
        Self::Reservation(reservation_id(agent_id, stack), stack.clone())
    }

    /// Returns the stack, if the subject is a reservation.
    #[must_use]
    pub const fn stack(&self) -> Option<&Stack> {
        if let Self::Reservation(_, stack) = self { Some(stack) } else { None }
    }

    /// Returns the name of the instance, or the id of the volume or reservation.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Volume(_, id) => id.as_str(),
            Self::Instance { name, .. } => name,
            Self::Reservation(id, _) => id.as_str(),
        }
    }
}

impl fmt::Display for MoveSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(role, id) => write!(f, "volume {role}/{id}"),
            Self::Instance { name, .. } => write!(f, "instance {name}"),
            Self::Reservation(id, _) => write!(f, "reservation {id}"),
        }
    }
}

impl fmt::Display for MoveCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flag = |is_set: bool, text| if is_set { text } else { "" };
        match self {
            Self::Start(request) | Self::Drain(_, DrainAction::Move(request)) => {
                let MoveRequest { subject, source, target, overrides_budget, .. } = &**request;
                let force = flag(*overrides_budget, " by force");
                write!(f, "move {subject} from {source} to {target}{force}")
            }
            Self::Drain(agent_id, DrainAction::Start(request)) => {
                let moves = flag(request.copy.is_some(), " with moves");
                let all = flag(request.moves_reservations(), " of reservations");
                let force = flag(request.overrides_budget, " by force");
                let gone = flag(request.mark_gone, " then gone");
                let to = request.target.as_ref().map(|it| format!(" to {it}")).unwrap_or_default();
                write!(f, "drain {agent_id}{moves}{all}{to}{force}{gone}")
            }
            Self::Drain(agent_id, DrainAction::Cancel) => write!(f, "cancel-drain {agent_id}"),
            Self::Drain(agent_id, DrainAction::Advance) => write!(f, "advance-drain {agent_id}"),
            Self::Cancel(id) => write!(f, "cancel-move {id}"),
            Self::Advance(id) => write!(f, "advance-move {id}"),
            Self::Copied { move_id, pass, .. } => write!(f, "complete-pass {pass} of {move_id}"),
            Self::Fail { move_id, reason } => write!(f, "fail-move {move_id}: {reason}"),
            Self::Release(agent_id) => write!(f, "release-moved {agent_id}"),
        }
    }
}
