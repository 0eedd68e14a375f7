//! Holds the start of a move back until its source has checked its volumes.
//!
//! Such a move destroys the old copy on its target first, because both copies have the same id. If
//! the source or its disk has just failed, that is the only usable copy, and the move cannot end.
//!
//! If the check fails or times out, the request fails with `AGENT_UNREACHABLE` and changes nothing,
//! and a drain tries again later.

use agent_protocol::message::MasterMessage;
use resources::resource::Resource;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use crate::leader::core::sessions::{RoundTrip, RoundTripState};
use crate::leader::core::{Core, RETRY_AFTER};
use crate::leader::types::event::{Action, CallId, Origin, Proposal};
use crate::leader::types::request::{Mutation, ProposeFailure, Request, RequestError};
use crate::state::command::moves::{DrainAction, MoveCommand};
use crate::state::{CommandKind, State};

/// Maximum number of calls that wait. Each event visits all of them.
const HELD_MAX: usize = 256;

/// A call that waits for the answer of its move's source.
#[derive(Debug)]
pub(crate) struct HeldMove {
    call_id: CallId,
    request: Box<Request>,
    source: AgentId,
    round_trip: RoundTrip,
}

impl Core {
    /// Proposes an administrative call, or holds it if it starts a move that destroys a copy.
    pub(super) fn propose_admin_call(
        &mut self,
        state: &State,
        call_id: CallId,
        request: Box<Request>,
        now: Timestamp,
    ) -> Action {
        let Some((source, volumes)) = source_of_move_back(state, &request) else {
            return Action::Propose(Origin::Call(call_id), Proposal::Request(request));
        };
        if self.held_moves.len() >= HELD_MAX {
            return refuse(call_id, ProposeFailure::Overloaded { retry_after: RETRY_AFTER });
        }
        let check = MasterMessage::CheckVolumes(volumes);
        let Some((round_trip, ping)) = self.sessions.start_round_trip(&source, check, now) else {
            return refuse(call_id, ProposeFailure::SourceSilent { agent_id: source });
        };
        self.held_moves.push(HeldMove { call_id, request, source, round_trip });
        ping
    }

    /// Proposes the held calls whose source has answered, and refuses those whose wait is over.
    pub(crate) fn release_held_moves(&mut self, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        for held in std::mem::take(&mut self.held_moves) {
            let call_id = held.call_id;
            actions.push(match self.sessions.poll_round_trip(held.round_trip, now) {
                _ if self.term().is_none() => refuse(call_id, ProposeFailure::NotLeader),
                RoundTripState::Answered => {
                    Action::Propose(Origin::Call(call_id), Proposal::Request(held.request))
                }
                RoundTripState::Failed => {
                    refuse(call_id, ProposeFailure::SourceSilent { agent_id: held.source })
                }
                RoundTripState::Pending => {
                    self.held_moves.push(held);
                    continue;
                }
            });
        }
        actions
    }
}

/// Returns the source of the move that a call starts, and its volumes whose old copies that move
/// destroys, if there are any.
fn source_of_move_back(state: &State, request: &Request) -> Option<(AgentId, Vec<Resource>)> {
    let Mutation::Admin(CommandKind::Move(
        MoveCommand::Start(wanted) | MoveCommand::Drain(_, DrainAction::Move(wanted)),
    )) = &request.kind
    else {
        return None;
    };
    let (source, old) = (state.agent(&wanted.source)?, state.copies_lost_by_move(wanted));
    let current = old
        .iter()
        .filter_map(|it| source.total.find_volume(it.reservation_role()?, it.volume_id()?));
    (!old.is_empty()).then(|| (source.id.clone(), current.cloned().collect()))
}

fn refuse(call_id: CallId, failure: ProposeFailure) -> Action {
    Action::Answer(call_id, Err(RequestError::Propose(failure)))
}
