//! Reacts to changes of quota, weights, role guards and maintenance by rescinding offers.

use resources::types::id::AgentId;
use resources::types::role::Role;

use crate::leader::core::Core;
use crate::leader::types::event::Action;
use crate::state::State;

impl Core {
    pub(crate) fn quota_updated(&mut self, state: &State, roles: &[Role]) -> Vec<Action> {
        let offers = self.offers.quota_updated(state, roles);
        self.notify_rescinded(offers)
    }

    pub(crate) fn quota_set(&mut self, state: &State, roles: &[Role]) -> Vec<Action> {
        let offers = self.offers.quota_set(state, roles);
        self.notify_rescinded(offers)
    }

    /// Rescinds the offers of agents whose maintenance schedule changed, so that new offers carry
    /// the new unavailability.
    pub(super) fn maintenance_scheduled(&mut self, agents: &[AgentId]) -> Vec<Action> {
        let mut actions = self.rescind_inverse_offers(agents);
        for agent_id in agents {
            let offers = self.offers.withdraw_for_agent(agent_id);
            actions.extend(self.notify_rescinded(offers));
        }
        actions
    }

    /// Closes the session and rescinds the offers of an agent whose machine is down.
    pub(super) fn agent_shut_down(&mut self, agent_id: &AgentId) -> Vec<Action> {
        let mut actions = self.rescind_inverse_offers(std::slice::from_ref(agent_id));
        let offers = self.offers.withdraw_for_agent(agent_id);
        actions.extend(self.notify_rescinded(offers));
        actions.extend(self.sessions.shut_down(agent_id));
        actions
    }

    pub(crate) fn guard_updated(&mut self, state: &State) -> Vec<Action> {
        let offers = self.offers.guard_updated(state);
        self.notify_rescinded(offers)
    }

    pub(crate) fn weights_updated(&mut self, state: &State, roles: &[Role]) -> Vec<Action> {
        let offers = self.offers.weights_updated(state, roles);
        self.notify_rescinded(offers)
    }
}
