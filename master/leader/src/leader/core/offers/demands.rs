//! Meets the demands of a service that the allocation cycles have not served. The resources go
//! straight into an offer to the service, because a cycle might give them to another framework
//! again. No offer is rescinded unless a whole demand is then met.

use resources::resource::Resource;
use resources::types::id::FrameworkId;
use resources::types::time::Timestamp;

use super::{Offers, as_offered};
use crate::allocator::agents::Offered;
use crate::allocator::{Allocation, Part};
use crate::hooks;
use crate::leader::types::scheduler::{Demand, Offer};
use crate::state::State;

impl Offers {
    /// Returns the rescinded offers, and the new ones.
    pub(crate) fn meet_demands(
        &mut self,
        state: &State,
        framework_id: &FrameworkId,
        demands: Vec<Demand>,
        now: Timestamp,
    ) -> (Vec<Offer>, Vec<Offer>) {
        if !self.is_ready {
            return (Vec::new(), Vec::new());
        }
        let (mut rescinded, mut created) = (self.sync_stale_agents(state), Vec::new());
        let mut over_quota = Vec::new();
        for (agent_id, role, resources) in demands {
            let wanted =
                Offered { framework_id, role: &role, agent_id: &agent_id, resources: &resources };
            if !self.allocator.may_grant(wanted, now) {
                continue;
            }
            let Some(holders) = self.holders(state, wanted) else { continue };
            // The search for quota may visit every offer, so it fails once for equal amounts.
            let amounts =
                resources.filter(|it| !it.is_reserved() && it.value.as_scalar().is_some());
            let charge = (role.clone(), amounts);
            if over_quota.contains(&charge) {
                continue;
            }
            let Some(consumers) = self.consumers(state, wanted, &holders) else {
                over_quota.push(charge);
                continue;
            };
            rescinded.extend(self.withdraw(holders.into_iter().chain(consumers)));
            self.allocator.grant(wanted);
            let parts = vec![Part { agent_id, resources }];
            let allocation = Allocation { framework_id: framework_id.clone(), role, parts };
            let offers = self.create_offers(state, allocation, now);
            created.extend(offers.into_iter().flat_map(|(_, offers)| offers));
        }
        (rescinded, created)
    }

    /// Returns the offers that have the wanted resources, as far as those are not free.
    fn holders(&mut self, state: &State, wanted: Offered<'_>) -> Option<Vec<u64>> {
        let touched: Vec<Resource> = wanted.resources.iter().cloned().collect();
        let mut available = self.allocator.free(wanted.agent_id).overlap(&touched);
        let mut numbers = Vec::new();
        for number in self.by_agent.get(wanted.agent_id).into_iter().flatten() {
            let offer = &self.outstanding[number].offer;
            if yields(state, offer) {
                let part = offer.resources.overlap(&touched);
                available.add_all(&part);
                numbers.push((*number, part));
            }
        }
        available.contains(wanted.resources).then_some(())?;
        // The newest offers are the most likely to be used, so they are spared first.
        let mut needed = Vec::new();
        for (number, part) in numbers.into_iter().rev() {
            available.subtract_all(&part);
            if !available.contains(wanted.resources) {
                available.add_all(&part);
                needed.push(number);
            }
        }
        Some(needed)
    }

    /// Returns the further offers, on any agent, that use up the quota for the wanted resources.
    fn consumers(
        &mut self,
        state: &State,
        wanted: Offered<'_>,
        holders: &[u64],
    ) -> Option<Vec<u64>> {
        let Self { outstanding, allocator, .. } = self;
        let released = holders.iter().map(|number| as_offered(&outstanding[number].offer));
        let others = outstanding.iter().rev().filter(|(number, _)| !holders.contains(number));
        let others = others.filter(|(_, it)| yields(state, &it.offer));
        let others = others.map(|(number, it)| (*number, as_offered(&it.offer)));
        allocator.find_quota(wanted, released, others)
    }
}

/// Services answer each offer at once, and must not take turns at rescinding each other's.
fn yields(state: &State, offer: &Offer) -> bool {
    !hooks::is_service(state, &offer.framework_id)
}
