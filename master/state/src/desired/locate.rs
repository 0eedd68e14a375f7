//! Finds the present resources of an item. An item that is not found is created, so every doubt is
//! a refusal: an empty second copy of a volume would look like a loss of data.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::types::id::{AgentId, OperationId};

use super::catalog::{Key, Subject, labelled, subjects_of};
use super::planner::Planner;
use super::{Catalog, Item, ItemKind, Obstacle, Refusal};
use crate::hooks::reserving_service;
use crate::reservations::volumes::LossCause;
use crate::{Agent, State};

/// One reservation on one agent.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) agent_id: AgentId,
    pub(super) stack: Stack,
}

/// The current copy of an item.
pub(super) struct Home {
    pub(super) site: Site,
    /// Its resources, at least one.
    pub(super) parts: Vec<Resource>,
}

/// The reservation under which a volume is listed, if any.
pub(super) type Parent<'a> = Option<(&'a Item, &'a Site)>;

type Parts<'a> = Vec<(&'a Agent, &'a Resource)>;

impl Catalog {
    /// Returns the agents that an item's `agent` matches.
    pub(super) fn named_by(&self, item: &Item) -> Vec<&Agent> {
        item.agent.iter().flat_map(|name| self.with(Key::Name(name.clone()))).collect()
    }

    /// Returns the copies that the items select with `agent`.
    pub(super) fn selected(&self, items: &[Item]) -> BTreeMap<Subject, BTreeSet<AgentId>> {
        let mut selected = BTreeMap::<Subject, BTreeSet<AgentId>>::new();
        for item in items {
            for agent in self.named_by(item) {
                for it in item.and_nested() {
                    selected.entry(it.subject()).or_default().insert(agent.id.clone());
                }
            }
        }
        selected
    }

    /// Returns the operations of earlier callers on these items. They can still fail, so a caller
    /// who waits must wait for them too.
    pub(super) fn unconfirmed(&self, items: &[Item]) -> Vec<OperationId> {
        let all = items.iter().flat_map(Item::and_nested);
        let subjects: BTreeSet<Subject> = all.map(Item::subject).collect();
        let mut agents: BTreeMap<&AgentId, &Agent> = BTreeMap::new();
        for subject in &subjects {
            let holders = self.parts(subject).into_iter();
            let holders = holders.filter(|it| !it.0.is_inactive_copy(it.1)).map(|it| it.0);
            for agent in holders.chain(self.with(Key::Destroying(subject.clone()))) {
                agents.insert(&agent.id, agent);
            }
        }
        let pending = agents.into_values().flat_map(|it| it.pending.values());
        let own = pending.filter(|it| !it.is_settled() && !it.is_launch()).filter(|record| {
            let touched = [record.operation.consumed(), record.operation.converted()].concat();
            touched.iter().flat_map(subjects_of).any(|it| subjects.contains(&it))
        });
        own.map(|it| it.operation_id.clone()).collect()
    }

    /// Finds a copy of an item that is not current but may become so. The amounts that moves lock
    /// count, because they merge with the current ones when a reservation moves back.
    pub(super) fn remains(&self, state: &State, item: &Item) -> Option<Refusal> {
        // An import may bring newer data, and the trash keeps the old copy meanwhile.
        let is_way_back = |agent: &Agent, copy: &Resource| {
            !item.awaits_import && state.is_last_copy(agent, copy) && {
                let record = state.record_of(agent, copy);
                record.uid.is_none()
                    || record.loss.is_some_and(|it| it.cause == LossCause::AgentGone)
            }
        };
        self.parts(&item.subject()).into_iter().find_map(|(agent, it)| {
            let obstacle = match (item.name.kind, agent.is_inactive_copy(it)) {
                (ItemKind::Volume, false) if agent.is_trashed(it) => {
                    let is_older = item.awaits_import && state.record_of(agent, it).loss.is_some();
                    (!is_older).then_some(Obstacle::Trashed)?
                }
                (ItemKind::Volume, true) if is_way_back(agent, it) => Obstacle::LastCopy,
                (ItemKind::Reservation, true) if !it.is_persistent_volume() => Obstacle::Moving,
                _ => return None,
            };
            Some(Refusal::Blocked(agent.id.clone(), obstacle))
        })
    }
}

impl Planner<'_> {
    /// Finds the current copy of an item, and checks what the file cannot change about it.
    pub(super) fn home(&self, item: &Item, parent: Parent<'_>) -> Result<Option<Home>, Refusal> {
        let (subject, mut expected) = (item.subject(), self.catalog.named_by(item));
        expected.extend(parent.map(|it| self.agent(it.1)));
        let there = expected.iter().flat_map(|it| self.catalog.parts_on(&subject, &it.id));
        let mut all = self.current(item, there.collect())?;
        // The disk that has stayed on a former home is the item only if the file names that agent,
        // and no other has the item.
        if self.is_left_over(&all) {
            let found = self.current(item, self.elsewhere(item, parent))?;
            if !self.is_left_over(&found) {
                all = found;
            }
        }
        let Some(&(agent, first)) = all.first() else { return Ok(None) };
        if let Some((other, _)) = all.iter().find(|(other, it)| {
            other.id != agent.id || it.reservations.first() != first.reservations.first()
        }) {
            return Err(Refusal::Duplicate(agent.id.clone(), other.id.clone()));
        }
        let site = Site { agent_id: agent.id.clone(), stack: item.stack_of(first) };
        if parent.is_some_and(|it| it.1.stack != site.stack) {
            return Err(Refusal::OtherReservation(site.agent_id));
        }
        item.check_fixed(first)?;
        Ok(Some(Home { site, parts: all.into_iter().map(|it| it.1.clone()).collect() }))
    }

    fn current<'a>(&self, item: &Item, mut all: Parts<'a>) -> Result<Parts<'a>, Refusal> {
        if !all.iter().all(|it| (self.context.can_view)(it.1)) {
            return Err(Refusal::Hidden);
        }
        if let Some(service) = all.iter().find_map(|it| reserving_service(it.1)) {
            return Err(Refusal::OfService(service.to_owned()));
        }
        all.retain(|(agent, it)| {
            let is_live = it.is_persistent_volume() && !agent.is_trashed(it);
            !agent.is_inactive_copy(it) && (is_live || item.name.kind == ItemKind::Reservation)
        });
        // Restored masters put the source of a move in the trash, without the move's lock.
        let holders = |is_trashed: bool| -> BTreeSet<AgentId> {
            let volumes = all.iter().filter(|it| it.1.is_persistent_volume());
            let selected = volumes.filter(|it| it.0.is_trashed(it.1) == is_trashed);
            selected.map(|it| it.0.id.clone()).collect()
        };
        let (live, old) = (holders(false), holders(true));
        all.retain(|it| live.is_empty() || live.contains(&it.0.id) || !old.contains(&it.0.id));
        Ok(all)
    }

    /// Returns whether each agent has only disk around an old copy, such as the source of a move or
    /// the target of an unfinished one. If that counted as the home of lost volumes, their backups
    /// could be restored only there, beside copies with their ids.
    fn is_left_over(&self, all: &Parts<'_>) -> bool {
        let is_old = |agent: &Agent, it: &Resource| {
            self.draft.copy_of(agent, it).replaced_at.is_some()
                || (agent.is_trashed(it) && self.draft.record_of(agent, it).loss.is_some())
        };
        all.iter().all(|&(agent, part)| {
            part.name == "disk"
                && (!part.is_persistent_volume() || agent.is_trashed(part))
                && all.iter().any(|it| it.0.id == agent.id && is_old(agent, it.1))
        })
    }

    /// Returns the copies that no item selects with `agent`.
    fn unselected(&self, item: &Item) -> Parts<'_> {
        let subject = item.subject();
        let mut all = self.catalog.parts(&subject);
        if let Some(selected) = self.selected.get(&subject) {
            all.retain(|it| !selected.contains(&it.0.id));
        }
        all
    }

    /// Searches for an item that has no `agent`, or has left it.
    fn elsewhere(&self, item: &Item, parent: Parent<'_>) -> Parts<'_> {
        let Some(stack) = &item.stack else {
            let mut all = self.unselected(item);
            // A framework may give all its volumes one id, and tell them apart by their labels.
            if let Some(stack) = parent.and_then(|it| it.0.stack.as_ref()) {
                // A copy that a file has made still counts: its entry may have lost its `name`.
                let kinds = [ItemKind::Reservation, ItemKind::Volume];
                let is_named = |it: &Resource| kinds.iter().any(|of| labelled(it, *of).is_some());
                all.retain(|it| it.1.reservations == *stack || is_named(it.1));
            }
            return all;
        };
        // Many agents can have one stack, so the volumes decide which reservation is meant.
        let volumes = item.nested().iter().flat_map(|it| self.unselected(it));
        let own = volumes.filter(|it| it.1.reservations == *stack && !it.0.is_inactive_copy(it.1));
        let holders: BTreeSet<&AgentId> = own.map(|it| &it.0.id).collect();
        if !holders.is_empty() || stack.iter().all(|it| it.labels.is_empty()) {
            let subject = item.subject();
            return holders
                .into_iter()
                .flat_map(|it| self.catalog.parts_on(&subject, it))
                .collect();
        }
        // Otherwise its labels do, but a reservation with other volumes is another replica.
        let mut all = self.unselected(item);
        let others = all.iter().filter(|it| it.1.is_persistent_volume());
        let others: BTreeSet<AgentId> = others.map(|it| it.0.id.clone()).collect();
        all.retain(|it| item.nested().is_empty() || !others.contains(&it.0.id));
        all
    }

    /// Checks that an item without a current copy does not exist. Returns the loss if it had data.
    pub(super) fn check_missing(&self, item: &Item) -> Result<Option<String>, Refusal> {
        if self.draft.may_be_outdated() {
            return Err(Refusal::RestoreOpen);
        }
        let subject = item.subject();
        let may_have = |it: &&Agent| it.may_have_foreign(|it| subjects_of(it).contains(&subject));
        if let Some(agent) = self.catalog.with(Key::Unreconciled).find(may_have) {
            return Err(Refusal::Unreconciled(agent.id.clone()));
        }
        if item.is_empty() {
            return Ok(None);
        }
        if let Some(service) = item.service(&self.draft) {
            return Err(Refusal::OfService(service.to_owned()));
        }
        self.catalog.remains(&self.draft, item).map_or(Ok(()), Err)?;
        let Some(id) = item.volume_id().filter(|_| !item.awaits_import) else { return Ok(None) };
        if self.draft.has_volume_records() {
            let loss = self.draft.losses_of(&(item.name.role.clone(), id)).max_by_key(|it| it.at);
            return Ok(loss.map(|it| format!("{it}, and starts empty")));
        }
        let mut gone = self.draft.gone_agents();
        let lost = gone.find(|it| it.resources.find_volume(&item.name.role, &id).is_some());
        Ok(lost.map(|it| format!("was on agent {}, which is gone, and starts empty", it.agent_id)))
    }
}
