//! Agents that nobody has seen for very long and that nothing hangs on: the books keep their name
//! and the number of their last order, and no more. One that comes back after all is the agent
//! that it was, under its id, and is compared like any other: its work directory is never taken
//! for a new one. What holds a reservation, a volume, an order or a task is never forgotten, nor
//! what an operator has said something about. When that is done is the leader's matter. Next:
//! `reservations.rs`.

use std::sync::Arc;

use resources::cluster::message::Registration;
use resources::types::id::{AgentId, CheckpointId, Principal, Seq};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::activation::Activation;
use super::presence::Presence;
use super::{Agent, AgentStatus};
use crate::state::command::{Change, Effect, Response};
use crate::state::{Moment, State};

/// What is left of a forgotten agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    /// Its name, which nobody else gets.
    pub agent_id: AgentId,
    /// The last order that it confirmed; every order it was given.
    pub confirmed_seq: Seq,
    /// The principal that it is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Principal>,
}

impl Presence {
    /// Since when nobody waits for the agent, in wall time.
    #[must_use]
    pub const fn absent_since(&self) -> Option<Timestamp> {
        match self {
            Self::Unreachable { since: at } | Self::Unregistered { at } => Some(*at),
            Self::Here | Self::Away(_) => None,
        }
    }
}

impl Agent {
    /// Since when nobody waits for it, if nothing would be lost with what is known of it.
    #[must_use]
    pub fn forgettable_since(&self) -> Option<Timestamp> {
        let since = self.presence.absent_since()?;
        let nothing_hangs_on_it = self.status == AgentStatus::Registered
            && self.activation == Activation::Active
            && self.pending.is_empty()
            && self.adopts.is_none()
            && self.tasks.is_empty()
            && self.executors.is_empty()
            && self.unavailable.is_empty()
            && !self.total.iter().any(|resource| resource.needs_checkpoint());
        nothing_hangs_on_it.then_some(since)
    }
}

impl State {
    /// What is left of forgotten agents, by their work directories.
    pub fn forgotten_agents(&self) -> impl Iterator<Item = (&CheckpointId, &Forgotten)> {
        self.forgotten.iter()
    }

    /// Keeps what is left of an agent.
    pub(crate) fn keep_forgotten(&mut self, checkpoint_id: CheckpointId, forgotten: Forgotten) {
        self.forgotten_ids.insert_mut(forgotten.agent_id.clone(), checkpoint_id.clone());
        self.forgotten.insert_mut(checkpoint_id, forgotten);
    }

    /// These agents are forgotten, if each is still absent for that long and nothing hangs on it.
    pub(crate) fn forget(&mut self, agents: &[(AgentId, Timestamp)]) -> (Response, Vec<Effect>) {
        let mut effects = Vec::new();
        for (agent_id, since) in agents {
            let Some(agent) = self.agents.get(agent_id).cloned() else { continue };
            if agent.forgettable_since() != Some(*since) {
                continue;
            }
            self.agents.remove(agent_id);
            self.by_checkpoint.remove(&agent.checkpoint_id);
            let (agent_id, confirmed_seq) = (agent_id.clone(), agent.confirmed_seq);
            let principal = agent.principal.clone();
            let forgotten = Forgotten { agent_id: agent_id.clone(), confirmed_seq, principal };
            self.keep_forgotten(agent.checkpoint_id.clone(), forgotten);
            effects.push(Effect::Change(Change::AgentForgotten(agent_id)));
        }
        (Response::Done, effects)
    }

    /// The agent that this work directory was before it was forgotten. It held what it declared,
    /// which is what it says now or what it is told that it may not say.
    pub(super) fn recalled(&self, now: Moment, registration: &Registration) -> Option<Agent> {
        let forgotten = self.forgotten.get(&registration.checkpoint_id)?;
        let mut agent = Agent::admitted(forgotten.agent_id.clone(), registration, now);
        agent.presence = Presence::Unregistered { at: Timestamp::default() };
        agent.principal.clone_from(&forgotten.principal);
        agent.confirmed_seq = forgotten.confirmed_seq;
        agent.next_seq = forgotten.confirmed_seq.next();
        Some(agent)
    }

    /// A forgotten agent is on record again, as it was.
    pub(super) fn recall(&mut self, now: Moment, registration: &Registration) {
        let Some(agent) = self.recalled(now, registration) else { return };
        self.forgotten.remove_mut(&agent.checkpoint_id);
        self.forgotten_ids.remove_mut(&agent.id);
        self.by_checkpoint.insert(agent.checkpoint_id.clone(), agent.id.clone());
        self.agents.insert(agent.id.clone(), Arc::new(agent));
    }
}
