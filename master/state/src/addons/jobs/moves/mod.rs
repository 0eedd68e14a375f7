//! Moves take a volume, a labelled reservation or a service's instance to another agent (see
//! docs/volumes/moving-volumes.md). The source fills the new copy, at last with its tasks stopped.
//!
//! ```text
//! Preparing ──► Copying ──► Stopping ──► Syncing ──► Finished
//!     └── if no task may run ────┘
//! ```
//!
//! - `start.rs`: checks a request, and lists what the target needs
//! - `progress.rs`: the phases
//! - `placement.rs`: the constraints on the target
//! - `instances.rs`: what a service requires of a move
//! - `reservations.rs`: the parts of a reservation, and the executors that use them

mod instances;
mod placement;
mod progress;
mod reservations;
mod start;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::types::id::{CheckpointId, OperationId, Principal};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::command::moves::{MoveCommand, MoveRequest, MoveSubject};
use crate::command::{Effect, Message, Rejection, Response};
use crate::{Moment, State};

/// Running moves in the cluster. The leader checks each of them at every tick.
pub const RUNNING_MOVES_MAX: usize = 256;
/// The age at which the copy of a waiting move is brought up to date.
const COPY_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The record of a running or recently ended move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub id: JobId,
    /// Its parameters.
    pub request: MoveRequest,
    /// The principal that started it.
    pub principal: Option<Principal>,
    /// The role of the moved resources.
    pub role: Role,
    /// The work directory of the source. Unlike its id, it never changes.
    pub source: CheckpointId,
    /// The work directory of the target.
    pub target: CheckpointId,
    /// The source's volumes.
    pub volumes: Vec<Resource>,
    /// The operations that reserve and create on the target.
    pub operation_ids: Vec<OperationId>,
    /// The current phase.
    pub phase: Phase,
    /// The number of passes that have started.
    pub pass: u32,
    /// Bytes that the target received in completed passes.
    pub copied_bytes: u64,
    /// Wall time of its start, for display.
    pub started_at: Timestamp,
    /// Wall time at which it began to stop the source's tasks, for display.
    pub stopped_at: Option<Timestamp>,
    /// Wall time of its end, for display.
    pub ended_at: Option<Timestamp>,
    /// Cluster time at which the live copy was complete, while the instance has yet to stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_at: Option<Timestamp>,
}

/// The phase of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The target has yet to confirm its reservations and volumes.
    Preparing,
    /// The target copies while the instance runs.
    Copying,
    /// The source has yet to confirm that no process uses the resources.
    Stopping,
    /// The target copies in the final pass.
    Syncing,
    /// The target has the usable copy.
    Finished,
    /// An operator cancelled the move.
    Cancelled,
    /// The move ended with this error.
    Failed(Message),
}

impl Phase {
    /// Returns the name that the API shows.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Preparing => "PREPARING",
            Self::Copying => "COPYING",
            Self::Stopping => "STOPPING",
            Self::Syncing => "SYNCING",
            Self::Finished => "FINISHED",
            Self::Cancelled => "CANCELLED",
            Self::Failed(_) => "FAILED",
        }
    }
}

impl Move {
    /// Returns whether the move has not ended.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.ended_at.is_none()
    }

    /// Returns the name of the instance that it moves, if any.
    #[must_use]
    pub fn instance(&self) -> Option<&str> {
        match &self.request.subject {
            MoveSubject::Volume(..) | MoveSubject::Reservation(..) => None,
            MoveSubject::Instance { name, .. } => Some(name),
        }
    }

    /// Returns whether the report of a completed pass changes the move. A move that waits for its
    /// instance to stop copies again from time to time, so that the final pass stays short.
    #[must_use]
    pub fn accepts_report(&self, now: Timestamp) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Syncing)
            && self.copied_at.is_none_or(|at| now.since(at) >= COPY_AGAIN_AFTER)
    }

    /// Returns whether the move keeps its instance from running.
    #[must_use]
    pub fn stops_instance(&self) -> bool {
        self.instance().is_some() && matches!(self.phase, Phase::Stopping | Phase::Syncing)
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MoveRequest { subject, source, target, .. } = &self.request;
        write!(f, "move {} of {subject} from {source} to {target} {}", self.id, self.phase.name())?;
        if let Phase::Failed(reason) = &self.phase { write!(f, ": {reason}") } else { Ok(()) }
    }
}

impl State {
    /// Returns the running moves, oldest first.
    pub fn running_moves(&self) -> impl Iterator<Item = &Move> {
        self.addons.jobs.running_moves.values().map(Arc::as_ref)
    }

    /// Returns the running moves and then the recently ended ones.
    pub fn moves(&self) -> impl Iterator<Item = &Move> {
        self.running_moves().chain(self.addons.jobs.ended_moves.values().map(Arc::as_ref))
    }

    /// Looks up a running or recently ended move.
    #[must_use]
    pub fn find_move(&self, id: JobId) -> Option<&Move> {
        self.addons
            .jobs
            .running_moves
            .get(&id)
            .or_else(|| self.addons.jobs.ended_moves.get(&id))
            .map(Arc::as_ref)
    }

    /// Returns the running move of a service's instance.
    #[must_use]
    pub fn move_of_instance(&self, name: &str) -> Option<&Move> {
        self.running_moves().find(|job| job.instance() == Some(name))
    }

    pub(crate) fn apply_move(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        command: &MoveCommand,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let effects = match command {
            MoveCommand::Start(request) => return self.start_move(now, principal, request),
            MoveCommand::Cancel(id) => self.abandon_move(now, *id, Phase::Cancelled),
            MoveCommand::Advance(id) => self.advance_job::<Move>(now, *id),
            MoveCommand::Copied { move_id, pass, boot_counter, bytes } => {
                self.complete_pass(now, *move_id, *pass, *boot_counter, *bytes)
            }
            MoveCommand::Fail { move_id, reason } => {
                self.abandon_move(now, *move_id, Phase::Failed(Message::Verbatim(reason.clone())))
            }
            MoveCommand::Drain(agent_id, action) => {
                self.apply_drain(now, principal, agent_id, action)?
            }
            MoveCommand::Release(agent_id) => self.release_leftovers(now, agent_id),
        };
        Ok((Response::Done, effects))
    }
}
