//! Garbage collection of long-absent agents. Only the id, principal and last sequence number are
//! kept, so an agent that returns gets its id back and is never mistaken for a new one.
//!
//! An agent is never collected while it has a reservation, volume, order or task, or after an
//! operator has deactivated it. The leader decides when to collect.

use std::sync::Arc;

use agent_protocol::message::Registration;
use resources::types::id::{AgentId, CheckpointId, Principal, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::activation::Activation;
use super::presence::Presence;
use super::{Agent, AgentStatus};
use crate::command::{Change, Effect, Response};
use crate::{Moment, State};

/// The record that remains of a garbage-collected agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgottenAgent {
    /// The agent's id, which is never reused.
    pub agent_id: AgentId,
    /// The last order issued to the agent, which it also confirmed.
    pub confirmed_seq: Seq,
    /// The principal that the agent is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
}

impl Presence {
    /// Returns when the agent became unreachable or unregistered, in wall time.
    #[must_use]
    pub const fn absent_since(&self) -> Option<Timestamp> {
        match self {
            Self::Unreachable { since: at } | Self::Unregistered { at } => Some(*at),
            Self::Present | Self::Away(_) => None,
        }
    }
}

impl Agent {
    /// Returns since when the agent has been absent, if it can be collected without losing
    /// anything.
    #[must_use]
    pub fn forgettable_since(&self) -> Option<Timestamp> {
        let since = self.presence.absent_since()?;
        let is_collectable = self.status == AgentStatus::Registered
            && self.activation == Activation::Active
            && self.pending.is_empty()
            && self.adopted.is_none()
            && self.tasks.is_empty()
            && self.executors.is_empty()
            && self.unavailable.is_empty()
            && !self.total.iter().any(|resource| resource.needs_checkpoint());
        is_collectable.then_some(since)
    }
}

impl State {
    /// Returns the garbage-collected agents, by work directory.
    pub fn forgotten_agents(&self) -> impl Iterator<Item = (&CheckpointId, &ForgottenAgent)> {
        self.agents.forgotten.iter()
    }

    /// Stores the record of a garbage-collected agent.
    pub(crate) fn insert_forgotten(
        &mut self,
        checkpoint_id: CheckpointId,
        forgotten: ForgottenAgent,
    ) {
        self.agents.forgotten_ids.insert_mut(forgotten.agent_id.clone(), checkpoint_id.clone());
        self.agents.forgotten.insert_mut(checkpoint_id, forgotten);
    }

    /// Collects the listed agents, skipping any that has returned or gained state since the
    /// proposal.
    pub(crate) fn forget(&mut self, agents: &[(AgentId, Timestamp)]) -> (Response, Vec<Effect>) {
        let mut effects = Vec::new();
        for (agent_id, since) in agents {
            let Some(agent) = self.agents.by_id.get(agent_id).cloned() else { continue };
            if agent.forgettable_since() != Some(*since) {
                continue;
            }
            self.agents.by_id.remove(agent_id);
            self.agents.by_checkpoint.remove(&agent.checkpoint_id);
            let (agent_id, confirmed_seq) = (agent_id.clone(), agent.confirmed_seq);
            let principal = agent.principal.clone();
            let forgotten = ForgottenAgent { agent_id: agent_id.clone(), confirmed_seq, principal };
            self.insert_forgotten(agent.checkpoint_id.clone(), forgotten);
            effects.push(Effect::Change(Change::AgentForgotten(agent_id)));
        }
        (Response::Done, effects)
    }

    /// Rebuilds the full record of a garbage-collected agent. It had only its declared resources,
    /// so they are taken from the registration.
    pub(super) fn rebuild_forgotten(
        &self,
        now: Moment,
        registration: &Registration,
    ) -> Option<Agent> {
        let forgotten = self.agents.forgotten.get(&registration.checkpoint_id)?;
        let mut agent = Agent::from_registration(forgotten.agent_id.clone(), registration, now);
        agent.presence = Presence::Unregistered { at: Timestamp::default() };
        agent.principal.clone_from(&forgotten.principal);
        agent.confirmed_seq = forgotten.confirmed_seq;
        agent.next_seq = forgotten.confirmed_seq.next();
        Some(agent)
    }

    /// Moves a garbage-collected agent back into the agent table.
    pub(super) fn restore_forgotten(&mut self, now: Moment, registration: &Registration) {
        let Some(agent) = self.rebuild_forgotten(now, registration) else { return };
        self.agents.forgotten.remove_mut(&agent.checkpoint_id);
        self.agents.forgotten_ids.remove_mut(&agent.id);
        self.agents.by_checkpoint.insert(agent.checkpoint_id.clone(), agent.id.clone());
        self.agents.by_id.insert(agent.id.clone(), Arc::new(agent));
    }
}
