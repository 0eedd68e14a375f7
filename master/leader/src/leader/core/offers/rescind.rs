//! Rescinds the offers that conflict with an operation: just enough to satisfy an operator
//! call, and all offers of a shared volume that is being destroyed.

use resources::operation::Operation;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::Offers;
use crate::leader::types::event::CallId;
use crate::leader::types::request::Request;
use crate::leader::types::scheduler::Offer;
use crate::state::State;

impl Offers {
    /// Rescinds the offers that a validated operator call needs, and keeps its resources out of new
    /// offers until it is decided. Returns the rescinded offers.
    pub(crate) fn rescind_for(
        &mut self,
        state: &State,
        call_id: CallId,
        request: &Request,
        now: Timestamp,
    ) -> Vec<Offer> {
        if !self.may_have_offers() {
            return Vec::new();
        }
        let mut rescinded = Vec::new();
        let batch = request.operations();
        let mut agents: Vec<&AgentId> = batch.operations.iter().map(|(id, _)| *id).collect();
        agents.sort_unstable();
        agents.dedup();
        for agent_id in agents {
            let on_agent = batch.operations.iter().filter(|(id, _)| *id == agent_id);
            let operations: Vec<&Operation> = on_agent.map(|(_, operation)| *operation).collect();
            rescinded.extend(self.rescind_on_agent(state, agent_id, &operations, now));
            let consumed = operations.iter().flat_map(|operation| operation.consumed()).collect();
            self.claimed.entry(agent_id.clone()).or_default().insert(call_id, consumed);
            self.claimed_agents.entry(call_id).or_default().push(agent_id.clone());
        }
        rescinded
    }
    /// Releases the claims of an operator call that completed.
    pub(crate) fn release_claims(&mut self, call_id: CallId) {
        for agent_id in self.claimed_agents.remove(&call_id).unwrap_or_default() {
            let Some(calls) = self.claimed.get_mut(&agent_id) else { continue };
            calls.remove(&call_id);
            if calls.is_empty() {
                self.claimed.remove(&agent_id);
            }
        }
    }

    /// Returns whether there is an active framework or an outstanding offer.
    fn may_have_offers(&self) -> bool {
        self.allocator.has_active_frameworks() || !self.outstanding.is_empty()
    }

    fn rescind_on_agent(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        operations: &[&Operation],
        now: Timestamp,
    ) -> Vec<Offer> {
        if !self.by_agent.contains_key(agent_id) {
            return Vec::new();
        }
        let mut rescinded = Vec::new();
        for operation in operations {
            rescinded.extend(self.rescind_shared(agent_id, operation, now));
        }
        let Some(agent) = state.agent(agent_id) else { return rescinded };
        // Unlike an offer, a command may use resources that the agent has not confirmed yet.
        let touched: Vec<Resource> = operations.iter().flat_map(|it| it.consumed()).collect();
        let mut free = agent.usable(&touched);
        for held in self.allocator.held_on(agent_id) {
            free = free.available(&held.subset(&touched));
        }
        while let Err(missing) = try_all(&free, operations) {
            let Some(number) = self.next_to_rescind(agent_id, &free, operations, &missing) else {
                break;
            };
            let Some(offer) = self.rescind(number, now) else { break };
            free.add_all(&offer.resources);
            rescinded.push(offer);
        }
        rescinded
    }

    /// Picks an offer that is sufficient on its own, or else the first with some of the missing
    /// resources.
    fn next_to_rescind(
        &self,
        agent_id: &AgentId,
        free: &Resources,
        operations: &[&Operation],
        missing: &[Resource],
    ) -> Option<u64> {
        let has_missing = |number: &u64| {
            let offered = &self.outstanding[number].offer.resources;
            missing.iter().any(|resource| offered.counterpart(resource).is_some())
        };
        let numbers = self.by_agent.get(agent_id)?.iter().copied();
        let candidates: Vec<u64> = numbers.filter(has_missing).collect();
        let suffices = |number: &&u64| {
            let mut combined = free.clone();
            combined.add_all(&self.outstanding[*number].offer.resources);
            try_all(&combined, operations).is_ok()
        };
        candidates.iter().find(suffices).or(candidates.first()).copied()
    }

    /// Rescinds all offers that contain a shared volume of a DESTROY.
    pub(super) fn rescind_shared(
        &mut self,
        agent_id: &AgentId,
        operation: &Operation,
        now: Timestamp,
    ) -> Vec<Offer> {
        let Operation::Destroy { volumes } = operation else { return Vec::new() };
        let shared: Vec<&Resource> = volumes.iter().filter(|volume| volume.shared).collect();
        if shared.is_empty() {
            return Vec::new();
        }
        let numbers = self.by_agent.get(agent_id).cloned().unwrap_or_default();
        let has_volume = |number: &u64| {
            let offered = &self.outstanding[number].offer.resources;
            shared.iter().any(|volume| offered.contains_one(volume))
        };
        let conflicting: Vec<u64> = numbers.into_iter().filter(has_volume).collect();
        conflicting.into_iter().filter_map(|number| self.rescind(number, now)).collect()
    }
}

/// Applies the operations in order to a copy of `free`. On failure, returns the resources that the
/// failing operation consumes.
fn try_all(free: &Resources, operations: &[&Operation]) -> Result<(), Vec<Resource>> {
    let mut remaining = free.clone();
    for operation in operations {
        if remaining.apply(operation).is_err() {
            return Err(operation.consumed());
        }
    }
    Ok(())
}
