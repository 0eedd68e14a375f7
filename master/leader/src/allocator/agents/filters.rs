//! Decline filters. A framework that declined resources of an agent in a role is not offered any
//! subset of them until the filter expires.

use std::collections::{BTreeMap, BTreeSet};

use resources::set::Resources;
use resources::types::time::Timestamp;

use super::entry::AgentIndex;
use crate::allocator::fairness::drf::NodeId;
use crate::allocator::vec_map::VecMap;

/// Maximum number of filters per client and agent. Beyond it, the one that expires first is
/// dropped.
pub(super) const FILTERS_PER_PAIR_MAX: usize = 16;

#[derive(Debug)]
struct Filter {
    refused: Resources,
    expires_at: Timestamp,
    serial: u64,
}

/// All active filters.
#[derive(Debug, Default)]
pub(crate) struct Filters {
    by_agent: Vec<VecMap<NodeId, Vec<Filter>>>,
    by_client: BTreeSet<(NodeId, AgentIndex)>,
    by_expiry: BTreeMap<(Timestamp, u64), (AgentIndex, NodeId)>,
    serial: u64,
}

impl Filters {
    /// Adds a filter, unless an existing one covers the same resources for at least as long.
    pub(super) fn install(
        &mut self,
        agent: AgentIndex,
        client: NodeId,
        refused: Resources,
        expires_at: Timestamp,
    ) {
        if self.by_agent.len() <= agent.0 {
            self.by_agent.resize_with(agent.0 + 1, VecMap::default);
        }
        let (filters, _) = self.by_agent[agent.0].get_or_insert(client, Vec::new());
        if filters.iter().any(|old| old.expires_at >= expires_at && old.refused.contains(&refused))
        {
            return;
        }
        let expired = &mut self.by_expiry;
        filters.retain(|old| {
            let is_covered = old.expires_at <= expires_at && refused.contains(&old.refused);
            if is_covered {
                expired.remove(&(old.expires_at, old.serial));
            }
            !is_covered
        });
        if filters.len() >= FILTERS_PER_PAIR_MAX {
            let first =
                filters.iter().enumerate().min_by_key(|(_, old)| (old.expires_at, old.serial));
            if let Some(index) = first.map(|(index, _)| index) {
                let old = filters.swap_remove(index);
                self.by_expiry.remove(&(old.expires_at, old.serial));
            }
        }
        let serial = self.serial;
        self.serial += 1;
        filters.reserve_exact(1);
        filters.push(Filter { refused, expires_at, serial });
        self.by_expiry.insert((expires_at, serial), (agent, client));
        self.by_client.insert((client, agent));
    }

    /// Returns whether a single filter covers each of these parts.
    pub(crate) fn is_filtered<'a>(
        &self,
        agent: AgentIndex,
        client: NodeId,
        parts: impl Iterator<Item = &'a Resources> + Clone,
    ) -> bool {
        self.covering(agent, client, parts).next().is_some()
    }
    /// Returns the time until which these resources are filtered, if they are.
    pub(crate) fn filtered_until(
        &self,
        agent: AgentIndex,
        client: NodeId,
        part: &Resources,
    ) -> Option<Timestamp> {
        self.covering(agent, client, std::iter::once(part)).map(|filter| filter.expires_at).max()
    }
    /// Returns the filters that cover each of these parts.
    fn covering<'a>(
        &self,
        agent: AgentIndex,
        client: NodeId,
        parts: impl Iterator<Item = &'a Resources> + Clone,
    ) -> impl Iterator<Item = &Filter> {
        let filters = self.by_agent.get(agent.0).and_then(|filters| filters.get(&client));
        let covers =
            move |filter: &&Filter| parts.clone().all(|part| filter.refused.contains(part));
        filters.into_iter().flatten().filter(covers)
    }
    /// Returns the resources of any one filter on an agent.
    pub(crate) fn any_refused(&self, agent: AgentIndex) -> Option<&Resources> {
        let (_, filters) = self.by_agent.get(agent.0)?.iter().next()?;
        Some(&filters.last()?.refused)
    }
    /// Returns whether the client has a filter on the agent.
    pub(crate) fn has(&self, agent: AgentIndex, client: NodeId) -> bool {
        self.by_agent.get(agent.0).is_some_and(|filters| filters.get(&client).is_some())
    }

    /// Removes the filters that expired by `now` and returns their agents and clients.
    pub(crate) fn expire(&mut self, now: Timestamp) -> Vec<(AgentIndex, NodeId)> {
        let mut expired = Vec::new();
        while let Some(entry) = self.by_expiry.first_entry() {
            let (expires_at, serial) = *entry.key();
            if expires_at > now {
                break;
            }
            let (agent, client) = entry.remove();
            if let Some(filters) = self.by_agent[agent.0].get_mut(&client) {
                filters.retain(|filter| filter.serial != serial);
                if filters.is_empty() {
                    self.by_agent[agent.0].remove(&client);
                    self.by_client.remove(&(client, agent));
                }
            }
            expired.push((agent, client));
        }
        expired
    }
    /// Removes all filters of a client.
    pub(crate) fn clear_client(&mut self, client: NodeId) {
        let span = (client, AgentIndex(0))..=(client, AgentIndex(usize::MAX));
        let pairs: Vec<_> = self.by_client.range(span).copied().collect();
        for (client, agent) in pairs {
            self.clear_pair(agent, client);
        }
    }
    /// Removes all filters on an agent.
    pub(super) fn clear_agent(&mut self, agent: AgentIndex) {
        let Some(filters) = self.by_agent.get(agent.0) else { return };
        let clients: Vec<NodeId> = filters.iter().map(|(client, _)| *client).collect();
        for client in clients {
            self.clear_pair(agent, client);
        }
    }
    fn clear_pair(&mut self, agent: AgentIndex, client: NodeId) {
        self.by_client.remove(&(client, agent));
        for filter in self.by_agent[agent.0].remove(&client).unwrap_or_default() {
            self.by_expiry.remove(&(filter.expires_at, filter.serial));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use resources::resource::Resource;
    use resources::resource::value::{Scalar, Value};

    use super::*;

    const AGENT: AgentIndex = AgentIndex(3);
    const CLIENT: NodeId = NodeId(7);

    fn cpus(number: i64) -> Resources {
        let value = Value::Scalar(Scalar::from_milli(number * 1000));
        [Resource::plain("cpus", value)].into_iter().collect()
    }
    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }
    fn refuses(filters: &Filters, number: i64) -> bool {
        filters.is_filtered(AGENT, CLIENT, [cpus(number)].iter())
    }

    #[test]
    fn filter_covers_only_subsets() {
        let mut filters = Filters::default();
        filters.install(AGENT, CLIENT, cpus(2), at(5));
        assert!(refuses(&filters, 1) && refuses(&filters, 2) && !refuses(&filters, 3));
        assert!(filters.expire(at(4)).is_empty());
        assert_eq!(filters.expire(at(5)), [(AGENT, CLIENT)]);
        assert!(!filters.has(AGENT, CLIENT));
    }

    #[test]
    fn redundant_filters_are_dropped() {
        let mut filters = Filters::default();
        filters.install(AGENT, CLIENT, cpus(2), at(5));
        filters.install(AGENT, CLIENT, cpus(1), at(4));
        assert_eq!(filters.by_expiry.len(), 1);
        filters.install(AGENT, CLIENT, cpus(3), at(6));
        assert_eq!(filters.by_expiry.len(), 1);
        filters.install(AGENT, CLIENT, cpus(1), at(9));
        assert_eq!(filters.by_expiry.len(), 2);
        assert_eq!(filters.expire(at(6)).len(), 1);
        assert!(refuses(&filters, 1) && !refuses(&filters, 2));
    }

    #[test]
    fn filters_per_pair_are_bounded() {
        let mut filters = Filters::default();
        for step in 0..40 {
            filters.install(AGENT, CLIENT, cpus(40 - step), at(step.unsigned_abs() + 1));
        }
        assert_eq!(filters.by_expiry.len(), FILTERS_PER_PAIR_MAX);
        assert!(!refuses(&filters, 40) && refuses(&filters, 1));
        filters.clear_client(CLIENT);
        assert!(filters.by_expiry.is_empty() && filters.by_client.is_empty());
    }
}
