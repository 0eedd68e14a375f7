//! Allocator methods that record agent changes, released offers, quota and weights. They only
//! update state; the next cycle allocates.
//!
//! - `entry.rs`: the allocator's record of one agent
//! - `free.rs`: an agent's free resources, grouped by role
//! - `ledger.rs`: an agent's contribution to the cluster totals
//! - `changes.rs`: updates both from the entries that changed
//! - `filters.rs`: decline filters

mod changes;
pub(super) mod entry;
pub(super) mod filters;
mod free;
pub(super) mod ledger;

use std::collections::BTreeSet;
use std::time::Duration;

use resources::cluster::quota::Quota;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use self::entry::{Agent, AgentIndex, Freshness};
use super::Allocator;
use super::amounts::is_countable;
use super::types::{Activity, AgentProfile, AgentResources, REFUSE_MAX};
use crate::state::reservations::owner_guard::GuardedRoles;

/// Resources of one agent that were allocated to a framework in a role: an offer without its id.
#[derive(Debug, Clone, Copy)]
pub struct Offered<'a> {
    /// The receiving framework.
    pub framework_id: &'a FrameworkId,
    /// The role that the resources are allocated to.
    pub role: &'a Role,
    /// The agent with the resources.
    pub agent_id: &'a AgentId,
    /// The resources, in unallocated form.
    pub resources: &'a Resources,
}

impl Allocator {
    /// Sets an agent's profile. Its filters are cleared if its attributes changed.
    pub fn agent_changed(&mut self, agent_id: &AgentId, profile: AgentProfile) {
        let index = self.index_of(agent_id);
        let Some(agent) = &mut self.agents[index.0] else { return };
        if agent.profile != profile {
            let attributes = agent.profile.attributes == profile.attributes;
            agent.profile = profile;
            if !attributes {
                self.filters.clear_agent(index);
            }
            self.queue_for_all(index);
        }
    }
    /// Replaces an agent's total and used resources. This is cheap: the next cycle does the
    /// recomputation.
    pub fn agent_resources(&mut self, agent_id: &AgentId, resources: AgentResources) {
        let index = self.index_of(agent_id);
        let Some(agent) = &mut self.agents[index.0] else { return };
        let earlier = std::mem::replace(&mut agent.resources, resources);
        if std::mem::take(&mut agent.is_absent) || !earlier.total.is_large() {
            self.mark_stale(index);
        } else if matches!(agent.freshness, Freshness::Current) {
            agent.freshness = Freshness::Behind(Box::new(earlier));
            self.stale.push(index);
        }
    }
    /// Activates or deactivates an agent. A new agent is inactive.
    pub fn set_agent_activity(&mut self, agent_id: &AgentId, activity: Activity) {
        let index = self.index_of(agent_id);
        let Some(agent) = &mut self.agents[index.0] else { return };
        if std::mem::replace(&mut agent.activity, activity) == activity {
            return;
        }
        match activity {
            Activity::Active => {
                self.active_agents += 1;
                self.queue_for_all(index);
            }
            Activity::Inactive => self.active_agents -= 1,
        }
    }
    /// Removes an agent and its allocations.
    pub fn agent_removed(&mut self, agent_id: &AgentId) {
        let Some(index) = self.by_agent_id.remove(agent_id) else { return };
        self.filters.clear_agent(index);
        self.withheld.remove(&index);
        if let Some(mut agent) = self.agents[index.0].take() {
            self.active_agents -= usize::from(agent.activity == Activity::Active);
            self.totals.remove_agent(&mut agent);
            self.retired_slots.push(index);
        }
    }
    /// Like [`Self::agent_removed`], for an agent that may return. Its reservations still count
    /// against quota.
    pub fn agent_absent(&mut self, agent_id: &AgentId, total: &Resources) {
        self.agent_removed(agent_id);
        let total = total.filter(Resource::is_reserved);
        if total.is_empty() {
            return;
        }
        self.agent_resources(agent_id, AgentResources { total, ..AgentResources::default() });
        let index = self.index_of(agent_id);
        if let Some(agent) = &mut self.agents[index.0] {
            agent.is_absent = true;
        }
    }
    fn index_of(&mut self, agent_id: &AgentId) -> AgentIndex {
        if let Some(index) = self.by_agent_id.get(agent_id) {
            return *index;
        }
        let agent = Some(Box::new(Agent::new(agent_id.clone())));
        let index = match self.free_slots.pop() {
            Some(index) => {
                self.agents[index.0] = agent;
                index
            }
            None => {
                self.agents.push(agent);
                AgentIndex(self.agents.len() - 1)
            }
        };
        self.by_agent_id.insert(agent_id.clone(), index);
        index
    }

    /// Releases an offer that was declined, rescinded, expired or accepted. For an ACCEPT, call
    /// [`Self::agent_resources`] with the new usage first. Resources that are not held, and removed
    /// agents, are ignored.
    pub fn release(&mut self, offered: Offered<'_>) {
        let Some(index) = self.by_agent_id.get(offered.agent_id).copied() else { return };
        let Some(client) = self.totals.tree.find_client(offered.role, offered.framework_id) else {
            return;
        };
        let Some(agent) = &mut self.agents[index.0] else { return };
        let Some(held) = agent.held.get_mut(&client) else { return };
        let is_held = held.contains(offered.resources);
        held.subtract_all(offered.resources);
        if held.is_empty() {
            agent.held.remove(&client);
        }
        let is_stale = matches!(agent.freshness, Freshness::Stale);
        let has_shared = agent.free.has_shared() && offered.resources.volumes().any(|it| it.shared);
        if is_stale || !agent.is_exact || !is_held || has_shared {
            self.mark_stale(index);
            // Releasing a shared volume frees nothing, but this client may be offered it again.
            self.queue_for_all(index);
            return;
        }
        self.totals.release(agent, client, offered.role, offered.resources);
        self.totals.prune_client(agent, client);
        self.queue_for_all(index);
    }
    /// Installs a decline filter for these resources and their subsets. A zero duration installs
    /// none; others are clamped between one allocation interval and one year.
    pub fn add_filter(&mut self, offered: Offered<'_>, refuse: Duration, now: Timestamp) {
        let (Some(index), Some(client)) = (
            self.by_agent_id.get(offered.agent_id).copied(),
            self.totals.tree.find_client(offered.role, offered.framework_id),
        ) else {
            return;
        };
        if !refuse.is_zero() && !offered.resources.is_empty() {
            let refuse = refuse.min(REFUSE_MAX).max(self.settings.allocation_interval);
            self.filters.install(index, client, offered.resources.clone(), now + refuse);
        }
    }
    /// Releases the resources and installs a filter for them.
    pub fn decline(&mut self, offered: Offered<'_>, refuse: Duration, now: Timestamp) {
        self.release(offered);
        self.add_filter(offered, refuse, now);
    }

    /// Sets the quota of a top-level role. An empty quota removes it.
    pub fn set_quota(&mut self, role: &Role, quota: &Quota) {
        let is_new = self.totals.quotas.set(role, quota, &mut self.totals.kinds);
        if is_new {
            for slot in 0..self.agents.len() {
                self.mark_stale(AgentIndex(slot));
            }
        }
    }
    /// Sets the roles in which frameworks are not offered resources owned by another principal.
    pub fn set_guarded_roles(&mut self, roles: GuardedRoles) {
        self.totals.guarded_roles = roles;
        for slot in 0..self.agents.len() {
            self.queue_for_all(AgentIndex(slot));
        }
    }
    /// Sets a role's weight in millionths; `None` means a weight of one.
    pub fn set_weight(&mut self, role: &Role, millionths: Option<u64>) {
        self.totals.tree.set_weight(role, millionths);
    }
}

/// Queries that decide which offers to rescind after a quota change. Offered resources count as
/// consumed.
impl Allocator {
    /// Returns the resource names for which a role exceeds its limits.
    pub fn above_limits(&mut self, role: &Role) -> BTreeSet<String> {
        self.rebuild(usize::MAX);
        self.names(&self.totals.quotas.excess(role))
    }
    /// Returns the resource names for which the free amount cannot cover the unmet guarantees.
    pub fn headroom_shortages(&mut self) -> BTreeSet<String> {
        self.rebuild(usize::MAX);
        self.names(&self.totals.quotas.shortage())
    }
    /// Returns whether the guarantee over this role is still met without these resources.
    pub fn can_spare(&mut self, role: &Role, resources: &Resources) -> bool {
        let amounts = self.totals.kinds.countable(resources);
        self.totals.quotas.can_spare(role, &amounts)
    }
    /// Returns whether `resources` has an unreserved, non-revocable scalar with one of these names.
    #[must_use]
    pub fn contains_any_kind(kinds: &BTreeSet<String>, resources: &Resources) -> bool {
        resources
            .iter()
            .any(|resource| is_countable(resource) && kinds.contains(resource.name.as_str()))
    }
    fn names(&self, kinds: &[usize]) -> BTreeSet<String> {
        kinds.iter().map(|kind| self.totals.kinds.name(*kind).to_owned()).collect()
    }
}
