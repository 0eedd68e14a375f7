//! Holds the offers of an ACCEPT until it is decided or the term ends. A timeout never releases
//! them, because the ACCEPT may still be applied.

use std::collections::BTreeSet;
use std::time::Duration;

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, OfferId, StreamId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::{Offers, given};
use crate::allocator::agents::Given;
use crate::leader::types::event::AskId;
use crate::leader::types::scheduler::{Offer, SchedulerCall};
use crate::state::State;
use crate::state::command::accept::Step;

/// An ACCEPT in flight.
#[derive(Debug)]
pub(crate) struct Hold {
    /// The held offers, with their sequence numbers.
    pub(crate) offers: Vec<(u64, Offer)>,
    /// The steps, kept to report failures if the ACCEPT is rejected.
    pub(crate) steps: Vec<Step>,
    /// Duration of the filter for unused resources.
    pub(crate) refuse: Duration,
    /// The stream that carried the offers and the ACCEPT.
    pub(crate) stream_id: Option<StreamId>,
    /// Retries of the ACCEPT that arrived meanwhile.
    pub(crate) repeats: Vec<(AskId, Box<SchedulerCall>)>,
    /// Arrival time of the ACCEPT.
    pub(crate) since: Timestamp,
}

/// The result of taking the offers of an ACCEPT.
#[derive(Debug)]
pub(crate) enum Taking {
    /// The offers are valid and were taken.
    Taken(Taken),
    /// One of the offers is already held by this earlier ACCEPT from the same framework.
    Held(AskId),
    /// The offers are invalid. Those that belong to this framework were released.
    Invalid {
        /// The error message.
        why: String,
        /// Number of offers released.
        discarded: usize,
    },
}

/// The combined offers of an ACCEPT.
#[derive(Debug)]
pub(crate) struct Taken {
    /// The agent of all the offers.
    pub(crate) agent_id: AgentId,
    /// The role of all the offers.
    pub(crate) role: Role,
    /// The sum of the offered resources.
    pub(crate) resources: Resources,
    /// The offers, with their sequence numbers.
    pub(crate) offers: Vec<(u64, Offer)>,
}

impl Offers {
    /// Takes the offers of an ACCEPT, either all or none.
    pub(crate) fn take(&mut self, framework_id: &FrameworkId, ids: &[OfferId]) -> Taking {
        if let Some(ask_id) = self.held_of(framework_id, ids) {
            return Taking::Held(ask_id);
        }
        if let Err(why) = self.check(framework_id, ids) {
            let own = ids
                .iter()
                .filter_map(|id| self.number_of(id))
                .filter(|number| self.outstanding[number].offer.framework_id == *framework_id);
            let own: BTreeSet<u64> = own.collect();
            let discarded = self.take_back(own).len();
            return Taking::Invalid { why, discarded };
        }
        let numbers = ids.iter().filter_map(|id| self.number_of(id));
        let numbers: Vec<u64> = numbers.collect();
        let mut offers = Vec::with_capacity(numbers.len());
        let mut resources = Resources::new();
        for number in numbers {
            let Some(offer) = self.take_in(number) else { continue };
            resources.add_all(&offer.resources);
            offers.push((number, offer));
        }
        let first = &offers.first().expect("an ACCEPT without an offer is invalid").1;
        let (agent_id, role) = (first.agent_id.clone(), first.role.clone());
        Taking::Taken(Taken { agent_id, role, resources, offers })
    }

    fn check(&self, framework_id: &FrameworkId, ids: &[OfferId]) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        let mut first: Option<&Offer> = None;
        for id in ids {
            if !seen.insert(id) {
                return Err(format!("offer {id} is listed twice"));
            }
            let number = self.number_of(id);
            let number = number.ok_or_else(|| format!("offer {id} is no longer valid"))?;
            let offer = &self.outstanding[&number].offer;
            if offer.framework_id != *framework_id {
                return Err(format!("offer {id} was not made to this framework"));
            }
            let first = first.get_or_insert(offer);
            if first.role != offer.role {
                return Err(format!("offers {} and {id} are for different roles", first.offer_id));
            }
            if first.agent_id != offer.agent_id {
                return Err(format!("offers {} and {id} are for different agents", first.offer_id));
            }
        }
        if first.is_some() { Ok(()) } else { Err("no offer was given".to_owned()) }
    }

    /// Returns this framework's ACCEPT in flight that holds one of these offers.
    fn held_of(&self, framework_id: &FrameworkId, ids: &[OfferId]) -> Option<AskId> {
        if self.holds.is_empty() {
            return None;
        }
        ids.iter().find_map(|id| {
            let (_, number) = id.as_str().rsplit_once('-')?;
            let ask_id = self.held_by.get(&number.parse().ok()?)?;
            let mut held = self.holds.get(ask_id)?.offers.iter();
            let is_own =
                held.any(|(_, offer)| offer.offer_id == *id && offer.framework_id == *framework_id);
            is_own.then_some(*ask_id)
        })
    }

    /// Holds the offers of a proposed ACCEPT until it is decided.
    pub(crate) fn hold(&mut self, ask_id: AskId, hold: Hold) {
        for (number, _) in &hold.offers {
            self.held_by.insert(*number, ask_id);
        }
        self.holds.insert(ask_id, hold);
    }
    /// Queues a retry of an ACCEPT until the original is decided.
    pub(crate) fn repeat(&mut self, held_by: AskId, repeat: (AskId, Box<SchedulerCall>)) {
        if let Some(hold) = self.holds.get_mut(&held_by) {
            hold.repeats.push(repeat);
        }
    }
    /// Removes the hold of an ACCEPT that was decided or never proposed.
    pub(crate) fn let_go(&mut self, ask_id: AskId) -> Option<Hold> {
        let hold = self.holds.remove(&ask_id)?;
        for (number, _) in &hold.offers {
            self.held_by.remove(number);
        }
        Some(hold)
    }
    /// Keeps the offers of an ACCEPT with an unknown outcome held until the term ends. Returns its
    /// queued retries, whose outcome is unknown too.
    pub(crate) fn keep_holding(&mut self, ask_id: AskId) -> Vec<(AskId, Box<SchedulerCall>)> {
        let hold = self.holds.get_mut(&ask_id);
        hold.map(|hold| std::mem::take(&mut hold.repeats)).unwrap_or_default()
    }

    /// Releases the offers of an applied ACCEPT and installs a filter for the unused resources.
    pub(crate) fn settle(
        &mut self,
        state: &State,
        hold: &Hold,
        unused: &[Resource],
        now: Timestamp,
    ) {
        let Some((_, first)) = hold.offers.first() else { return };
        // Record the new usage first, so that used resources never appear free.
        self.stale.remove(&first.agent_id);
        self.tell_of(state, &first.agent_id);
        for (_, offer) in &hold.offers {
            self.allocator.give_back(given(offer));
        }
        let unused = Resources::from_iter(unused).shared_with(&first.resources);
        let refused = Given { resources: &unused, ..given(first) };
        self.allocator.refuse(refused, hold.refuse, now);
    }
    /// Releases the offers of a failed ACCEPT without a filter.
    pub(crate) fn discard(&mut self, offers: &[(u64, Offer)]) {
        for (_, offer) in offers {
            self.allocator.give_back(given(offer));
        }
    }
    /// Makes the offers of an ACCEPT that was never proposed outstanding again, so that it can be
    /// retried.
    pub(crate) fn restore(&mut self, hold: Hold) {
        let since = hold.since;
        for (number, offer) in hold.offers {
            self.put_out(number, offer, since);
        }
    }
    /// Declines the offers of an ACCEPT that has no operations.
    pub(crate) fn decline_taken(&mut self, taken: &Taken, refuse: Duration, now: Timestamp) {
        for (_, offer) in &taken.offers {
            self.allocator.decline(given(offer), refuse, now);
        }
    }
    /// Rescinds other offers of the shared volumes that an ACCEPT destroys. Does so only if the
    /// DESTROY would succeed after the preceding operations and no task uses the volume.
    pub(crate) fn make_room_for(
        &mut self,
        state: &State,
        taken: &Taken,
        steps: &[Step],
        now: Timestamp,
    ) -> Vec<Offer> {
        let Some(agent) = state.agent(&taken.agent_id) else { return Vec::new() };
        let mut left = taken.resources.clone();
        let mut rescinded = Vec::new();
        for step in steps {
            let Step::Operate { operation: Ok(operation), .. } = step else { continue };
            let takes = operation.consumed().into_iter();
            let is_used = takes.filter(|r| r.shared).any(|r| agent.used.contains_one(&r));
            if left.apply(operation).is_ok() && !is_used {
                rescinded.extend(self.rescind_shared(&taken.agent_id, operation, now));
            }
        }
        rescinded
    }
}
