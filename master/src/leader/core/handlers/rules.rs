//! Reacts to changes of quota, weights, owner guards and maintenance by rescinding offers, and
//! proposes the initial weights of a new cluster.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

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
    pub(crate) fn first_weights(&self, state: &State) -> Option<Action> {
        if self.weights.is_empty() || state.weights().next().is_some() {
            return None;
        }
        let rule = Rule::Weights(WeightUpdate { weights: self.weights.clone() });
        let kind = Box::new(CommandKind::SetRule(Box::new(rule)));
        let proposal = Proposal::Plain { principal: None, source: None, kind };
        Some(Action::Propose(Origin::Nobody, proposal))
    }

    pub(crate) fn quota_updated(&mut self, state: &State, roles: &[Role]) -> Vec<Action> {
        let gone = self.offers.quota_updated(state, roles);
        self.rescinded(gone)
    }

    pub(crate) fn quota_set(&mut self, state: &State, roles: &[Role]) -> Vec<Action> {
        let gone = self.offers.quota_set(state, roles);
        self.rescinded(gone)
    }

    /// Rescinds the offers of agents whose maintenance schedule changed, so that new offers carry
    /// the new unavailability.
    pub(super) fn maintenance_scheduled(&mut self, agents: &[AgentId]) -> Vec<Action> {
        let mut actions = self.void_inverse(agents);
        for agent_id in agents {
            let gone = self.offers.agent_lost(agent_id);
            actions.extend(self.rescinded(gone));
        }
        actions
    }

    /// Closes the session and rescinds the offers of an agent whose machine is down.
    pub(super) fn agent_shut_down(&mut self, agent_id: &AgentId) -> Vec<Action> {
        let mut actions = self.void_inverse(std::slice::from_ref(agent_id));
        let gone = self.offers.agent_lost(agent_id);
        actions.extend(self.rescinded(gone));
        actions.extend(self.sessions.shut_down(agent_id));
        actions
    }

    pub(crate) fn guard_updated(&mut self, state: &State) -> Vec<Action> {
        let gone = self.offers.guard_updated(state);
        self.rescinded(gone)
    }

    pub(crate) fn weights_updated(&mut self, state: &State, roles: &[Role]) -> Vec<Action> {
        let gone = self.offers.weights_updated(state, roles);
        self.rescinded(gone)
    }
}
