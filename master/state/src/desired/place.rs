//! Chooses the agents of new items, finds the drift of existing ones, and records placements.

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::usage::bytes_of;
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
use crate::placement::disks::{DiskPicker, Disks, Fit, Risk};
use crate::values::Spread;

static NO_DOMAINS: BTreeSet<String> = BTreeSet::new();

/// The agents with a MOUNT disk that may fit an item no better than the best so far, before the
/// search ends. Only an item with several volumes can have any.
const EQUAL_FITS_MAX: usize = 8;

/// One way to place the new items of a file. Each is greedy, and can miss what another one finds.
#[derive(Clone, Copy)]
pub(super) struct Strategy {
    pub(super) takes_largest_first: bool,
    /// Whether the real condition of the disks counts.
    avoids_risks: bool,
    /// Whether the MOUNT disks of all agents are compared, and not only those of the first.
    compares_mounts: bool,
}

impl Strategy {
    pub(super) const BEST: Self =
        Self { takes_largest_first: true, avoids_risks: true, compares_mounts: true };
    /// Tried in turn if an item finds no room. So no report can cause a refusal, and a file that
    /// fits in its written order on the agents with the most unreserved resources is accepted.
    pub(super) const FALLBACKS: [Self; 3] = [
        Self { takes_largest_first: false, ..Self::BEST },
        Self { avoids_risks: false, ..Self::BEST },
        Self { takes_largest_first: false, avoids_risks: false, compares_mounts: false },
    ];
}

/// An agent that can take an item.
type Candidate<'a> = (&'a Agent, Fit);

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
        let roomiest = || self.catalog.roomiest(first.clone(), least.quantity());
        let preferred = || roomiest().filter(|it| self.is_preferred(it));
        // An agent that has too little unreserved may have a parent reservation, or be the closest.
        let others = self.catalog.roomiest(first.clone(), Scalar::from_milli(0));
        let candidates = preferred().chain(others).chain(self.draft.agents());
        let chooser = self.chooser(item, false);
        let mut obstacle = None;
        let closest = match chooser.choose(candidates, |it| self.check_fit(item, it, stack)) {
            Ok(found) => {
                let attempt = |agent: &Agent| {
                    chooser.check(agent).ok().and_then(|()| self.check_fit(item, agent, stack).ok())
                };
                let mut best = self.safest(item, found, preferred(), attempt);
                if best.1.risk.fault.is_some() {
                    // Scheduled maintenance is better than a CREATE that fails.
                    let connected = roomiest().filter(|it| (self.context.is_connected)(&it.id));
                    let other = self.safest(item, best, connected, attempt);
                    best = if other.1.risk.fault.is_none() { other } else { best };
                }
                return Ok(self.tightest(item, best, attempt).0.id.clone());
            }
            Err(None) => String::new(),
            Err(Some((agent, Miss::Placement(unmet)))) => {
                format!("; the closest, {}, {unmet}", agent.id)
            }
            Err(Some((_, Miss::Refused(refusal)))) => {
                if let Refusal::Unfit(_, it) = &refusal {
                    obstacle = Some(*it);
                }
                format!("; at best, it {refusal}")
            }
        };
        let needs = amounts().map(|(name, it)| format!("{name} {}", amount(name, Some(it))));
        Err(Refusal::NoAgent(Vec::from_iter(needs).join(", "), closest, obstacle))
    }

    /// A connection is only preferred, because no agent has one right after a failover.
    fn is_preferred(&self, agent: &Agent) -> bool {
        (self.context.is_connected)(&agent.id) && self.draft.unavailability(&agent.info).is_none()
    }

    /// Returns the first agent whose disks have the least risk for an item.
    fn safest<'a>(
        &self,
        item: &Item,
        mut best: Candidate<'a>,
        mut others: impl Iterator<Item = &'a Agent>,
        attempt: impl Fn(&Agent) -> Option<Fit>,
    ) -> Candidate<'a> {
        let bytes = item.disk_sizes().max().map(bytes_of);
        while best.1.risk.exists()
            && let Some(agent) = others.next()
        {
            // The bound is much cheaper than a trial, and a full agent is met for every item.
            if self.with_disks(agent, |it| it.least_risk(bytes)) < best.1.risk
                && let Some(fit) = attempt(agent).filter(|it| it.risk < best.1.risk)
            {
                best = (agent, fit);
            }
        }
        best
    }

    /// Returns the agent on which an item leaves the least of its MOUNT disks unused.
    fn tightest<'a>(
        &'a self,
        item: &Item,
        mut best: Candidate<'a>,
        attempt: impl Fn(&Agent) -> Option<Fit>,
    ) -> Candidate<'a> {
        let is_open = self.strategy.compares_mounts && best.1.excess_bytes > 0;
        let Some(largest) = item.disk_sizes().max().filter(|_| is_open) else { return best };
        let mut equal_fits = 0;
        for (size, agent) in self.catalog.mounts(largest) {
            let excess = bytes_of(size.saturating_sub(largest));
            if excess >= best.1.excess_bytes || equal_fits == EQUAL_FITS_MAX {
                break;
            }
            if self.is_preferred(agent) || !self.is_preferred(best.0) {
                match attempt(agent) {
                    Some(fit) if fit < best.1 => best = (agent, fit),
                    Some(fit) if fit.risk == best.1.risk => equal_fits += 1,
                    Some(_) | None => {}
                }
            }
        }
        best
    }

    fn with_disks<T>(&self, agent: &Agent, read: impl FnOnce(&Disks) -> T) -> T {
        let mut known = self.disks.borrow_mut();
        read(known.entry(agent.id.clone()).or_insert_with(|| (self.context.disks)(agent)))
    }

    /// Returns the picker for one item on an agent.
    pub(super) fn picker(&self, agent: &Agent) -> DiskPicker {
        DiskPicker::new(self.with_disks(agent, Disks::clone), self.strategy.avoids_risks)
    }

    /// Checks that an agent can take a new item with all its volumes, and ranks its disks.
    pub(super) fn check_fit(
        &self,
        item: &Item,
        agent: &Agent,
        stack: &Stack,
    ) -> Result<Fit, Refusal> {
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
        obstacle.map_or(Ok(()), |it| Err(Refusal::Unfit(agent.id.clone(), it)))?;
        let mut picker = self.picker(agent);
        item.check_room(agent, stack, &mut picker)?;
        let risk = if self.strategy.avoids_risks { picker.fit().risk } else { Risk::default() };
        Ok(Fit { risk, ..picker.fit() })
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
