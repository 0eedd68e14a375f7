//! Agents that are ahead of the log. A restore from a backup starts a new incarnation of the
//! cluster, with a higher number, so an agent from an earlier one is expected to be ahead. Within
//! one incarnation it can only be ahead if the masters have lost entries.

use resources::cluster::message::Registration;
use resources::types::id::{AgentId, Incarnation, Seq};

use super::Held;
use crate::state::State;
use crate::state::agents::{Agent, AgentStatus};
use crate::state::command::{Effect, Response, level};

impl State {
    /// From now on the log is another one than agents knew. A number that is not higher changes
    /// nothing.
    pub(crate) fn begin_anew(&mut self, incarnation: Incarnation) -> (Response, Vec<Effect>) {
        self.incarnation = self.incarnation.max(incarnation);
        self.is_restored = false;
        (Response::Done, Vec::new())
    }

    /// Whether an agent obeyed an earlier incarnation last.
    pub(super) fn is_from_before(&self, registration: &Registration) -> bool {
        registration.fence.as_ref().is_some_and(|fence| fence.incarnation < self.incarnation)
    }

    /// Whether an agent may register although it has executed orders that this log does not have.
    pub(super) fn admits_ahead(&self, registration: &Registration) -> bool {
        self.level >= level::HARDENING || self.is_from_before(registration)
    }

    /// The id that a new agent had in the part of the log that is lost, if nobody has it now. It
    /// is not given again.
    pub(crate) fn former_id(&mut self, registration: &Registration) -> Option<AgentId> {
        let was_lost = self.is_from_before(registration) || registration.applied_seq > Seq(0);
        let id = registration.agent_id.clone().filter(|_| was_lost)?;
        let prefix = format!("{}-S", self.cluster_id.as_ref()?);
        let number: u64 = id.as_str().strip_prefix(&prefix)?.parse().ok()?;
        let is_taken = self.agents.contains_key(&id)
            || self.gone_agent(&id).is_some()
            || self.forgotten_ids.contains_key(&id);
        if is_taken {
            return None;
        }
        self.agents_made = self.agents_made.max(number.saturating_add(1));
        Some(id)
    }
}

impl Agent {
    /// A new agent that has done more than this log knows counts on from there. What it holds
    /// beyond what it declares is an operator's choice. Gives what an operator must see.
    pub(crate) fn count_from_before(&mut self, registration: &Registration) -> Option<String> {
        let applied_seq = registration.applied_seq;
        if applied_seq == Seq(0) {
            return None;
        }
        if self.is_held(registration) {
            self.count_from(applied_seq, registration);
            return None;
        }
        self.status = AgentStatus::diverged();
        Some(format!("{}: at order {applied_seq}, unknown here until now", self.id))
    }

    /// Whether it holds just what is on record, and no order is on its way.
    pub(super) fn is_held(&self, registration: &Registration) -> bool {
        self.pending.is_empty() && self.confirmed().has_digest(registration.resources_digest)
    }

    /// Its orders go on behind its last one.
    pub(super) fn count_from(&mut self, applied_seq: Seq, registration: &Registration) {
        self.confirmed_seq = self.confirmed_seq.max(applied_seq);
        self.next_seq = self.next_seq.max(self.confirmed_seq.next());
        self.adopts = Some(Box::new(Held { applied_seq, digest: registration.resources_digest }));
    }
}
