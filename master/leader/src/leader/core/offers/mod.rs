//! Tracks the offers of the current term and drives the allocator that produces them.
//!
//! Offers are soft state and end with the term. Offer ids contain the term, so none is reused.
//! Rebuilding the allocator and creating offers both run in slices, to keep the event loop
//! responsive.
//!
//! - `allocator_input.rs`: feeds agents and frameworks to the allocator
//! - `demands.rs`: takes what a service needs from the offers of other frameworks
//! - `holds.rs`: offers held by an ACCEPT in flight
//! - `quota.rs`: rescinds offers when quota, weights or guards change
//! - `rescind.rs`: rescinds offers that an operator call or a DESTROY needs

mod allocator_input;
mod demands;
mod holds;
mod quota;
mod rescind;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, ClusterId, ExecutorId, FrameworkId, OfferId, Term};
use resources::types::time::Timestamp;

pub(crate) use self::holds::{Hold, TakeResult, TakenOffers};
use crate::allocator::agents::Offered;
use crate::allocator::types::REFUSE_DEFAULT;
use crate::allocator::{Allocation, Allocator, Part, Settings};
use crate::leader::types::event::{CallId, RequestId};
use crate::leader::types::scheduler::Offer;
use crate::leader::types::stalls::Stall;
use crate::state::{Agent, State};

/// Number of agents that a new leader loads into the allocator per slice, about 2 ms of work.
const AGENTS_PER_SLICE: usize = 500;
/// Maximum number of offers created per tick, about 10 ms of work.
const OFFERS_PER_SLICE: usize = 2_000;
/// Age from which an unanswered offer is reported to operators.
const HELD_LONG: Duration = Duration::from_secs(60);

/// The offers of the current term.
#[derive(Debug)]
pub(crate) struct Offers {
    settings: Settings,
    /// Age at which an unused offer is rescinded.
    timeout: Option<Duration>,
    term: Term,
    allocator: Allocator,
    /// Sequence number of the last offer.
    last_number: u64,
    outstanding: BTreeMap<u64, Outstanding>,
    by_agent: BTreeMap<AgentId, BTreeSet<u64>>,
    by_framework: BTreeMap<FrameworkId, BTreeSet<u64>>,
    /// Offers held by each ACCEPT in flight.
    holds: BTreeMap<RequestId, Hold>,
    held_by: BTreeMap<u64, RequestId>,
    /// Resources that operator calls in flight will consume.
    claimed: BTreeMap<AgentId, BTreeMap<CallId, Vec<Resource>>>,
    claimed_agents: BTreeMap<CallId, Vec<AgentId>>,
    /// Allocations that have not been turned into offers yet.
    pending: VecDeque<Allocation>,
    /// Agents whose resources may have changed since the allocator was last updated.
    stale: BTreeSet<AgentId>,
    /// Agents that a new leader has not yet loaded into the allocator.
    unloaded: VecDeque<AgentId>,
    is_ready: bool,
    /// Time of the next allocation cycle. `is_urgent` requests one immediately.
    next_cycle_at: Timestamp,
    is_urgent: bool,
}

#[derive(Debug)]
struct Outstanding {
    offer: Offer,
    created_at: Timestamp,
}

impl Offers {
    pub(crate) fn new(settings: Settings, timeout: Option<Duration>) -> Self {
        Self {
            allocator: Allocator::new(settings.clone()),
            settings,
            timeout,
            term: Term(0),
            last_number: 0,
            outstanding: BTreeMap::new(),
            by_agent: BTreeMap::new(),
            by_framework: BTreeMap::new(),
            holds: BTreeMap::new(),
            held_by: BTreeMap::new(),
            claimed: BTreeMap::new(),
            claimed_agents: BTreeMap::new(),
            pending: VecDeque::new(),
            stale: BTreeSet::new(),
            unloaded: VecDeque::new(),
            is_ready: false,
            next_cycle_at: Timestamp::default(),
            is_urgent: false,
        }
    }

    /// Starts a term and begins to rebuild the allocator from the state.
    pub(crate) fn become_leader(&mut self, state: &State, term: Term, now: Timestamp) {
        self.reset();
        self.term = term;
        self.unloaded = state.agents().map(|agent| agent.id.clone()).collect();
        if self.load_rules(state) {
            self.allocator.recover(state.counted_agents().count(), now);
        }
        for framework in state.frameworks() {
            self.framework_changed(state, framework, &framework.suppressed);
        }
    }
    /// Discards all offers and the allocator.
    pub(super) fn reset(&mut self) {
        *self = Self::new(self.settings.clone(), self.timeout);
    }
    /// Returns whether the allocator is still being rebuilt after an election.
    pub(crate) fn is_rebuilding(&self) -> bool {
        !self.is_ready && self.term != Term(0)
    }
    /// Loads one slice of agents into the allocator.
    pub(super) fn rebuild(&mut self, state: &State) {
        if !self.is_rebuilding() {
            return;
        }
        for _ in 0..AGENTS_PER_SLICE {
            let Some(agent_id) = self.unloaded.pop_front() else { break };
            // An agent that is already live was loaded when it registered.
            self.sync_agent(state, &agent_id);
        }
        let remaining = self.allocator.rebuild(AGENTS_PER_SLICE);
        if self.unloaded.is_empty() && remaining == 0 {
            self.is_ready = true;
            self.is_urgent = true;
        }
    }

    /// Returns whether an allocation cycle is due, by the interval or because an event triggered
    /// one.
    pub(super) fn is_cycle_due(&self, now: Timestamp) -> bool {
        self.is_ready && (now >= self.next_cycle_at || self.is_urgent)
    }
    /// Makes an allocation cycle due now.
    pub(super) const fn request_cycle(&mut self) {
        self.is_urgent = true;
    }
    /// Returns the time by which the next cycle is overdue.
    pub(super) fn cycle_delay(&self, now: Timestamp) -> Duration {
        let is_first = self.next_cycle_at == Timestamp::default();
        if is_first { Duration::ZERO } else { now.since(self.next_cycle_at.min(now)) }
    }
    /// Runs an allocation cycle and creates one slice of offers, grouped by framework and role.
    /// Later calls finish the remainder before a new cycle starts.
    pub(crate) fn run_cycle(
        &mut self,
        state: &State,
        now: Timestamp,
    ) -> Vec<(FrameworkId, Vec<Offer>)> {
        let is_resuming = !self.pending.is_empty();
        if !is_resuming {
            self.is_urgent = false;
            self.next_cycle_at = now + self.settings.allocation_interval;
            self.pending = self.allocator.allocate(now).into();
        }
        let mut created: Vec<(FrameworkId, Vec<Offer>)> = Vec::new();
        let mut budget = OFFERS_PER_SLICE;
        while budget > 0
            && let Some(mut allocation) = self.pending.pop_front()
        {
            let rest = allocation.parts.split_off(budget.min(allocation.parts.len()));
            budget -= allocation.parts.len();
            if !rest.is_empty() {
                self.pending.push_front(Allocation {
                    framework_id: allocation.framework_id.clone(),
                    role: allocation.role.clone(),
                    parts: rest,
                });
            }
            created.extend(self.create_offers(state, allocation, now));
        }
        self.is_urgent |= !self.pending.is_empty();
        if is_resuming {
            // Resources allocated in an earlier tick may be gone, so recheck these agents.
            let agents = created.iter().flat_map(|(_, offers)| offers).map(|offer| &offer.agent_id);
            self.stale.extend(agents.cloned());
        }
        created
    }

    fn create_offers(
        &mut self,
        state: &State,
        allocation: Allocation,
        now: Timestamp,
    ) -> Option<(FrameworkId, Vec<Offer>)> {
        let Allocation { framework_id, role, parts } = allocation;
        let mut offers = Vec::with_capacity(parts.len());
        for Part { agent_id, resources } in parts {
            let offered = Offered {
                framework_id: &framework_id,
                role: &role,
                agent_id: &agent_id,
                resources: &resources,
            };
            let Some((cluster_id, agent)) = state.cluster_id().zip(state.agent(&agent_id)) else {
                self.allocator.release(offered);
                continue;
            };
            let resources = self.without_claimed(offered);
            if resources.is_empty() {
                continue;
            }
            self.last_number += 1;
            let offer = Offer {
                offer_id: offer_id(cluster_id, self.term, self.last_number),
                framework_id: framework_id.clone(),
                role: role.clone(),
                agent_id,
                agent: agent.info.clone(),
                resources,
                executor_ids: executors(agent, &framework_id),
                unavailability: state.unavailability(&agent.info),
            };
            self.insert(self.last_number, offer.clone(), now);
            offers.push(offer);
        }
        (!offers.is_empty()).then_some((framework_id, offers))
    }

    /// Returns to the allocator the matching allocations that are not offered yet.
    fn release_pending(&mut self, matches: impl Fn(&FrameworkId, &AgentId) -> bool) {
        for mut allocation in std::mem::take(&mut self.pending) {
            let Allocation { framework_id, role, parts } = &mut allocation;
            for Part { agent_id, resources } in
                parts.extract_if(.., |part| matches(framework_id, &part.agent_id))
            {
                let (agent_id, resources) = (&agent_id, &resources);
                self.allocator.release(Offered { framework_id, role, agent_id, resources });
            }
            if !allocation.parts.is_empty() {
                self.pending.push_back(allocation);
            }
        }
    }

    /// Returns a new, unique offer id.
    pub(super) fn fresh_id(&mut self, state: &State) -> Option<OfferId> {
        self.last_number += 1;
        Some(offer_id(state.cluster_id()?, self.term, self.last_number))
    }

    /// Returns the part of an allocation that no operator call in flight needs, and releases the
    /// rest.
    fn without_claimed(&mut self, offered: Offered<'_>) -> Resources {
        let Some(calls) = self.claimed.get(offered.agent_id) else {
            return offered.resources.clone();
        };
        let mut rest = offered.resources.clone();
        for resource in calls.values().flatten() {
            rest.subtract(resource);
        }
        let mut taken = offered.resources.clone();
        taken.subtract_all(&rest);
        self.allocator.release(Offered { resources: &taken, ..offered });
        rest
    }

    fn insert(&mut self, number: u64, offer: Offer, created_at: Timestamp) {
        self.by_agent.entry(offer.agent_id.clone()).or_default().insert(number);
        self.by_framework.entry(offer.framework_id.clone()).or_default().insert(number);
        self.outstanding.insert(number, Outstanding { offer, created_at });
    }

    /// Removes an outstanding offer. Its resources stay held in the allocator.
    fn remove(&mut self, number: u64) -> Option<Offer> {
        let Outstanding { offer, created_at: _ } = self.outstanding.remove(&number)?;
        remove_from_index(&mut self.by_agent, &offer.agent_id, number);
        remove_from_index(&mut self.by_framework, &offer.framework_id, number);
        Some(offer)
    }
    /// Removes offers and releases their resources without a filter.
    fn withdraw(&mut self, numbers: impl IntoIterator<Item = u64>) -> Vec<Offer> {
        let mut taken = Vec::new();
        for number in numbers {
            let Some(offer) = self.remove(number) else { continue };
            self.allocator.release(as_offered(&offer));
            taken.push(offer);
        }
        taken
    }
    fn number_of(&self, id: &OfferId) -> Option<u64> {
        let (_, number) = id.as_str().rsplit_once('-')?;
        let number = number.parse().ok()?;
        let outstanding = self.outstanding.get(&number)?;
        (outstanding.offer.offer_id == *id).then_some(number)
    }
}

/// Removal of offers.
impl Offers {
    /// Withdraws all offers of an agent that disconnected or cannot be offered.
    pub(super) fn withdraw_for_agent(&mut self, agent_id: &AgentId) -> Vec<Offer> {
        self.release_pending(|_, id| id == agent_id);
        let numbers = self.by_agent.get(agent_id).cloned().unwrap_or_default();
        self.withdraw(numbers)
    }
    /// Withdraws all offers of a framework that disconnected or resubscribed.
    pub(super) fn withdraw_for_framework(&mut self, framework_id: &FrameworkId) -> Vec<Offer> {
        self.release_pending(|id, _| id == framework_id);
        let numbers = self.by_framework.get(framework_id).cloned().unwrap_or_default();
        self.withdraw(numbers)
    }
    /// Withdraws a framework's offers for roles that it no longer has.
    pub(super) fn withdraw_for_dropped_roles(
        &mut self,
        state: &State,
        framework_id: &FrameworkId,
    ) -> Vec<Offer> {
        let Some(framework) = state.framework(framework_id) else { return Vec::new() };
        // Pending allocations may be for the old roles, so allocate them again.
        self.release_pending(|id, _| id == framework_id);
        let numbers = self.by_framework.get(framework_id).cloned().unwrap_or_default();
        let is_dropped_role = |number: &u64| {
            let outstanding = self.outstanding.get(number);
            outstanding.is_some_and(|o| !framework.info.roles.contains(&o.offer.role))
        };
        let dropped: Vec<u64> = numbers.into_iter().filter(is_dropped_role).collect();
        self.withdraw(dropped)
    }
    /// Withdraws the offers that exceeded the offer timeout.
    pub(super) fn withdraw_expired(&mut self, now: Timestamp) -> Vec<Offer> {
        let Some(timeout) = self.timeout else { return Vec::new() };
        let is_old = |outstanding: &Outstanding| now.since(outstanding.created_at) >= timeout;
        let old = self.outstanding.iter().take_while(|(_, outstanding)| is_old(outstanding));
        let old: Vec<u64> = old.map(|(number, _)| *number).collect();
        self.withdraw(old)
    }
    /// Handles DECLINE and returns the number of offers declined. Ids that are unknown or belong to
    /// another framework are ignored.
    pub(super) fn decline(
        &mut self,
        framework_id: &FrameworkId,
        ids: &[OfferId],
        refuse: Duration,
        now: Timestamp,
    ) -> usize {
        let mut declined = 0;
        for id in ids {
            let Some(number) = self.number_of(id) else { continue };
            if self.outstanding[&number].offer.framework_id != *framework_id {
                continue;
            }
            let Some(offer) = self.remove(number) else { continue };
            self.allocator.decline(as_offered(&offer), refuse, now);
            declined += 1;
        }
        declined
    }
    /// Rescinds an offer and installs a default filter, so that it is not repeated at once.
    fn rescind(&mut self, number: u64, now: Timestamp) -> Option<Offer> {
        let offer = self.remove(number)?;
        self.allocator.decline(as_offered(&offer), REFUSE_DEFAULT, now);
        Some(offer)
    }
}

/// Queries.
impl Offers {
    /// Looks up outstanding offers by id.
    pub(crate) fn find(&self, ids: &[OfferId]) -> Vec<Option<Offer>> {
        let find = |id: &OfferId| {
            let number = self.number_of(id);
            number.map(|number| self.outstanding[&number].offer.clone())
        };
        ids.iter().map(find).collect()
    }
    /// Returns the frameworks that have held offers for long.
    pub(super) fn stalls(&self, now: Timestamp) -> Vec<(FrameworkId, Stall)> {
        let stalls = self.by_framework.iter().filter_map(|(id, numbers)| {
            let all = numbers.iter().map(|number| &self.outstanding[number]);
            let mut old = all.filter(|it| now.since(it.created_at) >= HELD_LONG);
            let Outstanding { offer, created_at } = old.next()?;
            let (agent_id, age) = (offer.agent_id.clone(), now.since(*created_at));
            Some((id.clone(), Stall::Holding { agent_id, age, count: 1 + old.count() }))
        });
        stalls.collect()
    }
    /// Returns all outstanding offers, oldest first.
    pub(super) fn all(&self) -> Vec<Offer> {
        self.outstanding.values().map(|outstanding| outstanding.offer.clone()).collect()
    }
}

/// Returns the allocator's view of an offer.
fn as_offered(offer: &Offer) -> Offered<'_> {
    Offered {
        framework_id: &offer.framework_id,
        role: &offer.role,
        agent_id: &offer.agent_id,
        resources: &offer.resources,
    }
}

fn offer_id(cluster_id: &ClusterId, term: Term, number: u64) -> OfferId {
    OfferId::parse(format!("{cluster_id}-O{term}-{number}"))
        .expect("a cluster id is short, and the rest are letters, digits and dashes")
}

fn executors(agent: &Agent, framework_id: &FrameworkId) -> Vec<ExecutorId> {
    let names = agent.executors.keys().filter(|name| name.framework_id == *framework_id);
    names.map(|name| name.executor_id.clone()).collect()
}

fn remove_from_index<K: Ord>(index: &mut BTreeMap<K, BTreeSet<u64>>, key: &K, number: u64) {
    if let Some(numbers) = index.get_mut(key) {
        numbers.remove(&number);
        if numbers.is_empty() {
            index.remove(key);
        }
    }
}
