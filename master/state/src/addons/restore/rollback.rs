//! Opens a restore when an agent shows that the masters run on old copies of their disks.
//!
//! The masters cannot verify the claim. So it holds the deletions on all agents, but the other
//! holds apply only to the agents that are ahead, and to the unplaced instances that they may have.
//! No new incarnation starts, because that would end all jobs and tokens. An operator who
//! reconciles such an agent confirms the claim, and the restore then goes on as after a backup.
//!
//! A new leader holds its deletions until all present agents have registered or timed out, so the
//! evidence arrives first. A lost change that concerned no agent's resources, such as a quota,
//! leaves no evidence. Unlike after a restore from a backup, teams and tokens stay valid.

use std::fmt;

use agent_protocol::message::Registration;
use resources::types::id::{Seq, Term};

use super::RestorePhase;
use crate::agents::reconcile::{Comparison, compare};
use crate::command::{Code, Effect, Rejection, Response, SyncStatus, level};
use crate::reservations::ownership::holds::{HoldCause, Stage};
use crate::{Agent, Moment, State};

/// Maximum number of remembered terms. A forgotten one can open another restore.
const LOST_TERMS_MAX: usize = 64;

/// The way in which an agent is ahead of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// It has followed this term, which is later than the leader's.
    LaterTerm(Term),
    /// It has executed this order, which the log lacks.
    UnknownOrder(Seq),
    /// It was sent this resource version, which is later than its record's.
    LaterVersion(u64),
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LaterTerm(term) => write!(f, "has followed term {term}"),
            Self::UnknownOrder(seq) => write!(f, "has executed order {seq}"),
            Self::LaterVersion(version) => write!(f, "has seen resource version {version}"),
        }
    }
}

impl Agent {
    pub(super) fn claims_to_be_ahead(&self) -> bool {
        self.ownership.holds.agent.cause == HoldCause::OwnClaim
    }
}

impl State {
    /// Returns whether an agent has already shown that this term belongs to a lost history.
    #[must_use]
    pub fn is_lost_term(&self, term: Term) -> bool {
        self.addons.lost_terms.contains(&term)
    }

    /// Returns what a registration newly shows to be missing from the log of the leader of `term`.
    /// A deposed leader finds evidence too, so it counts only once that leader commits an entry.
    #[must_use]
    pub fn rollback_evidence(&self, term: Term, registration: &Registration) -> Option<Evidence> {
        let fence = registration.fence.as_ref().filter(|it| {
            Some(&it.cluster_id) == self.cluster_id() && it.incarnation == self.incarnation()
        })?;
        if fence.term > term && !self.is_lost_term(fence.term) {
            return Some(Evidence::LaterTerm(fence.term));
        }
        let applied_seq = registration.applied_seq;
        let Some(agent) = self.agent_by_checkpoint(&registration.checkpoint_id) else {
            // Records are also removed on purpose, so the first evidence must be an unissued id.
            let number = self.agent_number(registration.agent_id.as_ref()?)?;
            let is_lost = number >= self.agents.next_number || self.is_restore_unfinished();
            let is_known = self.agents.forgotten.contains_key(&registration.checkpoint_id);
            return (is_lost && !is_known && applied_seq > Seq(0))
                .then_some(Evidence::UnknownOrder(applied_seq));
        };
        // An agent stays ahead until it is reconciled.
        if agent.restore_stage() != Stage::Current {
            return None;
        }
        if applied_seq > agent.last_issued() && agent.status.sync_status() != SyncStatus::Diverged {
            return Some(Evidence::UnknownOrder(applied_seq));
        }
        let version = registration.seen_version.filter(|it| *it > agent.resource_version);
        version.map(Evidence::LaterVersion)
    }

    /// Registers an agent. If it is ahead of the log, the same entry first sets the holds.
    pub(crate) fn check_and_register(
        &mut self,
        now: Moment,
        registration: &Registration,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let alarm = self.hold_for_claim(now, registration).unwrap_or_default();
        let (response, mut effects) = self.register_agent(now, registration)?;
        effects.extend(alarm);
        Ok((response, effects))
    }

    fn hold_for_claim(&mut self, now: Moment, registration: &Registration) -> Option<Vec<Effect>> {
        let term = registration.ahead_of.filter(|_| self.level >= level::ROLLBACKS)?;
        // The entry may have been appended after its proposer had lost and regained the leadership.
        let term = self.leader().map_or(term, |leader| leader.term.max(term));
        let evidence = self.rollback_evidence(term, registration)?;
        if matches!(compare(self, registration), Comparison::Refuse(_)) {
            return None;
        }
        if let Evidence::LaterTerm(lost) = evidence {
            let terms = &mut self.addons.lost_terms;
            terms.retain(|it| *it > term);
            if terms.len() >= LOST_TERMS_MAX {
                terms.pop_last();
            }
            terms.insert(lost);
        }
        let before = self.snapshot();
        for old in before.agents() {
            let is_sender = old.checkpoint_id == registration.checkpoint_id;
            if is_sender && old.restore_stage() == Stage::Current {
                self.agent_mut(&old.id)?.await_return(HoldCause::OwnClaim);
            } else if !old.holds_deletions() {
                let hold = &mut self.agent_mut(&old.id)?.ownership.holds.agent;
                hold.holds_deletions = true;
                if !before.is_restore_open() {
                    hold.cause = HoldCause::OtherClaim;
                }
            }
        }
        self.addons.reuses_indexes = true;
        if self.is_restore_unfinished() {
            return None;
        }
        self.addons.restore = Some(RestorePhase::Claimed);
        let alarm = Code::RolledBack(registration.info.hostname.clone());
        Some(self.raise_alarm(now.index, alarm))
    }

    /// Opens the restore for all agents, unless it is open.
    pub(super) fn confirm_restore(&mut self) {
        if self.is_restore_open() {
            return;
        }
        self.addons.restore = Some(RestorePhase::Deciding);
        let before = self.snapshot();
        for old in before.agents() {
            if old.ownership.holds.agent.cause == HoldCause::OtherClaim
                && let Some(agent) = self.agent_mut(&old.id)
            {
                agent.ownership.holds.agent.cause = HoldCause::Restore;
            }
        }
    }
}
