//! The plan of a whole file, and the transactions that are made of it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::value::Value;
use resources::types::id::{AgentId, OperationId, Principal};
use resources::types::role::Role;
use serde::Serialize;

use super::locate::Home;
use super::place::Strategy;
use super::planner::Planner;
use super::steps::sum;
use super::{
    Catalog, Declaration, DeclaredPlacement, Item, ItemChange, ItemKind, ItemName, ItemReport,
    PlacementKey, Refusal,
};
use crate::operations::transactions::extended_stack;
use crate::values::{Disks, Loss, SafeguardAction, VolumeName};
use crate::{Agent, State};

/// The inputs of a plan that the state lacks.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The caller.
    pub principal: Option<&'a Principal>,
    /// Whether volumes may shrink, and items may be removed.
    pub allows_data_loss: bool,
    /// Whether the caller may view a resource.
    pub can_view: &'a dyn Fn(&Resource) -> bool,
    /// Whether an agent has a session with the leader.
    pub is_connected: &'a dyn Fn(&AgentId) -> bool,
    /// The last measured usage of a volume.
    pub used_bytes: &'a dyn Fn(&AgentId, &Resource) -> Option<u64>,
    /// The real condition of an agent's disks.
    pub disks: &'a dyn Fn(&Agent) -> Disks,
}

/// The changes that bring the state to that of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilePlan {
    /// The items that are not refused, in the order in which they must be applied.
    pub items: Vec<ItemPlan>,
    /// The refusals in the order of the file, and then one for all losses of data.
    pub refusals: Vec<(ItemName, Refusal)>,
    /// See [`Declaration::generation`].
    pub generation: u64,
    /// The unconfirmed operations of earlier requests on the items.
    pub awaited: Vec<OperationId>,
}

/// The changes of one item and its nested volumes. [`Declaration`] describes the shared fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ItemPlan {
    /// Its position among the items of the file.
    pub position: usize,
    pub operations: Vec<(AgentId, Operation)>,
    pub basis: Vec<(AgentId, Resource)>,
    pub safeguards: Vec<(AgentId, Resource, SafeguardAction)>,
    pub placements: Vec<(PlacementKey, DeclaredPlacement)>,
    pub names_owners: bool,
    pub imports: Vec<(AgentId, VolumeName)>,
    pub confirmed_losses: Vec<Loss>,
    /// The results of the item, and then of its volumes.
    pub reports: Vec<ItemReport>,
    /// Those of them that are not where the file places them. Their warnings have the reason.
    pub drifted: Vec<ItemName>,
}

/// The changes of one log entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The transaction, which may be empty.
    pub operations: Vec<(AgentId, Operation)>,
    /// Its preconditions and its result.
    pub declaration: Declaration,
}

impl ItemPlan {
    /// Returns whether it changes anything.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        self.reports.iter().any(|it| it.change != ItemChange::Unchanged)
    }

    pub(super) fn change_count(&self) -> usize {
        self.operations.len() + self.safeguards.len()
    }
}

impl Plan {
    /// Joins consecutive items of a [`FilePlan`].
    pub fn join<'a>(generation: u64, items: impl IntoIterator<Item = &'a ItemPlan>) -> Self {
        let mut declaration = Declaration { generation, ..Declaration::default() };
        let (mut operations, mut reports) = (Vec::new(), BTreeMap::new());
        for item in items {
            operations.extend_from_slice(&item.operations);
            declaration.basis.extend_from_slice(&item.basis);
            declaration.safeguards.extend_from_slice(&item.safeguards);
            declaration.placements.extend_from_slice(&item.placements);
            declaration.names_owners |= item.names_owners;
            declaration.imports.extend(item.imports.iter().cloned());
            declaration.confirmed_losses.extend(item.confirmed_losses.iter().map(|it| it.uid));
            reports.insert(item.position, &item.reports);
        }
        declaration.report.items = reports.into_values().flatten().cloned().collect();
        Self { operations, declaration }
    }
}

/// Returns the operations that would remove what these make for principals other than the caller.
/// The caller needs the right to them: it may name only an owner whose resources it controls.
#[must_use]
pub fn reversals(
    operations: &[(AgentId, Operation)],
    caller: Option<&Principal>,
) -> Vec<Operation> {
    let is_other = |owner: Option<&Principal>| caller.is_some() && owner != caller;
    let is_for_other =
        |it: &Resource| it.reservations.last().is_some_and(|top| is_other(top.principal.as_ref()));
    let mut reversals = Vec::new();
    for (position, (_, operation)) in operations.iter().enumerate() {
        if let Operation::Reserve { resources, .. } = operation
            && resources.iter().any(is_for_other)
            && extended_stack(operations[position..].iter().map(|it| (&it.0, &it.1))).is_none()
        {
            reversals.push(Operation::Unreserve { resources: resources.clone() });
        } else if let Operation::Create { volumes } = operation
            && volumes.iter().any(|it| is_other(it.creator()))
        {
            reversals.push(Operation::Destroy { volumes: volumes.clone() });
        }
    }
    reversals
}

impl Catalog {
    /// Plans the items of a file. Nothing may be applied if the plan has a refusal.
    pub fn plan(&mut self, state: &State, items: &[Item], context: Context<'_>) -> FilePlan {
        let refused = |plan: &FilePlan| {
            plan.refusals.iter().filter(|it| !matches!(it.1, Refusal::DataLoss(_))).count()
        };
        let mut best = self.plan_with(Strategy::BEST, state, items, context);
        for strategy in Strategy::FALLBACKS {
            if !best.refusals.iter().any(|it| it.1.may_depend_on_placement()) {
                break;
            }
            // Among equal failures the last one is reported, which no report has influenced.
            let other = self.plan_with(strategy, state, items, context);
            if refused(&other) <= refused(&best) {
                best = other;
            }
        }
        best
    }

    fn plan_with(
        &mut self,
        strategy: Strategy,
        state: &State,
        items: &[Item],
        context: Context<'_>,
    ) -> FilePlan {
        let mut planner = Planner { strategy, ..Planner::new(self, state, items, context) };
        let awaited = planner.catalog.unconfirmed(items);
        // An item that is refused here is refused again in its turn.
        let homes = items.iter().map(|item| (item, planner.home(item, None).ok().flatten()));
        let mut order: Vec<(usize, (&Item, Option<Home>))> = homes.enumerate().collect();
        order.sort_by_cached_key(|(_, (item, home))| rank(state, item, home.as_ref(), strategy));
        if items.iter().any(|it| it.placement.group.is_some()) {
            let sites =
                order.iter().filter_map(|(_, (item, it))| Some((*item, &it.as_ref()?.site)));
            planner.find_groups(&Vec::from_iter(sites));
        }
        let mut planned = Vec::new();
        for (position, (item, home)) in order {
            let Some(mut step) = planner.plan_item(position, item) else { continue };
            if let Some(Home { site, parts }) = home
                && item.name.kind == ItemKind::Reservation
                && step.has_changes()
            {
                // A locked part would outdate every plan. It is an obstacle to changes of itself.
                let agent = planner.agent(&site);
                let parts =
                    parts.into_iter().filter(|it| item.counts(it) && agent.job_of(it).is_none());
                step.basis.extend(parts.map(|it| (site.agent_id.clone(), it)));
            }
            planned.push(step);
        }
        warn_if_apart(items, &mut planned);
        let Planner { mut refusals, losses, .. } = planner;
        refusals.sort_by_key(|it| it.0);
        let mut refusals = Vec::from_iter(refusals.into_iter().map(|it| (it.1, it.2)));
        // One flag confirms all losses, so the refusal must name all of them.
        let mut losses = losses.into_iter().filter(|_| !context.allows_data_loss);
        if let Some((first, loss)) = losses.next() {
            let rest = losses.map(|(item, loss)| format!("{item} {loss}"));
            let all = Vec::from_iter([loss].into_iter().chain(rest));
            refusals.push((first, Refusal::DataLoss(all.join("; "))));
        }
        self.drop_stale_placements(state, &mut planned);
        FilePlan { items: planned, refusals, generation: state.declarations, awaited }
    }

    /// A reservation that is released without a file leaves its placement behind. Each placement
    /// that is written removes two such records of its role, so that they cannot accumulate.
    fn drop_stale_placements(&self, state: &State, planned: &mut [ItemPlan]) {
        let written = planned.iter().flat_map(|it| &it.placements);
        let written: BTreeSet<PlacementKey> = written.map(|it| it.0.clone()).collect();
        if written.is_empty() {
            return;
        }
        let mut stale = BTreeMap::<Role, Vec<&PlacementKey>>::new();
        for key in state.reservations.placements.keys() {
            if let Some(top) = key.0.last()
                && !written.contains(key)
                && self.holders(key).is_empty()
            {
                stale.entry(top.role.clone()).or_default().push(key);
            }
        }
        for step in planned {
            let Some(keys) = stale.get_mut(&step.reports[0].name.role) else { continue };
            let dropped = keys.split_off(keys.len().saturating_sub(2 * step.placements.len()));
            let empty = |key: &PlacementKey| (key.clone(), DeclaredPlacement::default());
            step.placements.extend(dropped.into_iter().map(empty));
        }
    }
}

/// Items that free resources go first, then those with the least choice of agents, and the largest
/// of them.
fn rank(state: &State, item: &Item, home: Option<&Home>, strategy: Strategy) -> impl Ord + use<> {
    let old = sum(home.iter().flat_map(|it| &it.parts).filter(|it| item.counts(it)));
    let agent = home.and_then(|it| state.agent(&it.site.agent_id));
    let grows =
        item.amounts.iter().any(|(name, new)| old.get(name).is_none_or(|it| !it.contains(new)))
            || item.nested().iter().any(|it| agent.is_none_or(|agent| it.grows_on(agent)));
    let choice = [
        item.agent.is_none(),
        item.placement.placement.attributes.is_empty(),
        item.and_nested().all(|it| it.placement.disk.is_none() && it.placement.group.is_none()),
    ];
    // A reservation can shrink only after its volumes, and must grow before they do.
    let is_later = (item.name.kind == ItemKind::Volume) == grows;
    // A refinement changes the amounts of its parent, which must therefore follow it.
    let depth = item.stack.as_ref().map_or(1, |it| it.len());
    let size = strategy.takes_largest_first.then(|| {
        let disk = item.disk_sizes().fold(0, |sum: i64, it| sum.saturating_add(it.milli()));
        Reverse((disk, item.amounts.values().next().map(Value::quantity)))
    });
    (Reverse(depth), grows, home.is_none().then_some((choice, size)), is_later)
}

/// Warns of each volume that is not on the agent of the reservation with the same name.
fn warn_if_apart(items: &[Item], planned: &mut [ItemPlan]) {
    let mut agents = BTreeMap::<&ItemName, BTreeSet<AgentId>>::new();
    for step in planned.iter().filter(|it| !items[it.position].is_absent) {
        let own = agents.entry(&items[step.position].name).or_default();
        own.extend(step.reports[0].agent_id.clone());
    }
    for step in planned.iter_mut().filter(|it| !items[it.position].is_absent) {
        let report = &mut step.reports[0];
        let name = ItemName { kind: ItemKind::Reservation, ..report.name.clone() };
        if let Some((others, own)) = agents.get(&name).zip(report.agent_id.clone())
            && let Some(other) = others.first().filter(|_| !others.contains(&own))
        {
            report.add_warning(&format!(
                "is on agent {own} and {name} on {other}, so no task can use both; list a new \
                 volume under the `volumes` of its reservation"
            ));
        }
    }
}
