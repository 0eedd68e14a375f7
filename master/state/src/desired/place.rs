//! Chooses the agents of new items, finds the drift of existing ones, and records placements.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::resource::value::Scalar;
use resources::types::id::AgentId;
use resources::types::role::Role;

use super::locate::{Home, Parent, Site};
use super::planner::Planner;
use super::steps::amount;
use super::{DeclaredPlacement, Item, ItemChange, ItemReport, Obstacle, PlacementKey, Refusal};
use crate::Agent;
use crate::command::level;
use crate::placement::choice::{Chooser, Miss};
use crate::values::Spread;

static NO_DOMAINS: BTreeSet<String> = BTreeSet::new();

/// The members of a spread group, and their failure domains.
#[derive(Default)]
pub(super) struct Group {
    /// The agent of each member, and whether the member is there and not only moving there.
    members: Vec<(AgentId, bool)>,
    domains: Domains,
}

/// The domains of the first `counted` members, so that a large group is read only once.
#[derive(Default)]
struct Domains {
    by: Option<Spread>,
    counted: usize,
    /// Those that a member has or moves to.
    taken: BTreeSet<String>,
    held: BTreeSet<String>,
    /// Those that several members have.
    shared: BTreeSet<String>,
}

impl Item {
    fn group(&self) -> Option<(Role, String)> {
        Some((self.name.role.clone(), self.placement.group.clone()?))
    }
}

impl Planner<'_> {
    /// Finds the members of all groups. The file overrides the stored group of its existing items.
    pub(super) fn find_groups(&mut self, existing: &[(&Item, &Site)]) {
        let stored = self.draft.reservations.placements.iter();
        let mut keys: BTreeMap<PlacementKey, Option<String>> =
            stored.map(|(key, it)| (key.clone(), it.group.clone())).collect();
        let mut leaving = BTreeSet::new();
        for (item, site) in existing {
            if item.is_absent {
                leaving.insert((item.key(&site.stack), site.agent_id.clone()));
            } else {
                keys.insert(item.key(&site.stack), item.placement.group.clone());
            }
        }
        for (key, group) in keys {
            let Some((top, group)) = key.0.last().zip(group) else { continue };
            let mut members = BTreeSet::new();
            for (agent, part) in self.catalog.holders(&key) {
                let is_there = !agent.is_inactive_copy(part) && !agent.is_trashed(part);
                let is_moving = agent.job_of(part).is_some_and(|it| self.draft.is_moving(it));
                if (is_there || is_moving) && !leaving.contains(&(key.clone(), agent.id.clone())) {
                    members.insert((agent.id.clone(), is_there));
                }
            }
            self.groups.entry((top.role.clone(), group)).or_default().members.extend(members);
        }
    }

    /// Brings the domains of an item's group up to date.
    pub(super) fn count_domains(&mut self, item: &Item) {
        let Some(group) = item.group() else { return };
        let Group { members, domains } = self.groups.entry(group).or_default();
        let placement = &item.placement.placement;
        if domains.by != placement.spread {
            *domains = Domains { by: placement.spread.clone(), ..Domains::default() };
        }
        for (agent_id, is_there) in &members[domains.counted..] {
            let domain = self.draft.agent(agent_id).and_then(|it| placement.domain(it));
            let Some(domain) = domain else { continue };
            if *is_there && !domains.held.insert(domain.clone()) {
                domains.shared.insert(domain.clone());
            }
            domains.taken.insert(domain);
        }
        domains.counted = members.len();
    }

    fn chooser<'a>(&'a self, item: &'a Item, is_member: bool) -> Chooser<'a> {
        let domains = item.group().and_then(|it| self.groups.get(&it)).map(|it| &it.domains);
        let taken =
            domains.map_or(&NO_DOMAINS, |it| if is_member { &it.shared } else { &it.taken });
        Chooser { state: &self.draft, placement: &item.placement.placement, taken }
    }

    /// Chooses the site of a new item, which joins its group.
    pub(super) fn place(&mut self, item: &Item) -> Result<Site, Refusal> {
        let stack = item.new_stack(self.context.principal);
        let agent_id = match (&item.agent, self.catalog.named_by(item).as_slice()) {
            (None, _) => self.choose(item, &stack)?,
            (Some(name), []) => return Err(Refusal::UnknownAgent(name.clone())),
            (Some(_), [agent]) => {
                let checked = self.chooser(item, false).check(agent);
                checked.map_err(|it| Refusal::Unmet(agent.id.clone(), it.to_string()))?;
                self.check_fit(item, agent, &stack)?;
                agent.id.clone()
            }
            (Some(name), [a, b, ..]) => {
                return Err(Refusal::AmbiguousAgent(name.clone(), a.id.clone(), b.id.clone()));
            }
        };
        if let Some(group) = item.group() {
            self.groups.entry(group).or_default().members.push((agent_id.clone(), true));
        }
        Ok(Site { agent_id, stack })
    }

    fn choose(&self, item: &Item, stack: &Stack) -> Result<AgentId, Refusal> {
        let amounts = || item.nested().iter().chain([item]).flat_map(|it| &it.amounts);
        let (first, least) = amounts().next().expect("the item is not empty");
        // A connection is only preferred, because no agent has one right after a failover.
        let preferred = self.catalog.roomiest(first.clone(), least.quantity()).filter(|it| {
            (self.context.is_connected)(&it.id) && self.draft.unavailability(&it.info).is_none()
        });
        // An agent that has too little unreserved may have a parent reservation, or be the closest.
        let others = self.catalog.roomiest(first.clone(), Scalar::from_milli(0));
        let candidates = preferred.chain(others).chain(self.draft.agents());
        let chooser = self.chooser(item, false);
        let closest = match chooser.choose(candidates, |it| self.check_fit(item, it, stack)) {
            Ok((agent, ())) => return Ok(agent.id.clone()),
            Err(None) => String::new(),
            Err(Some((agent, Miss::Placement(unmet)))) => {
                format!("; the closest, {}, {unmet}", agent.id)
            }
            Err(Some((_, Miss::Refused(refusal)))) => format!("; at best, it {refusal}"),
        };
        let needs = amounts().map(|(name, it)| format!("{name} {}", amount(name, Some(it))));
        Err(Refusal::NoAgent(Vec::from_iter(needs).join(", "), closest))
    }

    /// Checks that an agent can take a new item with all its volumes.
    pub(super) fn check_fit(
        &self,
        item: &Item,
        agent: &Agent,
        stack: &Stack,
    ) -> Result<(), Refusal> {
        let has_copy = item.and_nested().filter(|it| !it.is_absent).any(|own| {
            // A new reservation without a name would merge with another of the same stack.
            let is_copy = |it: &Resource| match own.stack {
                Some(_) => it.is_dynamically_reserved() && !agent.is_inactive_copy(it),
                None => it.is_persistent_volume(),
            };
            self.catalog.parts_on(&own.subject(), &agent.id).iter().any(|it| is_copy(it.1))
        });
        let obstacle = Obstacle::of(agent, &[])
            .or_else(|| (!agent.activation.is_active()).then_some(Obstacle::Inactive))
            .or_else(|| has_copy.then_some(Obstacle::OldCopy));
        match obstacle {
            Some(it) => Err(Refusal::Unfit(agent.id.clone(), it)),
            None => item.check_room(agent, stack),
        }
    }

    /// Returns the first key of an existing item that its site does not meet.
    pub(super) fn drift(&self, item: &Item, home: &Home, parent: Parent<'_>) -> Option<Refusal> {
        let agent = self.agent(&home.site);
        if let Some((_, site)) = parent.filter(|it| it.1.agent_id != agent.id) {
            let wanted = format!("it in a reservation on {}", site.agent_id);
            return Some(Refusal::Elsewhere(agent.id.clone(), wanted));
        }
        if let Some(name) = &item.agent
            && self.catalog.named_by(item).iter().all(|it| it.id != agent.id)
        {
            return Some(Refusal::Elsewhere(agent.id.clone(), format!("`agent: {name}`")));
        }
        if let Err(unmet) = self.chooser(item, true).check(agent) {
            return Some(Refusal::Drifted(agent.id.clone(), format!("which {unmet}")));
        }
        let choice = item.placement.disk.as_ref()?;
        let disks =
            Vec::from_iter(home.parts.iter().filter(|it| it.name == "disk" && item.counts(it)));
        let wanted = item.wanted_disk(&disks.first()?.value);
        let text = format!("on a disk that does not meet `disk: {choice}`");
        (!disks.iter().any(|it| wanted.allows(it)))
            .then(|| Refusal::Drifted(agent.id.clone(), text))
    }

    /// Records an item's placement for later moves, after its operations have run.
    pub(super) fn keep_placement(
        &mut self,
        item: &Item,
        site: &Site,
        is_nested: bool,
        report: &mut ItemReport,
    ) -> Result<(), Refusal> {
        let key = item.key(&site.stack);
        if !self.listed.insert((key.clone(), site.agent_id.clone())) {
            return Err(Refusal::ListedTwice(site.agent_id.clone()));
        }
        if self.draft.level < level::PLACEMENTS {
            return item.group().map_or(Ok(()), |_| Err(Refusal::Level("spread")));
        }
        let old = self.draft.reservations.placements.get(&key).cloned().unwrap_or_default();
        // A nested volume has no constraints on the agent, and keeps those of another file.
        let mut new = if is_nested { old.clone() } else { item.placement.clone() };
        // An exported file names the present disks, which must not count as a change. Copies on
        // several agents share one record, but may have different disks.
        if self.selected.get(&item.subject()).is_none_or(|it| it.len() == 1)
            && (report.change == ItemChange::Created || old.disk.is_some())
        {
            new.disk.clone_from(&item.placement.disk);
        } else {
            new.disk.clone_from(&old.disk);
        }
        if item.is_absent {
            if old.is_empty() || !self.catalog.holders(&key).is_empty() {
                return Ok(());
            }
            new = DeclaredPlacement::default();
        } else if !self.declared.insert(key.clone()) && new != old {
            return Err(Refusal::SharedPlacement);
        }
        if new == old {
            return Ok(());
        }
        if self.draft.may_be_outdated() {
            return Err(Refusal::RestoreOpen);
        }
        if matches!(report.change, ItemChange::Unchanged | ItemChange::Changed) {
            report.change = ItemChange::Changed;
            report.differences.push(format!("placement: {old} -> {new}"));
        }
        self.draft.set_placement(&key, &new);
        self.step.placements.push((key, new));
        Ok(())
    }
}
