//! Plans a file item by item on a copy of the state, so that each sees the room that the earlier
//! ones have left, and a failing check names its item.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use agent_protocol::usage::size_bytes;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, LogIndex, OperationId, Principal, VolumeId};

use super::catalog::{Key, items_of};
use super::steps::{Steps, amount, differences, sum};
use super::{
    Catalog, Declaration, Item, ItemChange, ItemKind, ItemName, ItemReport, Obstacle, Refusal,
};
use crate::addons::services::definition::Placement;
use crate::addons::services::holdings::service_label;
use crate::command::Rejection;
use crate::operations::transactions::placeholder_id;
use crate::reservations::safeguards::{Safeguard, volume_name};
use crate::values::{Member, SafeguardAction, TransactionId, name};
use crate::{Agent, Moment, State};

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
}

/// The changes that bring the state to that of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The transaction, which may be empty.
    pub operations: Vec<(AgentId, Operation)>,
    /// Its preconditions and its result.
    pub declaration: Declaration,
}

/// The agent that has an item, and the item's resources there.
type Home<'a> = (&'a Agent, Vec<&'a Resource>);

struct Planner<'a> {
    context: Context<'a>,
    draft: State,
    plan: Plan,
    /// The loss of data that the present item needs.
    loss: Option<String>,
}

impl Catalog {
    /// Plans the items of a file, whose names must be distinct.
    ///
    /// # Errors
    /// Returns the first item that is refused.
    pub fn plan<'a>(
        &mut self,
        state: &State,
        items: &'a [Item],
        context: Context<'_>,
    ) -> Result<Plan, (&'a ItemName, Refusal)> {
        self.refresh(state);
        let mut order = Vec::new();
        for (position, item) in items.iter().enumerate() {
            let home = self.home(item, context).map_err(|it| (&item.name, it))?;
            let parts = home
                .iter()
                .flat_map(|(agent, parts)| parts.iter().map(|&it| (agent.id.clone(), it.clone())));
            order.push((position, item, parts.collect::<Vec<_>>()));
        }
        // Items that free resources go first, then those with the least choice of agents.
        order.sort_by_cached_key(|(_, item, basis)| {
            let old = sum(basis.iter().map(|it| &it.1));
            let mut wanted = item.amounts.iter();
            let grows = wanted.any(|(name, new)| old.get(name).is_none_or(|it| !it.contains(new)));
            let choice = (item.agent.is_none(), item.attributes.is_empty());
            // A reservation can shrink only after its volumes, and must grow before they do.
            let is_later = (item.name.kind == ItemKind::Volume) == grows;
            (grows, basis.is_empty().then_some(choice), is_later)
        });
        let mut planner =
            Planner { context, draft: state.clone(), plan: Plan::default(), loss: None };
        planner.plan.declaration.report.awaited = self.unconfirmed(items);
        let (mut reports, mut losses) = (BTreeMap::new(), Vec::<(&ItemName, String)>::new());
        for (position, item, basis) in order {
            let report = planner.item(self, item).map_err(|it| (&item.name, it))?;
            if report.change != ItemChange::Unchanged {
                planner.plan.declaration.basis.extend(basis);
            }
            losses.extend(planner.loss.take().map(|loss| (&item.name, loss)));
            reports.insert(position, report);
        }
        // One flag confirms all losses, so the refusal must name all of them.
        let mut losses = losses.into_iter().filter(|_| !context.allows_data_loss);
        if let Some((first, loss)) = losses.next() {
            let all = losses.fold(loss, |text, (item, loss)| format!("{text}; {item} {loss}"));
            return Err((first, Refusal::DataLoss(all)));
        }
        planner.plan.declaration.generation = state.declarations;
        planner.plan.declaration.report.items = reports.into_values().collect();
        Ok(planner.plan)
    }

    /// Returns the operations of earlier callers on these items. They can still fail, so a caller
    /// who waits must wait for them too.
    fn unconfirmed(&self, items: &[Item]) -> Vec<OperationId> {
        let names: BTreeSet<&ItemName> = items.iter().map(|it| &it.name).collect();
        let mut agents: BTreeMap<&AgentId, &Agent> = BTreeMap::new();
        for Item { name, .. } in items {
            let holders = self.parts(name).into_iter();
            let holders = holders.filter(|it| !it.0.is_inactive_copy(it.1)).map(|it| it.0);
            for agent in holders.chain(self.with(Key::Destroying(name.clone()))) {
                agents.insert(&agent.id, agent);
            }
        }
        let pending = agents.into_values().flat_map(|it| it.pending.values());
        let own = pending.filter(|it| !it.is_settled() && !it.is_launch()).filter(|record| {
            let touched = [record.operation.consumed(), record.operation.converted()].concat();
            touched.iter().flat_map(items_of).any(|it| names.contains(&it))
        });
        own.map(|it| it.operation_id.clone()).collect()
    }

    /// Finds the current copy of an item, and checks what the file cannot change about it.
    fn home(&self, item: &Item, context: Context<'_>) -> Result<Option<Home<'_>>, Refusal> {
        let mut all = self.parts(&item.name);
        if !all.iter().all(|it| (context.can_view)(it.1)) {
            return Err(Refusal::Hidden);
        }
        if let Some(service) = all.iter().find_map(|it| service_label(it.1)) {
            return Err(Refusal::OfService(service.to_owned()));
        }
        all.retain(|(agent, it)| {
            let is_live = it.is_persistent_volume() && !agent.is_trashed(it);
            !agent.is_inactive_copy(it) && (is_live || item.name.kind == ItemKind::Reservation)
        });
        let Some(&(agent, first)) = all.first() else { return Ok(None) };
        if let Some((other, _)) = all.iter().find(|(other, it)| {
            other.id != agent.id || it.reservations.first() != first.reservations.first()
        }) {
            return Err(Refusal::Duplicate(agent.id.clone(), other.id.clone()));
        }
        if let Some(name) = &item.agent
            && self.with(Key::Name(name.clone())).all(|it| it.id != agent.id)
        {
            return Err(Refusal::Elsewhere(agent.id.clone(), format!("`agent: {name}`")));
        }
        if !item.allows(agent) {
            return Err(Refusal::Elsewhere(agent.id.clone(), item.attributes_text()));
        }
        if let Some(mount) = first.disk.as_ref().and_then(|it| it.volume.as_ref())
            && item.path.as_ref().is_some_and(|path| *path != mount.container_path)
        {
            return Err(Refusal::Path(mount.container_path.clone()));
        }
        Ok(Some((agent, all.into_iter().map(|it| it.1).collect())))
    }

    /// Finds a copy of an item that is not current but may become so. The amounts that moves lock
    /// count, because they merge with the current ones when a reservation moves back.
    fn remains(&self, state: &State, item: &Item) -> Option<Refusal> {
        self.parts(&item.name).into_iter().find_map(|(agent, it)| {
            let obstacle = match (item.name.kind, agent.is_inactive_copy(it)) {
                (ItemKind::Volume, false) if agent.is_trashed(it) => Obstacle::Trashed,
                (ItemKind::Volume, true) if state.is_last_copy(agent, &volume_name(it)?) => {
                    Obstacle::LastCopy
                }
                (ItemKind::Reservation, true) if !it.is_persistent_volume() => Obstacle::Moving,
                _ => return None,
            };
            Some(Refusal::Blocked(agent.id.clone(), obstacle))
        })
    }
}

impl Item {
    fn allows(&self, agent: &Agent) -> bool {
        let placement = Placement { attributes: self.attributes.clone(), ..Placement::default() };
        placement.check(agent, &BTreeSet::new()).is_ok()
    }

    fn attributes_text(&self) -> String {
        let pairs: Vec<_> =
            self.attributes.iter().map(|(key, it)| format!("{key}: {it}")).collect();
        format!("`attributes: {{{}}}`", pairs.join(", "))
    }

    fn has(&self, resource: &Resource) -> bool {
        items_of(resource).any(|it| it == self.name)
    }

    /// Returns the service that gives this id, `SERVICE-INDEX-NAME`, to a volume of its own.
    fn service(&self, state: &State) -> Option<&str> {
        let id = Some(&self.name.name).filter(|_| self.name.kind == ItemKind::Volume)?;
        id.match_indices('-').find_map(|(at, _)| {
            let definition = &state.service(&id[..at])?.definition;
            let (index, name) = id[at + 1..].split_once('-')?;
            let is_its_own = definition.role == self.name.role && definition.volume(name).is_some();
            (is_its_own && index.parse::<u32>().is_ok()).then_some(&id[..at])
        })
    }
}

impl Planner<'_> {
    fn item(&mut self, catalog: &mut Catalog, item: &Item) -> Result<ItemReport, Refusal> {
        let mut report = ItemReport {
            name: item.name.clone(),
            change: ItemChange::Unchanged,
            agent_id: None,
            differences: Vec::new(),
            warning: None,
        };
        catalog.refresh(&self.draft);
        if let Some((agent, parts)) = catalog.home(item, self.context)? {
            let obstacle = Obstacle::of(agent, &parts);
            let blocked = obstacle.map(|it| Refusal::Blocked(agent.id.clone(), it));
            report.warning = blocked.as_ref().map(ToString::to_string);
            let steps = item.steps(agent, &parts, self.context.principal);
            // An obstacle is the cause of any other refusal.
            let is_idle = steps.as_ref().is_ok_and(|it| it.operations.is_empty());
            let steps = blocked.filter(|_| !is_idle).map_or(steps, Err)?;
            self.change(item, (agent, parts), steps, &mut report)?;
        } else {
            self.loss = self.check_missing(catalog, item)?;
            let remains = catalog.remains(&self.draft, item).as_ref().map(ToString::to_string);
            report.warning = remains.or_else(|| self.loss.clone());
        }
        if report.agent_id.is_none() || item.amounts.is_empty() {
            catalog.refresh(&self.draft);
            self.release_spare(catalog, item, &mut report)?;
        }
        if report.agent_id.is_none() && !item.amounts.is_empty() {
            catalog.refresh(&self.draft);
            let (agent, steps) = self.place(catalog, item)?;
            self.change(item, (agent, Vec::new()), steps, &mut report)?;
        }
        Ok(report)
    }

    /// Checks that an item without a current copy does not exist. Returns the loss if it had data.
    fn check_missing(&self, catalog: &Catalog, item: &Item) -> Result<Option<String>, Refusal> {
        if self.draft.is_restore_open() {
            return Err(Refusal::RestoreOpen);
        }
        if let Some(agent) = catalog.with(Key::Unreconciled).find(|agent| {
            agent.status.difference().is_none_or(|it| {
                agent.is_difference_truncated(&it) || it.foreign.iter().any(|it| item.has(it))
            })
        }) {
            return Err(Refusal::Unreconciled(agent.id.clone()));
        }
        if item.amounts.is_empty() {
            return Ok(None);
        }
        if let Some(service) = item.service(&self.draft) {
            return Err(Refusal::OfService(service.to_owned()));
        }
        catalog.remains(&self.draft, item).map_or(Ok(()), Err)?;
        let id =
            VolumeId::parse(&item.name.name).ok().filter(|_| item.name.kind == ItemKind::Volume);
        let Some(id) = id else { return Ok(None) };
        let mut gone = self.draft.gone_agents();
        let lost = gone.find(|it| it.resources.find_volume(&item.name.role, &id).is_some());
        Ok(lost.map(|it| format!("was on agent {}, which is gone, and starts empty", it.agent_id)))
    }

    /// Releases the disk that is still reserved for a missing volume, as after a failed CREATE.
    fn release_spare(
        &mut self,
        catalog: &Catalog,
        item: &Item,
        report: &mut ItemReport,
    ) -> Result<(), Refusal> {
        for (agent, disk) in catalog.parts(&item.name) {
            let is_spare = !disk.is_persistent_volume()
                && Obstacle::of(agent, &[disk]).is_none()
                && agent.free(slice::from_ref(disk)).contains_one(disk);
            if let Some(release) = item.release(disk.clone()).filter(|_| is_spare) {
                self.run(&agent.id, vec![release])?;
                let size = amount("disk", Some(&disk.value));
                report.differences.push(format!("spare disk on {}: {size} -> none", agent.id));
                report.change = ItemChange::Removed;
            }
        }
        Ok(())
    }

    fn place<'a>(&self, catalog: &'a Catalog, item: &Item) -> Result<(&'a Agent, Steps), Refusal> {
        let copies = catalog.parts(&item.name);
        let try_on = |agent: &'a Agent| {
            let has_copy =
                copies.iter().any(|it| it.0.id == agent.id && it.1.volume_id().is_some());
            let obstacle = Obstacle::of(agent, &[])
                .or_else(|| (!agent.activation.is_active()).then_some(Obstacle::Inactive))
                .or_else(|| (!item.allows(agent)).then_some(Obstacle::Attributes))
                .or_else(|| has_copy.then_some(Obstacle::OldCopy));
            match obstacle {
                Some(it) => Err(Refusal::Unfit(agent.id.clone(), it)),
                None => item.steps(agent, &[], self.context.principal).map(|it| (agent, it)),
            }
        };
        if let Some(name) = item.agent.clone() {
            let mut named = catalog.with(Key::Name(name.clone()));
            return match (named.next(), named.next()) {
                (None, _) => Err(Refusal::UnknownAgent(name)),
                (Some(agent), None) => try_on(agent),
                (Some(a), Some(b)) => {
                    Err(Refusal::AmbiguousAgent(name, a.id.clone(), b.id.clone()))
                }
            };
        }
        let (first, least) = item.amounts.first_key_value().expect("the item is not absent");
        let candidates = || catalog.roomiest(first.clone(), least.quantity());
        // A connection is only preferred, because no agent has one right after a failover.
        let preferred = candidates().filter(|it| {
            (self.context.is_connected)(&it.id) && self.draft.unavailability(&it.info).is_none()
        });
        preferred.chain(candidates()).find_map(|agent| try_on(agent).ok()).ok_or_else(|| {
            let amounts = item.amounts.iter();
            let needs: Vec<_> =
                amounts.map(|(name, it)| format!("{name} {}", amount(name, Some(it)))).collect();
            let with = (!item.attributes.is_empty()).then(|| item.attributes_text());
            let with = with.map(|it| format!(" with {it}")).unwrap_or_default();
            Refusal::NoAgent(needs.join(", "), with)
        })
    }

    fn change(
        &mut self,
        item: &Item,
        (agent, parts): Home<'_>,
        Steps { operations, result }: Steps,
        report: &mut ItemReport,
    ) -> Result<(), Refusal> {
        report.agent_id = Some(agent.id.clone());
        let safeguard = parts.first().and_then(|it| agent.safeguard(it));
        let was_protected = safeguard == Some(&Safeguard::Protected);
        let protection = item.protected.filter(|it| *it != was_protected).zip(result.first());
        if operations.is_empty() && protection.is_none() {
            return Ok(());
        }
        if self.draft.is_restore_open() {
            return Err(Refusal::RestoreOpen);
        }
        let lines = differences(item.name.kind, &sum(parts.iter().copied()), &sum(&result));
        let shrinks = matches!(operations.first(), Some(Operation::Shrink { .. }));
        self.run(&agent.id, operations)?;
        if shrinks || result.is_empty() {
            let verb = if shrinks { "shrink" } else { "be removed" };
            let used = parts.first().and_then(|it| (self.context.used_bytes)(&agent.id, it));
            let excess = used.filter(|it| result.first().is_some_and(|new| *it > size_bytes(new)));
            report.warning = excess
                .map(|it| format!("holds {}MiB, more than its new size", it.div_ceil(1 << 20)));
            let also = report.warning.as_ref().map(|it| format!(" and {it}")).unwrap_or_default();
            self.loss = Some(format!("would {verb} ({}){also}", lines.join(", ")));
        }
        report.differences.extend(lines);
        if let Some((is_on, volume)) = protection {
            let action = if is_on { SafeguardAction::Protect } else { SafeguardAction::Unprotect };
            let checked = self.draft.check_safeguard(&agent.id, slice::from_ref(volume), action);
            checked.map_err(|it| Refusal::Rejected("SAFEGUARD", Box::new(it)))?;
            self.plan.declaration.safeguards.push((agent.id.clone(), volume.clone(), action));
            report.differences.push(format!("protected: {was_protected} -> {is_on}"));
        }
        report.change = match (parts.is_empty(), result.is_empty()) {
            (true, _) => ItemChange::Created,
            (false, true) => ItemChange::Removed,
            (false, false) => ItemChange::Changed,
        };
        Ok(())
    }

    /// Applies operations to the draft, as a transaction would, and adds them to the plan.
    fn run(&mut self, agent_id: &AgentId, operations: Vec<Operation>) -> Result<(), Refusal> {
        let member = |(operation, position): (Operation, usize)| Member {
            agent_id: agent_id.clone(),
            operation_id: placeholder_id(position),
            operation,
        };
        let numbered = operations.into_iter().zip(self.plan.operations.len()..);
        let members: Vec<Member> = numbered.map(member).collect();
        let Some(first) = members.first() else { return Ok(()) };
        let now = Moment { index: LogIndex(0), clock: self.draft.clock, wall: self.draft.clock };
        let id = TransactionId::from(first.operation_id.clone());
        if let Err(rejection) = self.draft.transact(now, self.context.principal, &id, &members) {
            let position =
                if let Rejection::Member { position, .. } = rejection { position } else { 0 };
            let failed =
                members.iter().zip(0..).find(|it| it.1 == position).map_or(first, |it| it.0);
            if let Rejection::Insufficient { volumes, .. } = rejection.root()
                && let Some(id) = volumes.iter().find_map(Resource::volume_id)
            {
                return Err(Refusal::HoldsVolume(id.to_string()));
            }
            let mut rejection = Box::new(rejection.root().clone());
            // The state reports the resize of a used volume as a shortage.
            if let Rejection::Insufficient { agent_id, wanted, tasks, .. } =
                rejection.root().clone()
                && wanted.iter().any(Resource::is_persistent_volume)
            {
                *rejection = Rejection::VolumesInUse { agent_id, volumes: wanted, tasks };
            }
            return Err(Refusal::Rejected(name(&failed.operation), rejection));
        }
        self.plan.operations.extend(members.into_iter().map(|it| (it.agent_id, it.operation)));
        Ok(())
    }
}
