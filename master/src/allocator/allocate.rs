//! Allocates the free resources of one agent to frameworks. See docs/reference/allocation.md.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::role::Role;

use super::agents::entry::{Agent, AgentIndex, Work};
use super::agents::filters::Filters;
use super::agents::ledger::Books;
use super::amounts::Amounts;
use super::fairness::drf::NodeId;
use super::frameworks::clients::Client;
use super::obstacle::Obstacle;
use super::types::{Capabilities, Part, Settings, Standing};
use crate::state::reservations::owner_guard::GuardedRoles;

/// The two passes of a cycle over its agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Guarantees,
    Fairness,
}

/// The state of a cycle in progress.
pub(super) struct Run<'a> {
    pub(super) books: &'a mut Books,
    pub(super) filters: &'a Filters,
    pub(super) settings: &'a Settings,
    /// Shared volumes allocated in this cycle. Each is allocated at most once per cycle.
    pub(super) given_shared: BTreeMap<AgentIndex, Resources>,
    /// The allocated parts, indexed by client.
    pub(super) given: Vec<Vec<Part>>,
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
struct Turn {
    grants: Vec<(NodeId, Resources, Amounts)>,
    /// Role groups and capabilities for which the remaining resources are too small. The remainder
    /// only shrinks, so they can be skipped.
    hopeless: BTreeSet<(NodeId, Capabilities)>,
    is_withheld: bool,
    /// Cached scalar totals of the free resources, valid until the first grant.
    free: Option<Amounts>,
}

impl<'a> Run<'a> {
    /// Starts a cycle.
    pub(super) fn new(books: &'a mut Books, filters: &'a Filters, settings: &'a Settings) -> Self {
        let (given, withheld) = (Vec::new(), Vec::new());
        Self { books, filters, settings, given_shared: BTreeMap::new(), given, withheld }
    }

    /// Checks that an agent can be offered at all.
    fn check_agent(&self, agent: &Agent) -> Result<(), Obstacle> {
        let is_listed = |hosts: &BTreeSet<String>| hosts.contains(&*agent.profile.hostname);
        if agent.standing == Standing::Inactive {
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
    pub(super) fn try_out(
        &mut self,
        index: AgentIndex,
        agent: &Agent,
        node: NodeId,
    ) -> Result<Resources, Obstacle> {
        self.check_agent(agent)?;
        let mut turn = Turn::default();
        let quotas = &self.books.quotas;
        let top = self.books.clients.role(node).and_then(|role| quotas.role_over(role));
        let is_due = top.is_some_and(|top| !quotas.is_satisfied(top));
        let mut get = |stage| self.offer_for(index, agent, node, stage, &mut turn);
        let guaranteed = if is_due { get(Stage::Guarantees).ok() } else { None };
        let offer = guaranteed.map_or_else(|| get(Stage::Fairness), Ok)?;
        Ok(offer.resources)
    }

    /// Runs the first stage, which serves roles with unmet guarantees.
    pub(super) fn guarantee(&mut self, index: AgentIndex, agent: &mut Agent) {
        if self.check_agent(agent).is_err() || agent.free.unreserved.is_empty() {
            return;
        }
        let roles = self.books.quotas.unsatisfied().cloned();
        let mut roles: Vec<(NodeId, Role)> =
            roles.filter_map(|role| Some((self.books.tree.role_node(&role)?, role))).collect();
        roles.sort_by(|(left, _), (right, _)| self.books.tree.compare_places(*left, *right));
        let mut turn = Turn::default();
        for (node, role) in roles {
            let mut walk = self.books.tree.walk_below(node);
            while let Some(client) = walk.next(&self.books.tree) {
                if agent.free.unreserved.is_empty() || self.books.quotas.is_satisfied(&role) {
                    break;
                }
                self.show(index, agent, client, Stage::Guarantees, &mut turn);
            }
        }
        self.end_turn(index, agent, turn);
    }

    /// Runs the second stage, which serves all roles in DRF order.
    pub(super) fn share_out(&mut self, index: AgentIndex, agent: &mut Agent) {
        let work = std::mem::take(&mut agent.work);
        if self.check_agent(agent).is_err() {
            return;
        }
        let free = agent.free.amounts(&mut self.books.kinds);
        let is_enough = self.is_enough(&free);
        let mut turn = Turn { free: Some(free), ..Turn::default() };
        if !is_enough {
            self.show_to_the_modest(index, agent, &mut turn);
        } else {
            match work {
                Work::Nothing => {}
                Work::Clients(clients) => {
                    self.show_to_few(index, agent, clients.into_iter().collect(), &mut turn);
                }
                Work::Everything => self.show_to_all(index, agent, &mut turn),
            }
        }
        self.end_turn(index, agent, turn);
    }
    fn show_to_few(
        &mut self,
        index: AgentIndex,
        agent: &mut Agent,
        mut few: Vec<NodeId>,
        turn: &mut Turn,
    ) {
        few.retain(|client| self.books.tree.is_active(*client));
        if few.len() > 1 {
            few.sort_by(|left, right| self.books.tree.compare_places(*left, *right));
        }
        for client in few {
            self.show(index, agent, client, Stage::Fairness, turn);
        }
    }
    /// Offers an agent to clients with their own minimum, which may accept less than the default.
    fn show_to_the_modest(&mut self, index: AgentIndex, agent: &mut Agent, turn: &mut Turn) {
        let few = self.books.clients.with_own_minimum().collect();
        self.show_to_few(index, agent, few, turn);
    }
    fn show_to_all(&mut self, index: AgentIndex, agent: &mut Agent, turn: &mut Turn) {
        let mut walk = self.books.tree.walk();
        while self.is_unreserved_enough(agent, turn) {
            let grants = turn.grants.len();
            while turn.grants.len() == grants {
                let Some(client) = walk.next(&self.books.tree) else { return };
                self.show(index, agent, client, Stage::Fairness, turn);
            }
        }
        // The remainder can reach the minimum only with reserved resources. Those can go only to
        // the subtrees of their roles, which are disjoint.
        let left = agent.free.amounts(&mut self.books.kinds);
        if self.is_enough(&left) && !agent.free.is_plain() {
            let tree = &self.books.tree;
            let mut owners = agent.free.topmost_owners(|role| tree.role_node(role));
            owners.sort_by(|left, right| tree.compare_places(*left, *right));
            for owner in owners {
                let mut walk = self.books.tree.walk_below(owner);
                while let Some(client) = walk.next(&self.books.tree) {
                    self.show(index, agent, client, Stage::Fairness, turn);
                }
            }
        }
        self.show_to_the_modest(index, agent, turn);
    }
    fn is_enough(&self, amounts: &Amounts) -> bool {
        let kinds = &self.books.kinds;
        let amount_of = |name: &str| kinds.find(name).map_or(0, |kind| amounts.get(kind));
        self.settings.min_allocatable.is_reached(amount_of)
    }
    /// Returns whether the remaining unreserved resources reach the minimum on their own.
    fn is_unreserved_enough(&mut self, agent: &Agent, turn: &Turn) -> bool {
        if agent.free.unreserved.is_empty() {
            return false;
        }
        match &turn.free {
            Some(free) if agent.free.is_plain() => self.is_enough(free),
            Some(_) | None => {
                let amounts = self.books.kinds.amounts(&agent.free.unreserved);
                self.is_enough(&amounts)
            }
        }
    }

    /// Allocates to one client whatever it is eligible for on this agent.
    fn show(
        &mut self,
        index: AgentIndex,
        agent: &mut Agent,
        node: NodeId,
        stage: Stage,
        turn: &mut Turn,
    ) {
        let Ok(offer) = self.offer_for(index, agent, node, stage, turn) else { return };
        let Offer { resources, amounts, is_all } = offer;
        let kinds = &mut self.books.kinds;
        match self.books.clients.role(node) {
            Some(role) if is_all => agent.free.take_all(role, kinds),
            Some(_) | None => agent.free.take(&resources, kinds),
        }
        if !self.books.quotas.is_empty() {
            self.books.consume(agent, node, &resources);
        }
        if agent.free.has_shared() {
            let shared = resources.filter(|resource| resource.shared);
            if !shared.is_empty() {
                self.given_shared.entry(index).or_default().add_all(&shared);
            }
        }
        let (held, is_new) = agent.held.get_or_insert(node, resources.clone());
        if !is_new {
            held.add_all(&resources);
        }
        turn.free = None;
        turn.grants.push((node, resources, amounts));
    }

    /// Returns the offer for a client on an agent, or the first failing check.
    fn offer_for(
        &mut self,
        index: AgentIndex,
        agent: &Agent,
        node: NodeId,
        stage: Stage,
        turn: &mut Turn,
    ) -> Result<Offer, Obstacle> {
        let client = self.books.clients.get(node).ok_or(Obstacle::Disconnected)?;
        // Frameworks with the same role and capabilities see the same resources.
        let alike = (self.books.tree.group_of(node), client.capabilities);
        let mut is_ordinary = stage == Stage::Fairness && client.min_allocatable.is_none();
        if is_ordinary && turn.hopeless.contains(&alike) {
            return Err(Obstacle::Resources);
        }
        check_pair(self.settings, agent, client)?;
        if !agent.free.has_shared() && self.filters.has(index, node) {
            let groups = agent.free.groups_for(&client.role);
            if groups.iter().all(|group| group.is_empty()) {
                return Err(Obstacle::Resources);
            }
            if self.filters.refuse(index, node, groups.into_iter()) {
                return Err(Obstacle::Refused);
            }
        }
        let nothing = Resources::new();
        let given = self.given_shared.get(&index).unwrap_or(&nothing);
        let mut candidate = agent.free.candidate(&client.role, client.capabilities, given);
        let mut is_all = agent.free.is_understood(client.capabilities);
        let mut too_little = Obstacle::Resources;
        if let Some(own) = own_part(&self.books.guarded_roles, &candidate, client) {
            (candidate, is_all, is_ordinary, too_little) = (own, false, false, Obstacle::Owner);
        }
        if !self.books.quotas.is_empty() {
            let (quotas, kinds) = (&self.books.quotas, &mut self.books.kinds);
            let trimmed = match stage {
                Stage::Guarantees => {
                    let helpful = quotas.guarantee(kinds, &candidate, &client.role);
                    helpful.ok_or(Obstacle::Quota)?
                }
                Stage::Fairness => quotas.trim(kinds, candidate, &client.role),
            };
            if trimmed.is_trimmed {
                (turn.is_withheld, is_all, too_little) = (true, false, Obstacle::Quota);
            }
            candidate = trimmed.resources;
        }
        let minimum = client.minimum(self.settings);
        let amounts = match &turn.free {
            Some(free) if is_all && agent.free.is_plain() => free.clone(),
            Some(_) | None => self.books.kinds.amounts(&candidate),
        };
        let kinds = &self.books.kinds;
        let amount_of = |name: &str| kinds.find(name).map_or(0, |kind| amounts.get(kind));
        if candidate.is_empty() || !minimum.is_reached(amount_of) {
            if is_ordinary {
                turn.hopeless.insert(alike);
            }
            return Err(too_little);
        }
        if self.filters.refuse(index, node, std::iter::once(&candidate)) {
            return Err(Obstacle::Refused);
        }
        // A shared volume stays free, so without this check it would be offered to the same client
        // forever.
        let has_it = |resource: &Resource| {
            resource.shared && agent.held.get(&node).is_some_and(|held| held.contains_one(resource))
        };
        if candidate.iter().all(has_it) {
            return Err(Obstacle::Offered);
        }
        Ok(Offer { resources: candidate, amounts, is_all })
    }

    /// Records an agent's grants. Shares change only here, so that one agent is allocated under one
    /// order.
    fn end_turn(&mut self, index: AgentIndex, agent: &mut Agent, turn: Turn) {
        for (client, resources, amounts) in turn.grants {
            self.books.grant(agent, client, &amounts);
            if self.given.len() <= client.0 {
                self.given.resize_with(client.0 + 1, Vec::new);
            }
            let part = Part { agent_id: agent.agent_id.clone(), resources };
            self.given[client.0].push(part);
        }
        if turn.is_withheld {
            self.withheld.push(index);
        }
    }
}

/// Returns the part of a candidate that the client may use, or `None` if no owner guard restricts
/// it.
fn own_part(guarded: &GuardedRoles, candidate: &Resources, client: &Client) -> Option<Resources> {
    let may_use = |resource: &Resource| guarded.may_use(resource, client.principal.as_ref());
    let is_all = guarded.is_empty() || candidate.iter().all(may_use);
    (!is_all).then(|| candidate.filter(may_use))
}

/// Checks that an agent may be offered to a client, regardless of its free resources.
fn check_pair(settings: &Settings, agent: &Agent, client: &Client) -> Result<(), Obstacle> {
    let capabilities = client.capabilities;
    let has_gpus = agent.has_gpus && settings.filter_gpu_resources;
    let is_remote = match (&settings.region, &agent.profile.region) {
        (Some(own), Some(region)) => region != own,
        (None, _) | (_, None) => false,
    };
    if has_gpus && !capabilities.gpu_resources {
        Err(Obstacle::Gpus)
    } else if is_remote && !capabilities.region_aware {
        Err(Obstacle::Region)
    } else if agent.profile.lacks_hierarchical_role && client.role.is_hierarchical() {
        Err(Obstacle::FlatRoles)
    } else if client.constraints.as_ref().is_some_and(|wanted| !wanted.admit(&agent.profile)) {
        Err(Obstacle::Constraints)
    } else {
        Ok(())
    }
}
