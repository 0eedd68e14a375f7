//! Runs one allocation cycle: selects the agents to visit and their order.
//!
//! An agent is visited only after a change that could lead to a new offer: resources were freed, or
//! a framework subscribed, revived or had a filter expire.

use resources::types::time::Timestamp;

use super::Allocator;
use super::agents::entry::AgentIndex;
use super::allocate::{Cycle, Stage};
use super::fairness::drf::NodeId;
use super::types::{Allocation, Part};

/// If more clients than this changed, agents are offered to all clients in DRF order instead.
const CHANGED_CLIENTS_MAX: usize = 16;

impl Allocator {
    /// Runs one cycle and returns its allocations. They stay held until they are released.
    pub fn allocate(&mut self, now: Timestamp) -> Vec<Allocation> {
        self.process_changes(now);
        if self.queued.is_empty() || self.is_recovering(now) {
            return Vec::new();
        }
        self.cycle_number += 1;
        self.totals.tree.sort(&self.totals.kinds);
        let mut cycle = Cycle::new(&mut self.totals, &self.filters, &self.settings);
        let queued = std::mem::take(&mut self.queued);
        if cycle.totals.quotas.unsatisfied().next().is_some() {
            for index in visit_order(&queued, self.cycle_number, Stage::Guarantees) {
                if let Some(agent) = &mut self.agents[index.0] {
                    cycle.allocate_guarantees(index, agent);
                }
            }
        }
        for index in visit_order(&queued, self.cycle_number, Stage::Fairness) {
            if let Some(agent) = &mut self.agents[index.0] {
                cycle.allocate_fair_shares(index, agent);
            }
        }
        let (allocated, allocated_shared) = (cycle.allocated, cycle.allocated_shared);
        self.withheld.extend(cycle.withheld);
        for index in allocated_shared.into_keys() {
            // Other frameworks may get a copy in later cycles. Recompute so that the totals count
            // it once.
            self.mark_stale(index);
            self.queue_for_all(index);
        }
        self.to_allocations(allocated)
    }

    /// Processes pending changes and queues the agents to visit.
    fn process_changes(&mut self, now: Timestamp) {
        self.expire_filters(now);
        self.rebuild(usize::MAX);
        if !self.retired_slots.is_empty() {
            let agents = &self.agents;
            self.queued.retain(|index| agents[index.0].is_some());
            self.free_slots.append(&mut self.retired_slots);
        }
        for (client, framework_id, role) in self.totals.clients.sweep() {
            self.totals.tree.remove_client(&role, &framework_id);
            self.filters.clear_client(client);
            self.changed_clients.remove(&client);
        }
        if self.totals.quotas.take_loosened() {
            for index in std::mem::take(&mut self.withheld) {
                self.queue_for_all(index);
            }
        }
        let changed = std::mem::take(&mut self.changed_clients);
        if changed.is_empty() {
            return;
        }
        for slot in 0..self.agents.len() {
            let index = AgentIndex(slot);
            let Some(agent) = &mut self.agents[slot] else { continue };
            if agent.free.is_empty() && !agent.free.has_shared() {
                continue;
            }
            let is_new = if changed.len() > CHANGED_CLIENTS_MAX {
                agent.queue_for_all()
            } else {
                changed
                    .iter()
                    .fold(false, |is_new, client| agent.queue_for_client(*client) | is_new)
            };
            if is_new {
                self.queued.push(index);
            }
        }
    }

    /// Removes expired filters and queues their agents for the affected clients.
    pub(super) fn expire_filters(&mut self, now: Timestamp) {
        for (index, client) in self.filters.expire(now) {
            self.queue_for_client(index, client);
        }
    }

    fn to_allocations(&self, allocated: Vec<Vec<Part>>) -> Vec<Allocation> {
        let allocated = allocated.into_iter().enumerate().filter(|(_, parts)| !parts.is_empty());
        let allocation = |(slot, parts)| {
            let (framework_id, role) = self.totals.clients.key(NodeId(slot));
            Allocation { framework_id, role, parts }
        };
        let mut allocations: Vec<Allocation> = allocated.map(allocation).collect();
        allocations.sort_unstable_by(|left, right| {
            (&left.framework_id, &left.role).cmp(&(&right.framework_id, &right.role))
        });
        allocations
    }
}

/// Orders agents by slot, rotated by a hash of the cycle and stage, so that no agent is always
/// first and the order is deterministic. Mesos shuffles instead, but visiting neighbours in memory
/// is several times faster.
fn visit_order(queued: &[AgentIndex], cycle: u64, stage: Stage) -> Vec<AgentIndex> {
    let mut order = queued.to_vec();
    order.sort_unstable();
    order.dedup();
    let agents = u64::try_from(order.len().max(1)).unwrap_or(u64::MAX);
    let first = mix(cycle << 1 | u64::from(stage == Stage::Guarantees)) % agents;
    order.rotate_left(usize::try_from(first).unwrap_or_default());
    order
}

/// The finalizer of SplitMix64.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
