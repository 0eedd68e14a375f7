//! Outstanding offers, indexed by agent and by framework. Offers are leader-local and read
//! separately from the replicated state, so one accepted in between may be missing or appear
//! alongside its result.

use std::collections::BTreeMap;

use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};

use super::usage::allocated_sum;
use crate::leader::Handle;
use crate::leader::types::scheduler::Offer;

/// A snapshot of the outstanding offers.
#[derive(Debug, Default)]
pub(crate) struct Offers {
    all: Vec<Offer>,
    by_agent: BTreeMap<AgentId, Vec<usize>>,
    by_framework: BTreeMap<FrameworkId, Vec<usize>>,
}

impl Offers {
    /// Fetches the outstanding offers. A follower has none.
    pub(crate) async fn fetch(handle: &Handle) -> Self {
        Self::from(handle.outstanding_offers().await)
    }

    /// Returns the offers made to a framework.
    pub(crate) fn for_framework(&self, framework_id: &FrameworkId) -> impl Iterator<Item = &Offer> {
        let indexes = self.by_framework.get(framework_id).into_iter().flatten();
        indexes.map(|index| &self.all[*index])
    }

    /// Returns the offers of an agent's resources.
    pub(crate) fn for_agent(&self, agent_id: &AgentId) -> impl Iterator<Item = &Offer> {
        let indexes = self.by_agent.get(agent_id).into_iter().flatten();
        indexes.map(|index| &self.all[*index])
    }

    /// Returns the total offered on an agent. A shared volume has one share per offer.
    pub(crate) fn offered_on(&self, agent_id: &AgentId) -> Resources {
        let mut sum = Resources::new();
        self.for_agent(agent_id).for_each(|offer| sum.add_all(&offer.resources));
        sum
    }

    /// Returns the total offered on an agent, allocated by role.
    pub(crate) fn allocated_on(&self, agent_id: &AgentId) -> Resources {
        allocated_sum(self.for_agent(agent_id).map(|offer| (&offer.role, &offer.resources)))
    }

    /// Iterates over all offers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Offer> {
        self.all.iter()
    }
}

impl From<Vec<Offer>> for Offers {
    fn from(all: Vec<Offer>) -> Self {
        let (mut by_agent, mut by_framework) = (BTreeMap::new(), BTreeMap::new());
        for (index, offer) in all.iter().enumerate() {
            let of_agent: &mut Vec<usize> = by_agent.entry(offer.agent_id.clone()).or_default();
            of_agent.push(index);
            let id = offer.framework_id.clone();
            let of_framework: &mut Vec<usize> = by_framework.entry(id).or_default();
            of_framework.push(index);
        }
        Self { all, by_agent, by_framework }
    }
}
