//! Leases: a reservation with a time to live is unreserved unless it is renewed. A warning always
//! comes first, and expiry never destroys a volume or kills a task.

use std::time::Duration;

use resources::resource::stack::Stack;
use resources::resource::{Resource, lease};
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::reclaim::Step;
use crate::agents::Agent;
use crate::command::rejection::Rejection;
use crate::command::{Effect, Response, level};
pub use crate::values::LeaseWarning;
use crate::{Moment, State};

/// The warning is issued when `1 / NOTICE_DIVISOR` of the time to live is left.
const NOTICE_DIVISOR: u32 = 5;

/// The lease of a reservation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Cluster time at which the lease expires.
    pub until: Timestamp,
    /// How long before expiry to warn. `None` once the warning was issued.
    notice: Option<Duration>,
    /// Set from `level::HARDENING` on when it has run out: the reservation is no longer offered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_expired: bool,
}

impl Lease {
    /// Returns whether the lease has expired, which it cannot before its warning.
    pub(crate) fn has_run_out(&self, now: Timestamp) -> bool {
        self.notice.is_none() && self.until <= now
    }
}

impl Agent {
    /// Returns the lease of a reservation, if it has one.
    #[must_use]
    pub fn lease(&self, stack: &Stack) -> Option<&Lease> {
        self.ownership.leases.get(stack)
    }

    /// Restarts the lease of a reservation that has a time to live.
    pub(crate) fn renew_lease(&mut self, stack: &Stack, now: Timestamp) {
        if let Ok(Some(ttl)) = lease::ttl(stack) {
            let lease =
                Lease { until: now + ttl, notice: Some(ttl / NOTICE_DIVISOR), is_expired: false };
            self.ownership.leases.insert_mut(stack.clone(), lease);
        }
    }

    /// Records the warning. The full notice period starts now, however late the warning was.
    pub(super) fn record_warning(&mut self, stack: Stack, notice: Duration, now: Timestamp) {
        let lease = Lease { until: now + notice, notice: None, is_expired: false };
        self.ownership.leases.insert_mut(stack, lease);
    }

    pub(crate) fn is_expired(&self, resource: &Resource) -> bool {
        self.lease(&resource.reservations).is_some_and(|it| it.is_expired)
    }

    /// Returns the resources of expired leases, except those that another role has refined.
    pub(crate) fn expired(&self) -> Resources {
        let expired = self.ownership.leases.iter().filter(|(_, lease)| lease.is_expired);
        expired.flat_map(|(stack, _)| self.leased(stack)).collect()
    }

    fn leased<'a>(&'a self, stack: &'a Stack) -> impl Iterator<Item = &'a Resource> {
        self.resources_under(stack).filter(move |resource| resource.reservations == *stack)
    }

    /// Returns the lease steps that are due at `now`.
    pub(super) fn lease_steps(&self, now: Timestamp, level: u32) -> impl Iterator<Item = Step> {
        let leases = self.ownership.leases.iter();
        let due = leases.filter(move |(_, it)| it.until <= now + it.notice.unwrap_or_default());
        due.flat_map(move |(stack, lease)| match lease.notice {
            _ if !self.has_reservation(stack) => vec![Step::EndLease(stack.clone())],
            Some(notice) => vec![Step::Warn(stack.clone(), notice)],
            None => {
                let expires = level >= level::HARDENING && !lease.is_expired;
                let mut steps = Vec::from_iter(expires.then(|| Step::Expire(stack.clone())));
                // Keep the whole reservation while it has a volume, which needs its CPU and memory.
                if !self.resources_under(stack).any(Resource::is_persistent_volume) {
                    let orders =
                        self.leased(stack).filter_map(|resource| self.release_operation(resource));
                    steps.extend(orders.map(Step::Order));
                }
                steps
            }
        })
    }
}

impl State {
    /// Renews the reservations of these resources, all or none. The agent may be absent.
    pub(crate) fn renew(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        resources: &[Resource],
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let agent = self.known_agent(agent_id)?;
        let empty = agent.empty_stacks(resources.iter().map(|resource| &resource.reservations));
        let missing = resources.iter().filter(|resource| empty.contains(&resource.reservations));
        let wanted: Vec<Resource> = missing.cloned().collect();
        if !wanted.is_empty() {
            let (agent_id, (available, blocked_by, volumes, tasks)) =
                (agent_id.clone(), Default::default());
            return Err(Rejection::Insufficient {
                agent_id,
                wanted,
                available,
                blocked_by,
                volumes,
                tasks,
            });
        }
        let agent = self.agent_mut(agent_id).expect("looked up above");
        let was_expired = resources.iter().any(|it| agent.is_expired(it));
        for resource in resources {
            agent.renew_lease(&resource.reservations, now.clock);
        }
        let offered_again = was_expired.then(|| Effect::CapacityChanged(agent_id.clone()));
        Ok((Response::Done, Vec::from_iter(offered_again)))
    }
}
