//! Makes a master that has joined by token a voter. The new master asks until nothing is left, and
//! the leader derives each step from the membership alone, so any interruption is safe.

use axum::response::Response;
use raft::{Member, MemberChange, Role};
use resources::types::id::MasterId;
use schema::{AddMember, FitnessCause, JoinProgress, MasterFitness, build};

use super::{body, certified, refused};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::write::admin;
use crate::config::Address;
use crate::leader::Consistency;
use crate::state::agents::tokens::{TokenKind, TokenRefusal};
use crate::state::command::CommandKind;

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Change(MemberChange),
    Wait(String),
    Done,
}

struct Joiner {
    id: MasterId,
    peer: String,
    replaces: Option<MasterId>,
}

pub(crate) async fn advance(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let AddMember { id, peer } = body(request).await?;
    if certified(request).is_none_or(|it| it.master.is_none()) {
        return Err(ApiError::Forbidden("expected the certificate of a master".to_owned()));
    }
    let (id, peer) = (MasterId(id), address(&peer)?);
    let view = app.view(request, Consistency::Linearizable).await?;
    let (members, fitness) = (app.handle.members(), app.fitness.result());
    let kind = view.state.joined_masters().find(|it| it.0 == id).map(|(_, token)| token.kind);
    let step = match kind {
        Some(TokenKind::Master { replaces, .. }) => {
            let own = fitness.masters.iter().find(|it| it.id == id.0);
            Joiner { id, peer, replaces }.next_step(&members, own)
        }
        // A restore has ended whatever its token asked for.
        _ if members.iter().any(|it| it.id == id) => Step::Done,
        _ => return Err(refused(app, request, TokenRefusal::Revoked)),
    };
    let pending = view.state.member_operations_pending().next().map(ToString::to_string);
    let waiting_for = match step {
        Step::Done => None,
        _ if pending.is_some() => pending,
        Step::Wait(reason) => Some(reason),
        // Checked first, so that a master that cannot be reached does not fill the log.
        Step::Change(change) => Some(match app.handle.check_member_change(&change).await {
            Err(error) => format!("{change}: {error}"),
            Ok(()) => {
                let (text, kind) = (change.to_string(), CommandKind::ChangeMembers(change));
                admin::propose(app, request, None, Default::default(), kind).await?;
                text
            }
        }),
    };
    let peers = members.into_iter().map(|it| it.address).collect();
    respond::json(request, &build!(JoinProgress { waiting_for, peers }))
}

/// Parses the Raft address of a new member.
pub(crate) fn address(text: &str) -> Result<String, ApiError> {
    let invalid = |reason: &dyn std::fmt::Display| {
        ApiError::bad_request(format!("Expecting 'peer' to be host:port, found '{text}': {reason}"))
    };
    let address: Address = text.parse().map_err(|error| invalid(&error))?;
    if address.is_wildcard() {
        return Err(invalid(&"the masters must be able to reach it"));
    }
    Ok(address.to_string())
}

impl Joiner {
    fn next_step(self, members: &[Member], fitness: Option<&MasterFitness>) -> Step {
        let Self { id, peer, replaces } = self;
        let old = members.iter().find(|it| Some(it.id) == replaces);
        let remove = |old: &Member| Step::Change(MemberChange::Remove { id: old.id });
        let Some(own) = members.iter().find(|it| it.id == id) else {
            return match old.filter(|it| it.address == peer) {
                Some(old) if old.is_responsive == Some(true) => {
                    Step::Wait(format!("master {} still answers at {peer}", old.id))
                }
                // Two members cannot have one address, and the old one no longer votes anyway.
                Some(old) => remove(old),
                None => Step::Change(MemberChange::Add { id, peer }),
            };
        };
        if own.role == Role::Voter {
            return old.map_or(Step::Done, remove);
        }
        let Some(fitness) = fitness else { return Step::Wait("its first report".to_owned()) };
        // If no agent can test any master, the voters are no better off.
        if fitness.faults.iter().any(|it| it.cause != FitnessCause::AgentsUntested) {
            return Step::Wait(format!("its fitness: {}", fitness.reasons()));
        }
        // One change swaps both voters. Promoting first would raise the quorum while the old one
        // may be dead. An only voter is alive, and needs a second one to hand over to.
        let has_peers = members.iter().filter(|it| it.role == Role::Voter).count() > 1;
        Step::Change(match old.filter(|it| it.role == Role::Voter && has_peers) {
            Some(old) => MemberChange::Replace { old: old.id, new: id, peer: own.address.clone() },
            None => MemberChange::Promote { id },
        })
    }
}

#[cfg(test)]
mod tests {
    use schema::FitnessFault;

    use super::*;

    /// Parses an id, followed by `l` for a learner and `x` for a silent member.
    fn member(text: &str) -> Member {
        let id = MasterId(text[..1].parse().unwrap());
        Member {
            id,
            role: if text.contains('l') { Role::Learner } else { Role::Voter },
            address: format!("h{id}:1"),
            advertise: None,
            is_responsive: Some(!text.contains('x')),
            matched: None,
            lag: None,
            round_trip: None,
        }
    }

    #[test]
    fn a_voter_leaves_only_for_a_fit_successor() {
        let (id, old, peer) = (MasterId(9), MasterId(2), "h9:1".to_owned());
        let add = || Step::Change(MemberChange::Add { id, peer: peer.clone() });
        let swap = || Step::Change(MemberChange::Replace { old, new: id, peer: peer.clone() });
        let promote = || Step::Change(MemberChange::Promote { id });
        let remove = || Step::Change(MemberChange::Remove { id: old });
        let wait = |text: &str| Step::Wait(text.to_owned());
        for (members, peer, fault, expected) in [
            ("1 2 3", "h9:1", None, add()),
            ("1 2x 3 9l", "h9:1", Some(FitnessCause::Pending), wait("its fitness: why")),
            ("1 2x 3 9l", "h9:1", Some(FitnessCause::SecretsKey), wait("its fitness: why")),
            ("1 2x 3 9l", "h9:1", Some(FitnessCause::AgentsUntested), swap()),
            ("1 2x 3 9l", "h9:1", None, swap()),
            ("1 3 9", "h9:1", None, Step::Done),
            ("1 3 9l", "h9:1", None, promote()),
            ("1 2l 3 9l", "h9:1", None, promote()),
            ("2 9l", "h9:1", None, promote()),
            ("2 9", "h9:1", None, remove()),
            ("1 2 3", "h2:1", None, wait("master 2 still answers at h2:1")),
            ("1 2x 3", "h2:1", None, remove()),
        ] {
            let faults = fault.map(|it| FitnessFault::new(it, "why")).into_iter().collect();
            let all: Vec<_> = members.split(' ').map(member).collect();
            let joiner = Joiner { id, peer: peer.to_owned(), replaces: Some(old) };
            let step = joiner.next_step(&all, Some(&MasterFitness::new(9, None, faults)));
            assert_eq!(step, expected, "{members} {peer} {fault:?}");
        }
    }
}
