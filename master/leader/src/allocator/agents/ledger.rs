//! Tracks each agent's contribution to the cluster totals for shares and quota. On a change, the
//! old ledger is subtracted and the new one added, so that the totals cannot drift.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::FrameworkId;
use resources::types::role::Role;

use super::entry::Agent;
use crate::allocator::amounts::{Amounts, Kinds};
use crate::allocator::fairness::drf::{NodeId, Tree};
use crate::allocator::fairness::quota::Quotas;
use crate::allocator::frameworks::clients::Clients;
use crate::allocator::vec_map::VecMap;
use crate::state::reservations::owner_guard::GuardedRoles;

/// One agent's contribution to the totals.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    total: Amounts,
    /// Used and held, per framework and role.
    clients: VecMap<NodeId, Amounts>,
    /// Corrections that make a shared volume count once at a node with several holders below it.
    duplicates: Vec<(NodeId, Amounts)>,
    /// Consumption per role with quota.
    consumed: BTreeMap<Role, Amounts>,
    /// Free unreserved scalars, which are available to meet guarantees.
    headroom: Amounts,
}

impl Ledger {
    /// Returns the ledger after some unshared entries have changed. `before` and `after` cover only
    /// those entries, but `after` lists all remaining clients.
    pub(super) fn patched(&self, before: &Self, after: &Self) -> Self {
        let patch = |[whole, before, after]: [Option<&Amounts>; 3]| {
            let mut sum = whole.cloned().unwrap_or_default();
            before.into_iter().for_each(|it| sum.subtract(it));
            after.into_iter().for_each(|it| sum.add(it));
            sum
        };
        let (all, mut clients) = ([self, before, after], VecMap::default());
        for (client, _) in after.clients.iter() {
            clients.get_or_insert(*client, patch(all.map(|it| it.clients.get(client))));
        }
        let roles = self.consumed.keys().chain(after.consumed.keys());
        let consumed = roles.map(|role| (role.clone(), patch(all.map(|it| it.consumed.get(role)))));
        Self {
            total: patch(all.map(|it| Some(&it.total))),
            clients,
            duplicates: self.duplicates.clone(),
            consumed: consumed.filter(|(_, it)| !it.is_zero()).collect(),
            headroom: patch(all.map(|it| Some(&it.headroom))),
        }
    }
}

/// The cluster-wide totals.
#[derive(Debug)]
pub(crate) struct Totals {
    pub(crate) kinds: Kinds,
    pub(crate) tree: Tree,
    pub(crate) quotas: Quotas,
    pub(crate) clients: Clients,
    pub(crate) guarded_roles: GuardedRoles,
}

impl Totals {
    /// Replaces an agent's ledger and updates the totals.
    pub(crate) fn set_ledger(&mut self, agent: &mut Agent, ledger: Ledger) {
        // A new total changes the share of every framework, and each service has one.
        if ledger.total != agent.ledger.total {
            self.tree.change_total(|total| {
                total.add(&ledger.total);
                total.subtract(&agent.ledger.total);
            });
        }
        if ledger != agent.ledger {
            // Add before subtracting, so that a remaining client's reference count never reaches
            // zero.
            self.add_ledger(&ledger);
            let before = std::mem::replace(&mut agent.ledger, ledger);
            self.subtract_ledger(&before);
        }
    }
    /// Subtracts the ledger of a removed agent.
    pub(crate) fn remove_agent(&mut self, agent: &mut Agent) {
        let before = std::mem::take(&mut agent.ledger);
        self.tree.change_total(|total| total.subtract(&before.total));
        self.subtract_ledger(&before);
    }

    /// Computes an agent's ledger in full.
    pub(crate) fn ledger_of(&mut self, agent: &Agent) -> Ledger {
        let mut by_client: BTreeMap<NodeId, Resources> = BTreeMap::new();
        for ((framework_id, role), part) in &agent.resources.used {
            let client = self.client(role, framework_id);
            by_client.entry(client).or_default().add_all(part);
        }
        for (&client, part) in agent.held.iter() {
            by_client.entry(client).or_default().add_all(part);
        }
        let mut ledger = Ledger::default();
        if !agent.is_absent {
            ledger.total = self.kinds.amounts(&agent.resources.total);
        }
        let mut seen: BTreeSet<(NodeId, &Resource)> = BTreeSet::new();
        for (client, part) in &by_client {
            ledger.clients.get_or_insert(*client, self.kinds.amounts(part));
            for volume in part.iter().filter(|resource| resource.shared) {
                for node in self.tree.ancestors(*client) {
                    if !seen.insert((node, volume)) {
                        let amounts = self.kinds.amounts(&std::iter::once(volume).collect());
                        ledger.duplicates.push((node, amounts));
                    }
                }
            }
        }
        if !self.quotas.is_empty() {
            self.count_quota(agent, &by_client, &mut ledger);
        }
        ledger
    }
    fn count_quota(
        &mut self,
        agent: &Agent,
        by_client: &BTreeMap<NodeId, Resources>,
        ledger: &mut Ledger,
    ) {
        for resource in agent.resources.total.iter() {
            let Some(role) = resource.reservation_role() else { continue };
            if let (Some(top), Some(scalar)) =
                (self.quotas.quota_role(role), resource.value.as_scalar())
            {
                let kind = self.kinds.intern(&resource.name);
                let consumed = ledger.consumed.entry(top.clone()).or_default();
                consumed.add_one(kind, i128::from(scalar.milli()));
            }
        }
        for (client, part) in by_client {
            let Some(top) =
                self.clients.role(*client).and_then(|role| self.quotas.quota_role(role))
            else {
                continue;
            };
            let amounts = self.kinds.countable(part);
            ledger.consumed.entry(top.clone()).or_default().add(&amounts);
        }
        ledger.consumed.retain(|_, it| !it.is_zero());
        ledger.headroom = self.kinds.countable(&agent.free.unreserved);
    }

    /// Returns the node of a framework in a role, creating it if needed.
    pub(crate) fn client(&mut self, role: &Role, framework_id: &FrameworkId) -> NodeId {
        let client = self.tree.client(role, framework_id);
        self.clients.ensure(client, role, framework_id);
        client
    }
    fn add_ledger(&mut self, ledger: &Ledger) {
        for (&client, amounts) in ledger.clients.iter() {
            self.clients.add_reference(client);
            self.tree.charge(client, amounts, &self.kinds);
        }
        for (node, amounts) in &ledger.duplicates {
            self.tree.adjust_node(*node, &self.kinds, |allocated| allocated.subtract(amounts));
        }
        for (role, amounts) in &ledger.consumed {
            self.quotas.consume(role, amounts);
        }
        self.quotas.open(&ledger.headroom);
    }
    fn subtract_ledger(&mut self, ledger: &Ledger) {
        for (node, amounts) in &ledger.duplicates {
            self.tree.adjust_node(*node, &self.kinds, |allocated| allocated.add(amounts));
        }
        for (role, amounts) in &ledger.consumed {
            self.quotas.release(role, amounts);
        }
        self.quotas.close(&ledger.headroom);
        for (&client, amounts) in ledger.clients.iter() {
            self.tree.discharge(client, amounts, &self.kinds);
            self.clients.remove_reference(client);
        }
    }

    /// Adds an allocation to the shares and keeps the DRF order sorted.
    pub(crate) fn grant(&mut self, agent: &mut Agent, client: NodeId, amounts: &Amounts) {
        self.tree.grant(client, amounts, &self.kinds);
        let (entry, is_new) = agent.ledger.clients.get_or_insert(client, Amounts::default());
        entry.add(amounts);
        if is_new {
            self.clients.add_reference(client);
        }
    }
    /// Charges an allocation against quota. This happens at once, whereas [`Self::grant`] waits
    /// until the agent is fully allocated.
    pub(crate) fn consume(&mut self, agent: &mut Agent, client: NodeId, allocated: &Resources) {
        let amounts = self.kinds.countable(allocated);
        self.quotas.close(&amounts);
        agent.ledger.headroom.subtract(&amounts);
        let role = self.clients.role(client);
        if let Some(top) = role.and_then(|role| self.quotas.quota_role(role)).cloned() {
            self.quotas.consume(&top, &amounts);
            agent.ledger.consumed.entry(top).or_default().add(&amounts);
        }
    }
    /// Frees released resources, and subtracts them from the shares and from quota consumption.
    pub(super) fn release(
        &mut self,
        agent: &mut Agent,
        client: NodeId,
        role: &Role,
        returned: &Resources,
    ) {
        let amounts = agent.free.put(returned, &mut self.kinds);
        self.tree.discharge(client, &amounts, &self.kinds);
        if let Some(entry) = agent.ledger.clients.get_mut(&client) {
            entry.subtract(&amounts);
        }
        if !self.quotas.is_empty() {
            let amounts = self.kinds.countable(returned);
            self.quotas.open(&amounts);
            agent.ledger.headroom.add(&amounts);
            if let Some(top) = self.quotas.quota_role(role).cloned() {
                self.quotas.release(&top, &amounts);
                agent.ledger.consumed.entry(top).or_default().subtract(&amounts);
            }
        }
    }
    /// Drops a client's ledger entry once it holds nothing on the agent.
    pub(super) fn prune_client(&mut self, agent: &mut Agent, client: NodeId) {
        if agent.ledger.clients.get(&client).is_some_and(Amounts::is_zero)
            && agent.held.get(&client).is_none()
            && (agent.resources.used.is_empty()
                || !agent.resources.used.contains_key(&self.clients.key(client)))
        {
            agent.ledger.clients.remove(&client);
            self.clients.remove_reference(client);
        }
    }
}
