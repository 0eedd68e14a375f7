//! Reacts to changes of quota, weights, role guards and maintenance by rescinding offers, and
//! proposes the initial weights of a new cluster.

use resources::types::id::AgentId;
use resources::types::role::Role;

use crate::leader::core::Core;
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::state::State;
use crate::state::cluster::rules::Rule;
use crate::state::cluster::weights::WeightUpdate;
use crate::state::command::CommandKind;

impl Core {
    /// Proposes the weights from `--weights`. As in Mesos, the flag applies only while no weight is
    /// stored.
    pub(crate) fn initial_weights(&self, state: &State) -> Option<Action> {
        if self.weights.is_empty() || state.weights().next().is_some() {
            return None;
        }
        let rule = Rule::Weights(WeightUpdate { weights: self.weights.clone() });
        let kind = Box::new(CommandKind::SetRule(Box::new(rule)));
        let proposal = Proposal::Command { principal: None, source: None, kind };
        Some(Action::Propose(Origin::Internal, proposal))
    }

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
