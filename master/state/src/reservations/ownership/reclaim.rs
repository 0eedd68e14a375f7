//! Reclaims resources for leases and purges with ordinary operations. The leader's command names
//! only the agent; the due steps follow from the state and its clock. A late or repeated command
//! therefore does no harm, and a new leader needs no further state.

use std::slice;
use std::time::Duration;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stack::Stack;
use resources::set::Resources;
use resources::types::id::{AgentId, OperationId};
use resources::types::time::Timestamp;

use super::Ownership;
use super::leases::LeaseWarning;
use super::purges::PurgeId;
use crate::agents::Agent;
use crate::command::limits::RECLAIM_STEPS_MAX;
use crate::command::{Change, Effect, Response};
pub use crate::values::ReclaimOrder;
use crate::{Moment, State};

/// A lease or purge step that is due on an agent.
#[derive(Debug)]
pub(super) enum Step {
    /// Warn that a lease expires after this time.
    Warn(Stack, Duration),
    /// Stop offering a reservation whose lease has run out.
    Expire(Stack),
    /// Drop the lease of a reservation that no longer exists.
    EndLease(Stack),
    /// Destroy or unreserve.
    Order(Operation),
    /// Release the claim on a volume that must now be skipped.
    Skip(Resource),
    /// Release the claim on a resource that no longer exists, after a failed order or a
    /// reconciliation.
    ReleaseMissing(Resource),
    /// Finish a purge on this agent.
    EndClaim(PurgeId),
}

impl Agent {
    /// Returns the number of lease and purge steps that a `Reclaim` would take at cluster time
    /// `now`.
    #[must_use]
    pub fn steps_due(&self, now: Timestamp, level: u32) -> usize {
        let Ownership { leases, claims, .. } = &*self.ownership;
        if leases.is_empty() && claims.is_empty() || self.holds_deletions() {
            return 0;
        }
        let purge_steps = claims.keys().flat_map(|id| self.purge_steps(*id));
        self.lease_steps(now, level).chain(purge_steps).take(RECLAIM_STEPS_MAX).count()
    }

    /// Returns the operation that releases the unused part of a resource, if it can be issued now.
    /// It touches only confirmed resources, so it depends on no pending order.
    pub(super) fn release_operation(&self, resource: &Resource) -> Option<Operation> {
        let mut idle: Resources = [resource].into_iter().collect();
        idle.subtract_all(&not_in(resource, &self.free(slice::from_ref(resource))));
        let released = vec![idle.iter().next()?.clone()];
        let operation = if resource.is_persistent_volume() {
            Operation::Destroy { volumes: released }
        } else {
            Operation::Unreserve { resources: released }
        };
        (self.has_confirmed(&idle) && self.check(None, &operation).is_ok()).then_some(operation)
    }

    fn unclaim_missing(&mut self, resource: &Resource) {
        if resource.is_persistent_volume() {
            self.claim_disks_of(slice::from_ref(resource));
        } else {
            let missing = not_in(resource, &self.total.subset([resource]));
            self.unclaim(&missing.iter().cloned().collect::<Vec<_>>());
        }
    }
}

/// The working state of one `Reclaim` command.
struct ReclaimPass<'a> {
    now: Moment,
    agent_id: &'a AgentId,
    /// The prefix of the order ids.
    id_prefix: &'a OperationId,
    steps: usize,
    effects: Vec<Effect>,
    orders: Vec<ReclaimOrder>,
}

impl State {
    /// Runs the due steps of an agent: first for its leases, then for each purge in turn, on the
    /// resources that earlier steps left.
    pub(crate) fn reclaim(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        id_prefix: &OperationId,
    ) -> (Response, Vec<Effect>) {
        let Some(agent) = self.agent(agent_id).filter(|it| !it.holds_deletions()) else {
            return (Response::Done, Vec::new());
        };
        let purges: Vec<PurgeId> = agent.ownership.claims.keys().copied().collect();
        let mut pass = ReclaimPass {
            now,
            agent_id,
            id_prefix,
            steps: 0,
            effects: Vec::new(),
            orders: Vec::new(),
        };
        for purge_id in [None].into_iter().chain(purges.into_iter().map(Some)) {
            let agent = self.agent(agent_id).expect("no step removes it");
            let budget = RECLAIM_STEPS_MAX - pass.steps;
            let steps: Vec<Step> = match purge_id {
                None => agent.lease_steps(now.clock, self.level).take(budget).collect(),
                Some(id) => agent.purge_steps(id).take(budget).collect(),
            };
            for step in steps {
                self.take_step(&mut pass, purge_id, step);
            }
        }
        pass.effects.extend((pass.steps > 0).then(|| Effect::CapacityChanged(agent_id.clone())));
        (Response::Reclaimed(pass.orders), pass.effects)
    }

    fn take_step(&mut self, pass: &mut ReclaimPass<'_>, purge_id: Option<PurgeId>, step: Step) {
        pass.steps += 1;
        let agent = self.agent_mut(pass.agent_id).expect("no step removes it");
        match step {
            Step::Warn(stack, left) => {
                agent.record_warning(stack.clone(), left, pass.now.clock);
                let warning = LeaseWarning { agent_id: agent.id.clone(), stack, left };
                pass.effects.push(Effect::Change(Change::LeaseExpiring(Box::new(warning))));
            }
            Step::Expire(stack) => {
                if let Some(lease) = agent.ownership.leases.get_mut(&stack) {
                    lease.is_expired = true;
                }
            }
            Step::EndLease(stack) => {
                agent.ownership.leases.remove_mut(&stack);
            }
            Step::Order(operation) => self.order_release(pass, purge_id, &operation),
            Step::Skip(volume) => agent.unclaim(&[volume]),
            Step::ReleaseMissing(resource) => agent.unclaim_missing(&resource),
            Step::EndClaim(id) => {
                agent.ownership.claims.remove_mut(&id);
                pass.effects.push(Effect::Change(Change::PurgeAgentFinished(id, agent.id.clone())));
            }
        }
    }

    fn order_release(
        &mut self,
        pass: &mut ReclaimPass<'_>,
        purge_id: Option<PurgeId>,
        order: &Operation,
    ) {
        let name = OperationId::parse(format!("{}.{}", pass.id_prefix, pass.steps))
            .expect("names of commands are short, and a number is added");
        let principal = purge_id.and_then(|id| self.purge(id)?.principal.clone());
        let result = self.operate(pass.now, principal.as_ref(), pass.agent_id, &name, order);
        // Earlier orders have filled the agent's queue. A later `Reclaim` retries this step.
        let Ok((_, effects)) = result else { return };
        pass.effects.extend(effects.into_iter().filter(|it| matches!(it, Effect::Order(_))));
        pass.orders.push(ReclaimOrder {
            purge_id,
            principal,
            operation_id: name,
            operation: order.clone(),
        });
        let Some(id) = purge_id else { return };
        let agent = self.agent_mut(pass.agent_id).expect("no step removes it");
        let last_order = agent.last_issued();
        if let Some(claim) = agent.ownership.claims.get_mut(&id) {
            claim.last_order = last_order;
        }
        if let Some(purge) = self.reservations.purges.get_mut(&id) {
            if matches!(order, Operation::Destroy { .. }) {
                purge.destroyed += 1
            } else {
                purge.unreserved += 1
            }
        }
    }
}

/// Returns the part of a resource that `set` does not contain.
fn not_in(resource: &Resource, set: &Resources) -> Resources {
    let mut rest: Resources = [resource].into_iter().collect();
    rest.subtract_all(set);
    rest
}
