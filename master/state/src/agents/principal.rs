//! Binds each agent to the principal that it first authenticated as, so that another principal
//! cannot take it over with a copy of its work directory. The gRPC edge enforces the binding.

use resources::types::id::{AgentId, CheckpointId, Principal};

use crate::State;
use crate::command::rejection::Rejection;
use crate::command::{Change, Effect, Response};

impl State {
    /// Returns the agent id and bound principal of a work directory, if it is bound.
    #[must_use]
    pub fn bound_principal(&self, checkpoint_id: &CheckpointId) -> Option<(&AgentId, &Principal)> {
        if let Some(agent) = self.agent_by_checkpoint(checkpoint_id) {
            return Some((&agent.id, agent.principal.as_ref()?));
        }
        let forgotten = self.agents.forgotten.get(checkpoint_id)?;
        Some((&forgotten.agent_id, forgotten.principal.as_ref()?))
    }

    /// Binds an agent that has no principal yet. An existing binding wins, so that the leader's
    /// proposal cannot undo an operator's concurrent choice.
    pub(crate) fn bind_agent(
        &mut self,
        agent_id: &AgentId,
        principal: &Principal,
    ) -> (Response, Vec<Effect>) {
        if let Some(agent) = self.agent_mut(agent_id) {
            agent.principal.get_or_insert_with(|| principal.clone());
        }
        (Response::Done, Vec::new())
    }

    /// Replaces or removes the binding, as an operator asked. A forgotten agent can be moved too.
    pub(crate) fn set_agent_principal(
        &mut self,
        agent_id: &AgentId,
        principal: Option<&Principal>,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        if let Some(agent) = self.agent_mut(agent_id) {
            agent.principal = principal.cloned();
            let change = Change::AgentUpdated(agent_id.clone());
            return Ok((Response::Done, vec![Effect::Change(change)]));
        }
        let checkpoint_id = self.agents.forgotten_ids.get(agent_id);
        let forgotten = checkpoint_id.and_then(|id| self.agents.forgotten.get_mut(id));
        let unknown = || Rejection::UnknownAgent { agent_id: agent_id.clone() };
        forgotten.ok_or_else(unknown)?.principal = principal.cloned();
        Ok((Response::Done, Vec::new()))
    }
}
