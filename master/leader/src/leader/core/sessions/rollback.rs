//! Notices that the masters went back in time, and admits agents that have followed a later term.
//!
//! Such an agent accepts no lower fence, so its session uses the agent's own term. That fence
//! cannot keep out a deposed leader. The log does instead: each of these registrations is committed
//! before the session starts, until the masters' term has caught up.

use agent_protocol::message::{MasterMessage, Registration};
use resources::cluster::capability::Features;
use resources::types::id::Term;

use super::Sessions;
use super::backoff::RetryAdvice;
use crate::hooks;
use crate::hooks::Evidence;
use crate::leader::types::event::{Action, Origin, Proposal, SessionId};
use crate::state::command::level;
use crate::state::{Agent, State};

/// Whether this leader has committed an entry since it first saw a later term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TermCheck {
    Unchecked,
    Proposed,
    /// A quorum has forgotten that term.
    Committed,
}

/// What one session's agent knows of the masters' progress.
#[derive(Debug, Default)]
pub(super) struct Position {
    /// The leader's term.
    term: Term,
    /// The term of the agent's fence, if it is later.
    pub(super) later_term: Option<Term>,
    is_supported: bool,
    /// The resource version that need not be sent again.
    version: Option<u64>,
}

impl Position {
    pub(super) fn new(term: Term, later_term: Option<Term>, registration: &Registration) -> Self {
        let is_supported = registration.features.has(Features::POSITIONS);
        // An agent that is ahead needs the real term, in order to recognize the next leader.
        let version = registration.seen_version.filter(|_| later_term.is_none());
        Self { term, later_term, is_supported, version }
    }

    /// Returns the message that brings the agent up to date, if it needs one.
    pub(super) fn update(&mut self, agent: &Agent) -> Option<MasterMessage> {
        let (term, version) = (self.term, agent.resource_version);
        (self.is_supported && self.version.replace(version) != Some(version))
            .then_some(MasterMessage::Position { term, version })
    }
}

fn alarm(origin: Origin, evidence: Evidence) -> Action {
    let text = format!(
        "an agent {evidence}, which the log lacks: the masters run on old copies of their disks"
    );
    Action::Propose(origin, Proposal::RaiseAlarm { agent_id: None, text })
}

impl Sessions {
    pub(super) fn admits_later_term(&self, state: &State, term: Term) -> bool {
        self.term_check == TermCheck::Committed || hooks::is_lost_term(state, term)
    }

    /// Rejects an agent that has followed a later term, and proposes one alarm. Usually this master
    /// was deposed: the alarm then never commits, and the agent must not wait for it.
    pub(super) fn reject_later_term(
        &mut self,
        id: SessionId,
        own: Term,
        later: Term,
    ) -> Vec<Action> {
        let reason = format!("this master leads term {own}, but the agent has seen a later term");
        let mut actions = self.reject(id, reason, RetryAdvice::LATER);
        if self.term_check == TermCheck::Unchecked {
            self.term_check = TermCheck::Proposed;
            actions.push(alarm(Origin::LaterTerm, Evidence::LaterTerm(later)));
        }
        actions
    }

    pub(crate) fn term_check_ended(&mut self, is_committed: bool) {
        if self.term_check == TermCheck::Proposed {
            self.term_check =
                if is_committed { TermCheck::Committed } else { TermCheck::Unchecked };
        }
    }

    /// Marks the registration of an agent that is ahead, so that it opens a restore. If the feature
    /// level is too low for that, this leader deletes nothing for the rest of its term.
    pub(super) fn note_evidence(
        &mut self,
        state: &State,
        term: Term,
        registration: &mut Registration,
    ) -> Option<Action> {
        let evidence = hooks::rollback_evidence(state, term, registration);
        if evidence.is_some() && state.level() >= level::ROLLBACKS {
            registration.ahead_of = Some(term);
            return None;
        }
        registration.seen_version = None;
        let evidence = evidence.filter(|_| !self.views.are_deletions_paused)?;
        self.views.are_deletions_paused = true;
        self.revision += 1;
        // A later term has had its alarm.
        (!matches!(evidence, Evidence::LaterTerm(_))).then(|| alarm(Origin::Internal, evidence))
    }

    pub(crate) const fn are_deletions_paused(&self) -> bool {
        self.views.are_deletions_paused
    }

    /// Sends a live agent its resource version, if that has changed. Safeguards send no order, so
    /// the agent would otherwise know nothing of them.
    pub(crate) fn send_position(&mut self, agent: &Agent) -> Option<Action> {
        let id = *self.live.get(&agent.id)?;
        let message = self.by_id.get_mut(&id)?.position.update(agent)?;
        Some(Action::Send(id, Box::new(message)))
    }
}
