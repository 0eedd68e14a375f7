//! Allocates the free resources of one agent to frameworks. See docs/reference/allocation.md.
//!
//! An agent is skipped if it is inactive or missing from `--whitelist`, or if it fails the
//! framework's offer constraints. Scheduled maintenance does not exclude it. Connected frameworks
//! are tried in DRF order, in each role that they have not suppressed. The candidate is what is
//! free for the role, less what a role guard or a service keeps, and less the shared, revocable and
//! refined resources for which the framework lacks the capability. Quota then reduces it. If the
//! rest reaches the minimum size and no decline filter covers it, it becomes one offer. So the
//! first eligible framework usually gets all unreserved resources, and later ones get only their
//! reservations.
//!
//! A filter on plain resources does not cover a reservation or volume that is later made of them.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::role::Role;

use super::agents::entry::{Agent, AgentIndex, Work};
use super::agents::filters::Filters;
use super::agents::ledger::Totals;
use super::amounts::Amounts;
use super::fairness::drf::NodeId;
use super::frameworks::clients::Client;
use super::obstacle::Obstacle;
use super::types::{Activity, Capabilities, Part, Settings};
use crate::hooks;
use crate::state::reservations::owner_guard::GuardedRoles;

/// The two passes of a cycle over its agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Guarantees,
    Fairness,
}

/// The state of a cycle in progress.
pub(super) struct Cycle<'a> {
    pub(super) totals: &'a mut Totals,
    pub(super) filters: &'a Filters,
    pub(super) settings: &'a Settings,
    /// Shared volumes allocated in this cycle. Each is allocated at most once per cycle.
    pub(super) allocated_shared: BTreeMap<AgentIndex, Resources>,
    /// The allocated parts, indexed by client.
    pub(super) allocated: Vec<Vec<Part>>,
    pub(super) withheld: Vec<AgentIndex>,
}

/// The resources that one framework would get.
struct Offer {
    resources: Resources,
    amounts: Amounts,
    /// The offer contains everything that is free for the role.
    is_all: bool,
}

/// The state of allocating one agent in one stage.
#[derive(Default)]
struct AgentPass {
    grants: Vec<(NodeId, Resources, Amounts)>,
    /// Role groups and capabilities for which the remaining resources are too small. The remainder
    /// only shrinks, so they can be skipped.
    unsatisfiable: BTreeSet<(NodeId, Capabilities)>,
    is_withheld: bool,
    /// Cached scalar totals of the free resources, valid until the first grant.
    free: Option<Amounts>,
}

impl<'a> Cycle<'a> {
    /// Starts a cycle.
    pub(super) fn new(
        totals: &'a mut Totals,
        filters: &'a Filters,
        settings: &'a Settings,
    ) -> Self {
        let (allocated, withheld) = (Vec::new(), Vec::new());
        Self { totals, filters, settings, allocated_shared: BTreeMap::new(), allocated, withheld }
    }

    /// Checks that an agent can be offered at all.
    fn check_agent(&self, agent: &Agent) -> Result<(), Obstacle> {
        let is_listed = |hosts: &BTreeSet<String>| hosts.contains(&*agent.profile.hostname);
        if agent.activity == Activity::Inactive {
            Err(Obstacle::Inactive)
        } else if !self.settings.whitelist.as_ref().is_none_or(is_listed) {
            Err(Obstacle::Unlisted)
        } else if agent.free.is_empty() && !agent.free.has_shared() {
            Err(Obstacle::Resources)
        } else {
            Ok(())
        }
    }

    /// Returns what a framework would get from an agent if it were next, or the first failing
    /// check.
    pub(super) fn dry_run(
        &mut self,
        index: AgentIndex,
        agent: &Agent,
        node: NodeId,
    ) -> Result<Resources, Obstacle> {
        self.check_agent(agent)?;
        let mut pass = AgentPass::default();
        let quotas = &self.totals.quotas;
        let top = self.totals.clients.role(node).and_then(|role| quotas.quota_role(role));
        let has_unmet_guarantee = top.is_some_and(|top| !quotas.is_satisfied(top));
        let mut get = |stage| self.offer_for(index, agent, node, stage, &mut pass);
        let guaranteed = if has_unmet_guarantee { get(Stage::Guarantees).ok() } else { None };
        let offer = guaranteed.map_or_else(|| get(Stage::Fairness), Ok)?;
        Ok(offer.resources)
    }

    /// Runs the first stage, which serves roles with unmet guarantees.
    pub(super) fn allocate_guarantees(&mut self, index: AgentIndex, agent: &mut Agent) {
        if self.check_agent(agent).is_err() || agent.free.unreserved.is_empty() {
            return;
        }
        let roles = self.totals.quotas.unsatisfied().cloned();
        let mut roles: Vec<(NodeId, Role)> =
            roles.filter_map(|role| Some((self.totals.tree.role_node(&role)?, role))).collect();
        roles.sort_by(|(left, _), (right, _)| {
            self.totals.tree.compare_traversal_order(*left, *right)
        });
        let mut pass = AgentPass::default();
        for (node, role) in roles {
            let mut walk = self.totals.tree.walk_below(node);
            while let Some(client) = walk.next(&self.totals.tree) {
                if agent.free.unreserved.is_empty() || self.totals.quotas.is_satisfied(&role) {
                    break;
                }
                self.offer_to(index, agent, client, Stage::Guarantees, &mut pass);
            }
        }
        self.finish_pass(index, agent, pass);
    }

    /// Runs the second stage, which serves all roles in DRF order.
    pub(super) fn allocate_fair_shares(&mut self, index: AgentIndex, agent: &mut Agent) {
        let work = std::mem::take(&mut agent.work);
        if self.check_agent(agent).is_err() {
            return;
        }
        let free = agent.free.amounts(&mut self.totals.kinds);
        let is_enough = self.is_enough(&free);
        let mut pass = AgentPass { free: Some(free), ..AgentPass::default() };
        if !is_enough {
            self.offer_to_custom_minimums(index, agent, &mut pass);
        } else {
            match work {
                Work::Nothing => {}
                Work::Clients(clients) => {
                    self.offer_to_some(index, agent, clients.into_iter().collect(), &mut pass);
                }
                Work::Everything => self.offer_to_all(index, agent, &mut pass),
            }
        }
        self.finish_pass(index, agent, pass);
    }
    fn offer_to_some(
        &mut self,
        index: AgentIndex,
        agent: &mut Agent,
        mut clients: Vec<NodeId>,
        pass: &mut AgentPass,
    ) {
        clients.retain(|client| self.totals.tree.is_active(*client));
        if clients.len() > 1 {
            clients.sort_by(|left, right| self.totals.tree.compare_traversal_order(*left, *right));
        }
        for client in clients {
            self.offer_to(index, agent, client, Stage::Fairness, pass);
        }
    }
    /// Offers an agent to clients with their own minimum, which may accept less than the default.
    fn offer_to_custom_minimums(
        &mut self,
        index: AgentIndex,
        agent: &mut Agent,
        pass: &mut AgentPass,
    ) {
        let clients = self.totals.clients.with_own_minimum().collect();
        self.offer_to_some(index, agent, clients, pass);
    }
    fn offer_to_all(&mut self, index: AgentIndex, agent: &mut Agent, pass: &mut AgentPass) {
        let mut walk = self.totals.tree.walk();
        while self.is_unreserved_enough(agent, pass) {
            let grants = pass.grants.len();
            while pass.grants.len() == grants {
                let Some(client) = walk.next(&self.totals.tree) else { return };
                self.offer_to(index, agent, client, Stage::Fairness, pass);
            }
        }
        // The remainder can reach the minimum only with reserved resources. Those can go only to
        // the subtrees of their roles, which are disjoint.
        let left = agent.free.amounts(&mut self.totals.kinds);
        if self.is_enough(&left) && !agent.free.is_all_unreserved() {
            let tree = &self.totals.tree;
            let mut owners = agent.free.topmost_owners(|role| tree.role_node(role));
            owners.sort_by(|left, right| tree.compare_traversal_order(*left, *right));
            for owner in owners {
                let mut walk = self.totals.tree.walk_below(owner);
                while let Some(client) = walk.next(&self.totals.tree) {
                    self.offer_to(index, agent, client, Stage::Fairness, pass);
                }
            }
        }
        self.offer_to_custom_minimums(index, agent, pass);
    }
    fn is_enough(&self, amounts: &Amounts) -> bool {
        let kinds = &self.totals.kinds;
        let amount_of = |name: &str| kinds.find(name).map_or(0, |kind| amounts.get(kind));
        self.settings.min_allocatable.is_reached(amount_of)
    }
    /// Returns whether the remaining unreserved resources reach the minimum on their own.
    fn is_unreserved_enough(&mut self, agent: &Agent, pass: &AgentPass) -> bool {
        if agent.free.unreserved.is_empty() {
            return false;
        }
        match &pass.free {
            Some(free) if agent.free.is_all_unreserved() => self.is_enough(free),
            Some(_) | None => {
                let amounts = self.totals.kinds.amounts(&agent.free.unreserved);
                self.is_enough(&amounts)
            }
        }
    }

    /// Allocates to one client whatever it is eligible for on this agent.
    fn offer_to(
        &mut self,
        index: AgentIndex,
        agent: &mut Agent,
        node: NodeId,
        stage: Stage,
        pass: &mut AgentPass,
    ) {
        let Ok(offer) = self.offer_for(index, agent, node, stage, pass) else { return };
        let Offer { resources, amounts, is_all } = offer;
        let kinds = &mut self.totals.kinds;
        match self.totals.clients.role(node) {
            Some(role) if is_all => agent.free.take_all(role, kinds),
            Some(_) | None => agent.free.take(&resources, kinds),
        }
        if !self.totals.quotas.is_empty() {
            self.totals.consume(agent, node, &resources);
        }
        if agent.free.has_shared() {
            let shared = resources.filter(|resource| resource.shared);
            if !shared.is_empty() {
                self.allocated_shared.entry(index).or_default().add_all(&shared);
            }
        }
        let (held, is_new) = agent.held.get_or_insert(node, resources.clone());
        if !is_new {
            held.add_all(&resources);
        }
        pass.free = None;
        pass.grants.push((node, resources, amounts));
    }

    /// Returns the offer for a client on an agent, or the first failing check.
    fn offer_for(
        &mut self,
        index: AgentIndex,
        agent: &Agent,
        node: NodeId,
        stage: Stage,
        pass: &mut AgentPass,
    ) -> Result<Offer, Obstacle> {
        let client = self.totals.clients.get(node).ok_or(Obstacle::Disconnected)?;
        // Frameworks with the same role and capabilities see the same resources.
        let class = (self.totals.tree.group_of(node), client.capabilities);
        let mut is_cacheable = stage == Stage::Fairness && client.min_allocatable.is_none();
        if is_cacheable && pass.unsatisfiable.contains(&class) {
            return Err(Obstacle::Resources);
        }
        check_pair(self.settings, agent, client)?;
        if !agent.free.has_shared() && self.filters.has(index, node) {
            let groups = agent.free.groups_for(&client.role);
            if groups.iter().all(|group| group.is_empty()) {
                return Err(Obstacle::Resources);
            }
            if self.filters.is_filtered(index, node, groups.into_iter()) {
                return Err(Obstacle::Refused);
            }
        }
        let nothing = Resources::new();
        let allocated = self.allocated_shared.get(&index).unwrap_or(&nothing);
        let mut candidate = agent.free.candidate(&client.role, client.capabilities, allocated);
        let mut is_all = agent.free.is_supported_by(client.capabilities);
        let mut obstacle = Obstacle::Resources;
        let may_use = |resource: &Resource| is_free_for(resource, client);
        if !agent.free.is_all_unreserved() && !candidate.iter().all(may_use) {
            (candidate, is_all, is_cacheable) = (candidate.filter(may_use), false, false);
        }
        if let Some(usable) = usable_part(&self.totals.guarded_roles, &candidate, client) {
            (candidate, is_all, is_cacheable, obstacle) = (usable, false, false, Obstacle::Owner);
        }
        if !self.totals.quotas.is_empty() {
            let (quotas, kinds) = (&self.totals.quotas, &mut self.totals.kinds);
            let trimmed = match stage {
                Stage::Guarantees => {
                    let guaranteed = quotas.trim_for_guarantee(kinds, &candidate, &client.role);
                    guaranteed.ok_or(Obstacle::Quota)?
                }
                Stage::Fairness => quotas.trim(kinds, candidate, &client.role),
            };
            if trimmed.is_trimmed {
                (pass.is_withheld, is_all, obstacle) = (true, false, Obstacle::Quota);
            }
            candidate = trimmed.resources;
        }
        let minimum = client.minimum(self.settings);
        let amounts = match &pass.free {
            Some(free) if is_all && agent.free.is_all_unreserved() => free.clone(),
            Some(_) | None => self.totals.kinds.amounts(&candidate),
        };
        let kinds = &self.totals.kinds;
        let amount_of = |name: &str| kinds.find(name).map_or(0, |kind| amounts.get(kind));
        if candidate.is_empty() || !minimum.is_reached(amount_of) {
            if is_cacheable {
                pass.unsatisfiable.insert(class);
            }
            return Err(obstacle);
        }
        if self.filters.is_filtered(index, node, std::iter::once(&candidate)) {
            return Err(Obstacle::Refused);
        }
        // A shared volume stays free, so without this check it would be offered to the same client
        // forever.
        let is_already_held = |resource: &Resource| {
            resource.shared && agent.held.get(&node).is_some_and(|held| held.contains_one(resource))
        };
        if candidate.iter().all(is_already_held) {
            return Err(Obstacle::Offered);
        }
        Ok(Offer { resources: candidate, amounts, is_all })
    }

    /// Records an agent's grants. Shares change only here, so that one agent is allocated under one
    /// order.
    fn finish_pass(&mut self, index: AgentIndex, agent: &mut Agent, pass: AgentPass) {
        for (client, resources, amounts) in pass.grants {
            self.totals.grant(agent, client, &amounts);
            if self.allocated.len() <= client.0 {
                self.allocated.resize_with(client.0 + 1, Vec::new);
            }
            let part = Part { agent_id: agent.agent_id.clone(), resources };
            self.allocated[client.0].push(part);
        }
        if pass.is_withheld {
            self.withheld.push(index);
        }
    }
}

/// Returns whether a client may be offered a resource that an instance may have reserved. Only its
/// service gets it, apart from a volume, which `holdfast run --volume` uses in the very same role.
fn is_free_for(resource: &Resource, client: &Client) -> bool {
    match (hooks::reserving_service(resource), &client.service) {
        (None, _) => true,
        (Some(owner), Some(service)) => owner == service,
        (Some(_), None) => {
            resource.is_persistent_volume() && resource.reservation_role() == Some(&client.role)
        }
    }
}

/// Returns the part of a candidate that the client may use, or `None` if no role guard restricts
/// it.
fn usable_part(
    guarded: &GuardedRoles,
    candidate: &Resources,
    client: &Client,
) -> Option<Resources> {
    let may_use = |resource: &Resource| guarded.may_use(resource, client.principal.as_ref());
    let is_all = guarded.is_empty() || candidate.iter().all(may_use);
    (!is_all).then(|| candidate.filter(may_use))
}

/// Checks that an agent may be offered to a client, regardless of its free resources.
pub(super) fn check_pair(
    settings: &Settings,
    agent: &Agent,
    client: &Client,
) -> Result<(), Obstacle> {
    let capabilities = client.capabilities;
    let has_gpus = agent.has_gpus && settings.filter_gpu_resources;
    let is_remote = match (&settings.region, &agent.profile.region) {
        (Some(usable), Some(region)) => region != usable,
        (None, _) | (_, None) => false,
    };
    if has_gpus && !capabilities.gpu_resources {
        Err(Obstacle::Gpus)
    } else if is_remote && !capabilities.region_aware {
        Err(Obstacle::Region)
    } else if agent.profile.lacks_hierarchical_role && client.role.is_hierarchical() {
        Err(Obstacle::FlatRoles)
    } else if client.constraints.as_ref().is_some_and(|wanted| !wanted.matches(&agent.profile)) {
        Err(Obstacle::Constraints)
    } else {
        Ok(())
    }
}
