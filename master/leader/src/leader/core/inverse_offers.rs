//! Inverse offers, which ask frameworks to vacate machines scheduled for maintenance. They are soft
//! state; responses appear in the maintenance status and have no other effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::types::id::{AgentId, FrameworkId, OfferId, StreamId};
use resources::types::time::Timestamp;

use super::Core;
use crate::leader::types::event::Action;
use crate::leader::types::scheduler::{InverseOffer, InverseOfferResponse, SchedulerEvent};
use crate::state::{Agent, State};

/// The inverse offers of the current term.
#[derive(Debug, Default)]
pub(crate) struct InverseOffers {
    /// Cache of the agents with scheduled maintenance; `None` if it is invalid.
    agents: Option<Vec<AgentId>>,
    outstanding: BTreeMap<(AgentId, FrameworkId), Outstanding>,
    responses: BTreeMap<(AgentId, FrameworkId), InverseOfferResponse>,
    /// Time before which a framework gets no new inverse offer for an agent.
    filtered_until: BTreeMap<(AgentId, FrameworkId), Timestamp>,
}

#[derive(Debug)]
struct Outstanding {
    offer_id: OfferId,
    /// The stream that carried the offer. The offer expires with that stream.
    stream_id: StreamId,
}

impl InverseOffers {
    /// Invalidates the agent cache after agents registered or changed.
    pub(super) fn invalidate_agents(&mut self) {
        self.agents = None;
    }
    /// Returns the frameworks' responses, ordered by agent.
    pub(crate) fn responses(&self) -> Vec<InverseOfferResponse> {
        self.responses.values().cloned().collect()
    }
    /// Drops the inverse offers and responses for these agents. Returns the offers that were
    /// outstanding.
    fn remove_for_agents(&mut self, agents: &[AgentId]) -> Vec<(FrameworkId, OfferId)> {
        self.agents = None;
        let agents: BTreeSet<&AgentId> = agents.iter().collect();
        let is_affected = |key: &(AgentId, FrameworkId)| agents.contains(&key.0);
        self.responses.retain(|key, _| !is_affected(key));
        self.filtered_until.retain(|key, _| !is_affected(key));
        let removed: Vec<_> =
            self.outstanding.keys().filter(|key| is_affected(key)).cloned().collect();
        let removed =
            removed.into_iter().filter_map(|key| Some((self.outstanding.remove(&key)?, key.1)));
        removed.map(|(outstanding, framework_id)| (framework_id, outstanding.offer_id)).collect()
    }
}

impl Core {
    /// Rescinds the inverse offers for agents whose maintenance schedule or mode changed.
    pub(super) fn rescind_inverse_offers(&mut self, agents: &[AgentId]) -> Vec<Action> {
        let removed = self.inverse_offers.remove_for_agents(agents);
        let actions = removed.into_iter().filter_map(|(framework_id, offer_id)| {
            let stream = self.frameworks.stream(&framework_id)?;
            Some(stream.send(SchedulerEvent::RescindInverse(offer_id)))
        });
        actions.collect()
    }

    /// Sends inverse offers to frameworks that use draining machines, unless one is outstanding or
    /// filtered.
    pub(super) fn make_inverse_offers(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        if state.maintenance().draining().next().is_none() {
            return Vec::new();
        }
        let mut actions = self.rescind_obsolete_inverse_offers(state);
        let agents = self.inverse_offers.agents.take().unwrap_or_else(|| {
            let is_scheduled = |agent: &&Agent| state.unavailability(&agent.info).is_some();
            state.agents().filter(is_scheduled).map(|agent| agent.id.clone()).collect()
        });
        let mut by_framework: BTreeMap<FrameworkId, Vec<InverseOffer>> = BTreeMap::new();
        for agent in agents.iter().filter_map(|agent_id| state.agent(agent_id)) {
            let Some(unavailability) = state.unavailability(&agent.info) else { continue };
            for framework_id in frameworks_on(agent) {
                let key = (agent.id.clone(), framework_id.clone());
                let is_filtered =
                    self.inverse_offers.filtered_until.get(&key).is_some_and(|until| now < *until);
                if is_filtered || self.inverse_offers.outstanding.contains_key(&key) {
                    continue;
                }
                let Some(stream) = self.frameworks.stream(&framework_id) else { continue };
                let Some(offer_id) = self.offers.fresh_id(state) else { continue };
                let stream_id = stream.stream_id.clone();
                let outstanding = Outstanding { offer_id: offer_id.clone(), stream_id };
                self.inverse_offers.outstanding.insert(key, outstanding);
                by_framework.entry(framework_id.clone()).or_default().push(InverseOffer {
                    offer_id,
                    framework_id,
                    agent_id: agent.id.clone(),
                    agent: agent.info.clone(),
                    unavailability,
                });
            }
        }
        self.inverse_offers.agents = Some(agents);
        actions.extend(by_framework.into_iter().filter_map(|(framework_id, offers)| {
            let stream = self.frameworks.stream(&framework_id)?;
            Some(stream.send(SchedulerEvent::InverseOffers(offers)))
        }));
        actions
    }

    /// Rescinds inverse offers for agents that the framework no longer uses, and drops those whose
    /// stream has closed.
    fn rescind_obsolete_inverse_offers(&mut self, state: &State) -> Vec<Action> {
        let mut actions = Vec::new();
        let Self { inverse_offers, frameworks, .. } = self;
        inverse_offers.outstanding.retain(|(agent_id, framework_id), outstanding| {
            let Some(stream) = frameworks.stream(framework_id) else { return false };
            if stream.stream_id != outstanding.stream_id {
                return false;
            }
            let agent = state.agent(agent_id);
            let is_in_use = agent.is_some_and(|agent| frameworks_on(agent).contains(framework_id));
            if !is_in_use {
                let offer_id = outstanding.offer_id.clone();
                actions.push(stream.send(SchedulerEvent::RescindInverse(offer_id)));
            }
            is_in_use
        });
        actions
    }

    /// Handles ACCEPT_INVERSE_OFFERS and DECLINE_INVERSE_OFFERS and installs a filter. Ids that are
    /// unknown or belong to another framework are ignored.
    pub(super) fn respond_to_inverse_offers(
        &mut self,
        framework_id: &FrameworkId,
        ids: &[OfferId],
        is_accepted: bool,
        refuse: Duration,
        now: Timestamp,
    ) {
        let at = self.wall(now);
        let ids: BTreeSet<&OfferId> = ids.iter().collect();
        let answered =
            self.inverse_offers.outstanding.iter().filter(|((_, owner), outstanding)| {
                owner == framework_id && ids.contains(&outstanding.offer_id)
            });
        let answered: Vec<_> = answered.map(|(key, _)| key.clone()).collect();
        for key in answered {
            self.inverse_offers.outstanding.remove(&key);
            self.inverse_offers.filtered_until.insert(key.clone(), now + refuse);
            let (agent_id, framework_id) = key.clone();
            let response = InverseOfferResponse { agent_id, framework_id, is_accepted, at };
            self.inverse_offers.responses.insert(key, response);
        }
    }
}

/// Returns the frameworks that use resources on an agent.
fn frameworks_on(agent: &Agent) -> BTreeSet<FrameworkId> {
    agent.used_by.keys().map(|(framework_id, _)| framework_id.clone()).collect()
}
