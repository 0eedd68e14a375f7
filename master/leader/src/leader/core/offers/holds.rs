//! Holds the offers of an ACCEPT until it is decided or the term ends. A timeout never releases
//! them, because the ACCEPT may still be applied.

use std::collections::BTreeSet;
use std::time::Duration;

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{AgentId, FrameworkId, OfferId, StreamId};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use super::{Offers, as_offered};
use crate::allocator::agents::Offered;
use crate::leader::types::event::RequestId;
use crate::leader::types::scheduler::{Offer, SchedulerCall};
use crate::state::State;
use crate::state::command::accept::Step;
use crate::state::command::limits::BLOCKING_OBJECTS_MAX;

/// The longest text of a resource that is logged only for an error message.
const LISTED_BYTES_MAX: usize = 1_024;

/// An ACCEPT in flight.
#[derive(Debug)]
pub(crate) struct Hold {
    /// The held offers, with their sequence numbers.
    pub(crate) offers: Vec<(u64, Offer)>,
    /// The part of the offers that is in the command.
    pub(crate) proposed: Resources,
    /// The steps, kept to report failures if the ACCEPT is rejected.
    pub(crate) steps: Vec<Step>,
    /// Duration of the filter for unused resources.
    pub(crate) refuse: Duration,
    /// The stream that carried the offers and the ACCEPT.
    pub(crate) stream_id: Option<StreamId>,
    /// Retries of the ACCEPT that arrived meanwhile.
    pub(crate) retries: Vec<(RequestId, Box<SchedulerCall>)>,
    /// Arrival time of the ACCEPT.
    pub(crate) arrived_at: Timestamp,
}

/// The result of taking the offers of an ACCEPT.
#[derive(Debug)]
pub(crate) enum TakeResult {
    /// The offers are valid and were taken.
    Taken(TakenOffers),
    /// One of the offers is already held by this earlier ACCEPT from the same framework.
    Held(RequestId),
    /// The offers are invalid. Those that belong to this framework were released.
    Invalid {
        /// The error message.
        reason: String,
        /// Number of offers released.
        discarded: usize,
    },
}

/// The combined offers of an ACCEPT.
#[derive(Debug)]
pub(crate) struct TakenOffers {
    /// The agent of all the offers.
    pub(crate) agent_id: AgentId,
    /// The role of all the offers.
    pub(crate) role: Role,
    /// The sum of the offered resources.
    pub(crate) resources: Resources,
    /// The offers, with their sequence numbers.
    pub(crate) offers: Vec<(u64, Offer)>,
}

impl TakenOffers {
    /// Returns the part of the offers on which the outcome of these steps depends. Only that is
    /// logged, so the size of an offer limits neither the command nor the audit log.
    pub(crate) fn needed_for(&self, steps: &[Step]) -> Resources {
        let inputs: Vec<Vec<Resource>> = steps.iter().map(Step::inputs).collect();
        let mut touched = inputs.concat();
        let needed = self.resources.overlap(&touched);
        let mut rest = needed.clone();
        let all_fit = steps.iter().zip(&inputs).all(|(step, inputs)| match step {
            Step::Operate { operation, .. } => {
                operation.iter().all(|it| rest.apply(&it.clone().unallocated()).is_ok())
            }
            Step::Launch { .. } | Step::LaunchGroup { .. } => inputs.iter().all(|it| {
                let fits = rest.contains_one(it);
                if !it.shared {
                    rest.subtract(it);
                }
                fits
            }),
        });
        if all_fit {
            return needed;
        }
        // The status of a step that does not fit says what was offered instead: the volume of that
        // name, or the start of the list. Each may have long labels or many ports.
        let names =
            inputs.iter().flatten().filter_map(|it| it.reservation_role().zip(it.volume_id()));
        let volumes = names.filter_map(|(role, id)| self.resources.find_volume(role, id));
        let listed = volumes.take(BLOCKING_OBJECTS_MAX);
        let listed = listed.chain(self.resources.iter().take(BLOCKING_OBJECTS_MAX + 1));
        touched.extend(listed.filter(|it| it.to_string().len() <= LISTED_BYTES_MAX).cloned());
        self.resources.overlap(&touched)
    }
}

impl Offers {
    /// Returns the ACCEPTs that are proposed and not decided.
    pub(crate) fn accepts_in_flight(&self) -> impl Iterator<Item = &Hold> {
        self.holds.values()
    }

    /// Takes the offers of an ACCEPT, either all or none.
    pub(crate) fn take(&mut self, framework_id: &FrameworkId, ids: &[OfferId]) -> TakeResult {
        if let Some(request_id) = self.holder_of(framework_id, ids) {
            return TakeResult::Held(request_id);
        }
        if let Err(reason) = self.check(framework_id, ids) {
            let own = ids
                .iter()
                .filter_map(|id| self.number_of(id))
                .filter(|number| self.outstanding[number].offer.framework_id == *framework_id);
            let own: BTreeSet<u64> = own.collect();
            let discarded = self.withdraw(own).len();
            return TakeResult::Invalid { reason, discarded };
        }
        let numbers = ids.iter().filter_map(|id| self.number_of(id));
        let numbers: Vec<u64> = numbers.collect();
        let mut offers = Vec::with_capacity(numbers.len());
        let mut resources = Resources::new();
        for number in numbers {
            let Some(offer) = self.remove(number) else { continue };
            resources.add_all(&offer.resources);
            offers.push((number, offer));
        }
        let first = &offers.first().expect("an ACCEPT without an offer is invalid").1;
        let (agent_id, role) = (first.agent_id.clone(), first.role.clone());
        TakeResult::Taken(TakenOffers { agent_id, role, resources, offers })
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
    fn holder_of(&self, framework_id: &FrameworkId, ids: &[OfferId]) -> Option<RequestId> {
        if self.holds.is_empty() {
            return None;
        }
        ids.iter().find_map(|id| {
            let (_, number) = id.as_str().rsplit_once('-')?;
            let request_id = self.held_by.get(&number.parse().ok()?)?;
            let mut held = self.holds.get(request_id)?.offers.iter();
            let is_own =
                held.any(|(_, offer)| offer.offer_id == *id && offer.framework_id == *framework_id);
            is_own.then_some(*request_id)
        })
    }

    /// Holds the offers of a proposed ACCEPT until it is decided.
    pub(crate) fn hold(&mut self, request_id: RequestId, hold: Hold) {
        for (number, _) in &hold.offers {
            self.held_by.insert(*number, request_id);
        }
        self.holds.insert(request_id, hold);
    }
    /// Queues a retry of an ACCEPT until the original is decided.
    pub(crate) fn queue_retry(
        &mut self,
        held_by: RequestId,
        retry: (RequestId, Box<SchedulerCall>),
    ) {
        if let Some(hold) = self.holds.get_mut(&held_by) {
            hold.retries.push(retry);
        }
    }
    /// Removes the hold of an ACCEPT that was decided or never proposed.
    pub(crate) fn remove_hold(&mut self, request_id: RequestId) -> Option<Hold> {
        let hold = self.holds.remove(&request_id)?;
        for (number, _) in &hold.offers {
            self.held_by.remove(number);
        }
        Some(hold)
    }
    /// Keeps the offers of an ACCEPT with an unknown outcome held until the term ends. Returns its
    /// queued retries, whose outcome is unknown too.
    pub(crate) fn keep_holding(
        &mut self,
        request_id: RequestId,
    ) -> Vec<(RequestId, Box<SchedulerCall>)> {
        let hold = self.holds.get_mut(&request_id);
        hold.map(|hold| std::mem::take(&mut hold.retries)).unwrap_or_default()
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
        self.sync_agent(state, &first.agent_id);
        let (mut used, mut rest) = (hold.proposed.clone(), Resources::new());
        used.subtract_all(&unused.iter().collect());
        for (_, offer) in &hold.offers {
            self.allocator.release(as_offered(offer));
            rest.add_all(&offer.resources);
        }
        rest.subtract_all(&used);
        let refused = Offered { resources: &rest, ..as_offered(first) };
        self.allocator.add_filter(refused, hold.refuse, now);
    }
    /// Releases the offers of a failed ACCEPT without a filter.
    pub(crate) fn discard(&mut self, offers: &[(u64, Offer)]) {
        for (_, offer) in offers {
            self.allocator.release(as_offered(offer));
        }
    }
    /// Makes the offers of an ACCEPT that was never proposed outstanding again, so that it can be
    /// retried.
    pub(crate) fn restore(&mut self, hold: Hold) {
        let since = hold.arrived_at;
        for (number, offer) in hold.offers {
            self.insert(number, offer, since);
        }
    }
    /// Declines the offers of an ACCEPT that has no operations.
    pub(crate) fn decline_taken(&mut self, taken: &TakenOffers, refuse: Duration, now: Timestamp) {
        for (_, offer) in &taken.offers {
            self.allocator.decline(as_offered(offer), refuse, now);
        }
    }
    /// Rescinds other offers of the shared volumes that an ACCEPT destroys. Does so only if the
    /// DESTROY would succeed after the preceding operations and no task uses the volume.
    pub(crate) fn rescind_for_accept(
        &mut self,
        state: &State,
        taken: &TakenOffers,
        steps: &[Step],
        now: Timestamp,
    ) -> Vec<Offer> {
        let Some(agent) = state.agent(&taken.agent_id) else { return Vec::new() };
        let mut remaining = taken.resources.clone();
        let mut rescinded = Vec::new();
        for step in steps {
            let Step::Operate { operation: Ok(operation), .. } = step else { continue };
            let consumed = operation.consumed().into_iter();
            let is_used = consumed.filter(|r| r.shared).any(|r| agent.used.contains_one(&r));
            if remaining.apply(operation).is_ok() && !is_used {
                rescinded.extend(self.rescind_shared(&taken.agent_id, operation, now));
            }
        }
        rescinded
    }
}
