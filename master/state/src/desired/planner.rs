//! Plans one item after the other on a copy of the state, so that each sees the room that the
//! earlier ones have left, and a failing check names its item.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use agent_protocol::usage::size_bytes;
use resources::containers::trie::Trie;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::types::id::{AgentId, LogIndex};
use resources::types::role::Role;

use super::catalog::Subject;
use super::locate::{Home, Parent, Site};
use super::place::{Group, Strategy};
use super::steps::{Steps, amount, differences, sum};
use super::{
    Catalog, Context, Item, ItemChange, ItemKind, ItemName, ItemPlan, ItemReport, Obstacle,
    PlacementKey, Refusal, reversals,
};
use crate::command::{Rejection, level};
use crate::hooks::reserving_service;
use crate::operations::transactions::placeholder_id;
use crate::placement::disks::{DiskPicker, Disks};
use crate::reservations::safeguards::Safeguard;
use crate::reservations::volumes::Loss;
use crate::values::{Member, SafeguardAction, TransactionId, name};
use crate::{Agent, Moment, State};

pub(super) struct Planner<'a> {
    pub(super) context: Context<'a>,
    pub(super) strategy: Strategy,
    /// The disks of the agents that have been candidates, with the volumes planned since.
    pub(super) disks: RefCell<BTreeMap<AgentId, Disks>>,
    /// Reflects `draft`.
    pub(super) catalog: &'a mut Catalog,
    pub(super) draft: State,
    /// The copies that items select with `agent`.
    pub(super) selected: BTreeMap<Subject, BTreeSet<AgentId>>,
    pub(super) groups: BTreeMap<(Role, String), Group>,
    /// The copies that have been planned.
    pub(super) listed: BTreeSet<(PlacementKey, AgentId)>,
    /// The placements that the file has stated so far.
    pub(super) declared: BTreeSet<PlacementKey>,
    /// The plan of the present item.
    pub(super) step: ItemPlan,
    /// The refusals, each with the position of its item.
    pub(super) refusals: Vec<(usize, ItemName, Refusal)>,
    pub(super) losses: Vec<(ItemName, String)>,
    pub(super) operation_count: usize,
}

impl ItemReport {
    pub(super) fn unchanged(item: &Item) -> Self {
        Self {
            name: item.name.clone(),
            change: ItemChange::Unchanged,
            agent_id: None,
            differences: Vec::new(),
            warning: None,
        }
    }

    pub(super) fn add_warning(&mut self, text: &str) {
        let earlier = self.warning.take().map(|it| format!("{it}; it ")).unwrap_or_default();
        self.warning = Some(earlier + text);
    }

    fn warn_of_disk(&mut self, agent_id: &AgentId, picker: &DiskPicker) {
        if let Some(warning) = picker.fit().risk.warning() {
            self.add_warning(&format!("is placed on agent {agent_id}, {warning}"));
        }
    }
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        catalog: &'a mut Catalog,
        state: &State,
        items: &[Item],
        context: Context<'a>,
    ) -> Self {
        catalog.refresh(state);
        Self {
            context,
            strategy: Strategy::BEST,
            disks: RefCell::default(),
            selected: catalog.selected(items),
            catalog,
            draft: state.clone(),
            groups: BTreeMap::new(),
            listed: BTreeSet::new(),
            declared: BTreeSet::new(),
            step: ItemPlan::default(),
            refusals: Vec::new(),
            losses: Vec::new(),
            operation_count: 0,
        }
    }

    pub(super) fn agent(&self, site: &Site) -> &Agent {
        self.draft.agent(&site.agent_id).expect("a plan removes no agent")
    }

    /// Plans an item of one of the file's two lists. Returns `None` if any part of it is refused.
    pub(super) fn plan_item(&mut self, position: usize, item: &Item) -> Option<ItemPlan> {
        self.step = ItemPlan { position, ..ItemPlan::default() };
        self.count_domains(item);
        let refused = self.refusals.len();
        let report = self.reconcile(item, None);
        self.step.reports.insert(0, report);
        (self.refusals.len() == refused).then(|| std::mem::take(&mut self.step))
    }

    fn reconcile(&mut self, item: &Item, parent: Parent<'_>) -> ItemReport {
        let mut report = ItemReport::unchanged(item);
        if let Err(refusal) = self.try_reconcile(item, parent, &mut report) {
            self.refusals.push((self.step.position, item.name.clone(), refusal));
        }
        report
    }

    fn try_reconcile(
        &mut self,
        item: &Item,
        parent: Parent<'_>,
        report: &mut ItemReport,
    ) -> Result<(), Refusal> {
        let home = self.home(item, parent)?;
        let mut drift = home.as_ref().and_then(|it| self.drift(item, it, parent));
        // Release 0.5.0 refuses any drift, and its pipelines rely on the exit code.
        if let Some(refusal) = drift.take_if(|_| self.draft.level < level::PLACEMENTS) {
            return Err(refusal);
        }
        let (site, parts) = if let Some(Home { site, parts }) = home {
            (site, parts)
        } else if let Some(site) = self.new_site(item, parent, report)? {
            (site, Vec::new())
        } else {
            self.confirm_loss(item, report);
            for volume in item.nested() {
                let mut report = ItemReport::unchanged(volume);
                self.confirm_loss(volume, &mut report);
                self.step.reports.push(report);
            }
            return Ok(());
        };
        report.agent_id = Some(site.agent_id.clone());
        let (changes, losses) = (self.step.change_count(), self.losses.len());
        let outcome = match item.name.kind {
            ItemKind::Volume => {
                self.set_volume(item, &site, parts.first(), parent.is_some(), report)
            }
            ItemKind::Reservation => self.set_reservation(item, &site, &parts, report),
        };
        if let Some(drift) = drift {
            // The file may mean another copy. So nothing changes on an agent other than the one
            // that it names, and no data is deleted where its placement does not match.
            let would_change = outcome.is_err() || self.step.change_count() > changes;
            if self.losses.len() > losses || would_change && matches!(drift, Refusal::Elsewhere(..))
            {
                self.losses.truncate(losses);
                return Err(drift);
            }
            report.add_warning(&format!("{drift}; a file never moves data"));
            self.step.drifted.push(item.name.clone());
        }
        outcome?;
        if self.step.names_owners && parent.is_none() {
            if item.and_nested().all(|it| it.owner.is_none()) {
                return Err(Refusal::OtherPrincipal);
            }
            if self.draft.level < level::PLACEMENTS {
                return Err(Refusal::Level("principal"));
            }
        }
        if item.is_absent {
            self.release_spare(item, report)?;
        }
        self.keep_placement(item, &site, parent.is_some(), report)
    }

    /// Returns the site for an item that does not exist, unless it asks for nothing.
    fn new_site(
        &mut self,
        item: &Item,
        parent: Parent<'_>,
        report: &mut ItemReport,
    ) -> Result<Option<Site>, Refusal> {
        let loss = self.check_missing(item)?;
        let remains = self.catalog.remains(&self.draft, item).map(|it| it.to_string());
        report.warning = remains.or_else(|| loss.clone());
        self.losses.extend(loss.map(|it| (item.name.clone(), it)));
        if parent.is_none() {
            self.release_spare(item, report)?;
        }
        match parent {
            _ if item.is_empty() => Ok(None),
            Some((_, site)) => {
                self.check_fit(item, self.agent(site), &site.stack).map(|_| Some(site.clone()))
            }
            None => {
                // An existing volume would otherwise only make its agent unfit.
                let volumes = item.nested().iter().filter(|_| item.stack.is_none());
                for volume in volumes.filter(|it| !it.is_absent) {
                    let volume = Item { agent: item.agent.clone(), ..volume.clone() };
                    if let Ok(Some(Home { site, .. })) = self.home(&volume, None) {
                        return Err(Refusal::TakesVolume(volume.name.name, site.agent_id));
                    }
                }
                self.place(item).map(Some)
            }
        }
    }

    /// Takes the absence of a lost volume for the confirmation of its loss.
    fn confirm_loss(&mut self, item: &Item, report: &mut ItemReport) {
        let Some(id) = item.volume_id().filter(|_| item.is_absent) else { return };
        let name = (item.name.role.clone(), id);
        let is_own = |it: &Loss| {
            (self.context.can_view)(&it.volume) && reserving_service(&it.volume).is_none()
        };
        let losses = Vec::from_iter(self.draft.losses_of(&name));
        if self.context.allows_data_loss && !losses.is_empty() && losses.iter().all(|it| is_own(it))
        {
            self.step.confirmed_losses.extend(losses.into_iter().cloned());
            report.differences.push("its loss is confirmed".to_owned());
            report.change = ItemChange::Removed;
        }
    }

    /// Releases the disk that is still reserved for a missing volume, as after a failed CREATE.
    fn release_spare(&mut self, item: &Item, report: &mut ItemReport) -> Result<(), Refusal> {
        if item.name.kind != ItemKind::Volume {
            return Ok(());
        }
        let spare = self.catalog.parts(&item.subject()).into_iter().filter(|&(agent, disk)| {
            !disk.is_persistent_volume()
                && Obstacle::of(agent, &[disk]).is_none()
                && agent.free(slice::from_ref(disk)).contains_one(disk)
        });
        let spare: Vec<_> = spare.map(|(agent, disk)| (agent.id.clone(), disk.clone())).collect();
        for (agent_id, disk) in spare {
            let size = amount("disk", Some(&disk.value));
            self.run(&agent_id, vec![Operation::Unreserve { resources: vec![disk] }])?;
            report.differences.push(format!("spare disk on {agent_id}: {size} -> none"));
            report.change = ItemChange::Removed;
        }
        Ok(())
    }

    /// An obstacle is a warning if nothing has to change, and else the cause of any other refusal.
    fn unless_blocked(
        &self,
        site: &Site,
        parts: &[&Resource],
        steps: Result<Steps, Refusal>,
        report: &mut ItemReport,
    ) -> Result<Steps, Refusal> {
        let Some(obstacle) = Obstacle::of(self.agent(site), parts) else { return steps };
        let blocked = Refusal::Blocked(site.agent_id.clone(), obstacle);
        report.add_warning(&blocked.to_string());
        steps.ok().filter(|it| it.operations.is_empty()).ok_or(blocked)
    }

    fn set_volume(
        &mut self,
        item: &Item,
        site: &Site,
        old: Option<&Resource>,
        is_nested: bool,
        report: &mut ItemReport,
    ) -> Result<(), Refusal> {
        let (agent, agent_id) = (self.agent(site), &site.agent_id);
        let mut picker = if old.is_none() { self.picker(agent) } else { DiskPicker::default() };
        let steps = item.volume_steps(agent, &site.stack, old, is_nested, &mut picker);
        let Steps { operations, result } =
            self.unless_blocked(site, old.as_slice(), steps, report)?;
        let was_protected = old.and_then(|it| agent.safeguard(it)) == Some(&Safeguard::Protected);
        let protection = item.protected.filter(|it| *it != was_protected).zip(result.first());
        if operations.is_empty() && protection.is_none() {
            return Ok(());
        }
        let lines = differences(ItemKind::Volume, &sum(old), &sum(&result));
        let shrinks = matches!(operations.first(), Some(Operation::Shrink { .. }));
        self.run(agent_id, operations)?;
        if let Some(id) = item.volume_id().filter(|_| item.awaits_import && old.is_none()) {
            if self.draft.level < level::IMPORTS {
                return Err(Refusal::Level("await_import"));
            }
            self.step.imports.push((agent_id.clone(), (item.name.role.clone(), id)));
            report.differences.push("waits for an import".to_owned());
        }
        self.step.basis.extend(old.map(|it| (agent_id.clone(), it.clone())));
        if shrinks || result.is_empty() {
            let verb = if shrinks { "shrink" } else { "be removed" };
            let used = old.and_then(|it| (self.context.used_bytes)(agent_id, it));
            let excess = used.filter(|it| result.first().is_some_and(|new| *it > size_bytes(new)));
            report.warning = excess
                .map(|it| format!("holds {}MiB, more than its new size", it.div_ceil(1 << 20)));
            let also = report.warning.as_ref().map(|it| format!(" and {it}")).unwrap_or_default();
            let loss = format!("would {verb} ({}){also}", lines.join(", "));
            self.losses.push((item.name.clone(), loss));
        }
        report.differences.extend(lines);
        report.warn_of_disk(agent_id, &picker);
        if let Some((is_on, volume)) = protection {
            let action = if is_on { SafeguardAction::Protect } else { SafeguardAction::Unprotect };
            let checked = self.draft.check_safeguard(agent_id, slice::from_ref(volume), action);
            checked.map_err(|it| Refusal::Rejected("SAFEGUARD", Box::new(it)))?;
            self.step.safeguards.push((agent_id.clone(), volume.clone(), action));
            report.differences.push(format!("protected: {was_protected} -> {is_on}"));
        }
        report.change = change(old.is_none(), item);
        Ok(())
    }

    /// The volumes go first. They may take spare disk, which the amounts then replace.
    fn set_reservation(
        &mut self,
        item: &Item,
        site: &Site,
        old: &[Resource],
        report: &mut ItemReport,
    ) -> Result<(), Refusal> {
        let (refused, mut reports) = (self.refusals.len(), BTreeMap::new());
        for (position, volume) in item.nested_in_order(self.agent(site)) {
            reports.insert(position, self.reconcile(volume, Some((item, site))));
        }
        self.step.reports.extend(reports.into_values());
        if self.refusals.len() > refused {
            return Ok(());
        }
        let agent = self.agent(site);
        // A move would leave a new volume behind.
        if self.step.reports.iter().any(|it| it.change == ItemChange::Created)
            && old.iter().any(|it| agent.job_of(it).is_some())
        {
            return Err(Refusal::Blocked(site.agent_id.clone(), Obstacle::Moving));
        }
        let all = self.catalog.parts_on(&item.subject(), &site.agent_id).into_iter().map(|it| it.1);
        // Amounts that a move has locked stay in the list, so that they are an obstacle.
        let mut parts: Vec<&Resource> =
            all.filter(|it| !it.is_persistent_volume() || !agent.is_inactive_copy(it)).collect();
        if let Some(id) = parts.iter().filter(|it| !item.counts(it)).find_map(|it| it.volume_id())
            && item.is_absent
        {
            return Err(Refusal::HoldsVolume(id.to_string()));
        }
        parts.retain(|it| item.counts(it));
        let takes_disk = old.is_empty() && item.amounts.contains_key("disk");
        let mut picker = if takes_disk { self.picker(agent) } else { DiskPicker::default() };
        let steps = item.set_amounts(agent, &site.stack, &parts, &mut picker);
        let Steps { operations, result } = self.unless_blocked(site, &parts, steps, report)?;
        let before = sum(old.iter().filter(|it| item.counts(it)));
        let lines = differences(ItemKind::Reservation, &before, &sum(&result));
        if operations.is_empty() && lines.is_empty() && !old.is_empty() && !item.is_absent {
            return Ok(());
        }
        if old.is_empty() && self.has_unnamed_equal(item, site) {
            report.add_warning(
                "is added beside an equal reservation without a name; to manage that one instead, \
                 take its entry from `holdfast apply --export`",
            );
        }
        self.run(&site.agent_id, operations)?;
        if item.is_absent && !lines.is_empty() {
            let loss = format!("would be removed ({})", lines.join(", "));
            self.losses.push((item.name.clone(), loss));
        }
        report.differences.extend(lines);
        report.warn_of_disk(&site.agent_id, &picker);
        report.change = change(old.is_empty(), item);
        Ok(())
    }

    /// Returns whether a named item describes a reservation that was made in another way.
    fn has_unnamed_equal(&self, item: &Item, site: &Site) -> bool {
        let subject = Subject::Stack(Stack::from(vec![item.unnamed(self.context.principal)]));
        let parts = self.catalog.parts_on(&subject, &site.agent_id);
        item.stack.is_none()
            && !parts.is_empty()
            && sum(parts.iter().map(|it| it.1)) == item.amounts
    }

    /// Applies operations to the draft, as a transaction would, and adds them to the plan.
    fn run(&mut self, agent_id: &AgentId, operations: Vec<Operation>) -> Result<(), Refusal> {
        if self.draft.may_be_outdated() {
            return Err(Refusal::RestoreOpen);
        }
        let made: Vec<Resource> = operations.iter().flat_map(Operation::converted).collect();
        if let Some(service) = made.iter().find_map(reserving_service) {
            return Err(Refusal::OfService(service.to_owned()));
        }
        let member = |(operation, position): (Operation, usize)| Member {
            agent_id: agent_id.clone(),
            operation_id: placeholder_id(position),
            operation,
        };
        let members =
            Vec::from_iter(operations.into_iter().zip(self.operation_count..).map(member));
        let Some(first) = members.first() else { return Ok(()) };
        let now = Moment { index: LogIndex(0), clock: self.draft.clock, wall: self.draft.clock };
        let (id, caller) =
            (TransactionId::from(first.operation_id.clone()), self.context.principal);
        if let Err(rejection) = self.draft.transact(now, caller, &id, &members, true) {
            return Err(refusal(&members, &rejection));
        }
        // A large file takes several transactions, between which the agent confirms its orders.
        if let Some(agent) = self.draft.agent_mut(agent_id) {
            agent.pending = Trie::default();
        }
        if self.draft.has_team_quota(caller) {
            self.draft.refresh_sums();
        }
        self.catalog.refresh(&self.draft);
        if let Some(disks) = self.disks.get_mut().get_mut(agent_id) {
            for member in &members {
                if let Operation::Create { volumes } = &member.operation {
                    volumes.iter().for_each(|it| disks.promise(it, size_bytes(it)));
                }
            }
        }
        self.operation_count += members.len();
        let operations = Vec::from_iter(members.into_iter().map(|it| (it.agent_id, it.operation)));
        self.step.names_owners |= !reversals(&operations, caller).is_empty();
        self.step.operations.extend(operations);
        Ok(())
    }
}

const fn change(is_new: bool, item: &Item) -> ItemChange {
    match (is_new, item.is_absent) {
        (true, _) => ItemChange::Created,
        (false, true) => ItemChange::Removed,
        (false, false) => ItemChange::Changed,
    }
}

fn refusal(members: &[Member], rejection: &Rejection) -> Refusal {
    let position = if let Rejection::Member { position, .. } = rejection { *position } else { 0 };
    let failed = members.iter().zip(0_u64..).find(|it| it.1 == position);
    let operation = name(&failed.map_or(&members[0], |it| it.0).operation);
    let mut rejection = rejection.root().clone();
    if let Rejection::Insufficient { agent_id, wanted, tasks, volumes, .. } = rejection.clone() {
        if let Some(id) = volumes.iter().find_map(Resource::volume_id) {
            return Refusal::HoldsVolume(id.to_string());
        }
        // The state reports the resize of a used volume as a shortage.
        if wanted.iter().any(Resource::is_persistent_volume) {
            rejection = Rejection::VolumesInUse { agent_id, volumes: wanted, tasks };
        }
    }
    Refusal::Rejected(operation, Box::new(rejection))
}
