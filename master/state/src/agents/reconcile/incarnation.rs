//! Agents that are ahead of the log. A restore from a backup starts a new incarnation of the
//! cluster, with a higher number, so an agent from an earlier one is expected to be ahead. Within
//! one incarnation it can only be ahead if the masters have lost entries.

use agent_protocol::message::Registration;
use resources::types::id::{AgentId, Incarnation, Seq};

use super::DiskState;
use crate::agents::{Agent, AgentStatus};
use crate::command::{Code, Effect, Response, level};
use crate::{Moment, State};

impl State {
    /// Starts a new incarnation and clears the restored flag. The number never decreases.
    pub(crate) fn start_incarnation(
        &mut self,
        now: Moment,
        incarnation: Incarnation,
    ) -> (Response, Vec<Effect>) {
        self.incarnation = self.incarnation.max(incarnation);
        let was_restored = std::mem::take(&mut self.is_restored);
        (Response::Done, self.on_incarnation_started(now, was_restored))
    }

    /// Returns whether the agent's fence is from an earlier incarnation.
    pub fn is_from_earlier_incarnation(&self, registration: &Registration) -> bool {
        registration.fence.as_ref().is_some_and(|fence| fence.incarnation < self.incarnation)
    }

    /// Returns whether an agent may register although it has executed orders that this log lacks.
    pub(super) fn admits_ahead(&self, registration: &Registration) -> bool {
        self.level >= level::HARDENING || self.is_from_earlier_incarnation(registration)
    }

    /// Returns the number in an agent id of this cluster.
    pub(crate) fn agent_number(&self, id: &AgentId) -> Option<u64> {
        let prefix = format!("{}-S", self.cluster_id.as_ref()?);
        id.as_str().strip_prefix(&prefix)?.parse().ok()
    }

    /// Returns the id that an unknown agent had in the lost part of the log, if it is still free.
    /// Advances the id counter past it.
    pub(crate) fn former_id(&mut self, registration: &Registration) -> Option<AgentId> {
        let was_lost =
            self.is_from_earlier_incarnation(registration) || registration.applied_seq > Seq(0);
        let id = registration.agent_id.clone().filter(|_| was_lost)?;
        let number = self.agent_number(&id)?;
        if self.is_agent_id_taken(&id) {
            return None;
        }
        self.agents.next_number = self.agents.next_number.max(number.saturating_add(1));
        Some(id)
    }
}

impl Agent {
    /// Continues the sequence of an unknown agent that has already executed orders. If it has more
    /// than its declared resources, marks it diverged and returns the alarm.
    pub(crate) fn adopt_unknown_history(&mut self, registration: &Registration) -> Option<Code> {
        let applied_seq = registration.applied_seq;
        if applied_seq == Seq(0) {
            return None;
        }
        if self.matches_record(registration) {
            self.continue_sequence(applied_seq, registration);
            return None;
        }
        self.status = AgentStatus::diverged();
        Some(Code::UnknownHistory(self.id.clone(), applied_seq))
    }

    /// Returns whether the agent's digest matches its confirmed resources and no order is pending.
    pub(super) fn matches_record(&self, registration: &Registration) -> bool {
        self.pending.is_empty() && self.confirmed().has_digest(registration.resources_digest)
    }

    /// Continues the order sequence after `applied_seq`.
    pub(super) fn continue_sequence(&mut self, applied_seq: Seq, registration: &Registration) {
        self.confirmed_seq = self.confirmed_seq.max(applied_seq);
        self.next_seq = self.next_seq.max(self.confirmed_seq.next());
        self.adopted =
            Some(Box::new(DiskState { applied_seq, digest: registration.resources_digest }));
    }
}
