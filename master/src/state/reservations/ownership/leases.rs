//! Leases: a reservation with a time to live is given back unless it is renewed. A warning always
//! comes first, and no lease ever costs a volume or a task. Next: `purges.rs`.

use std::time::Duration;

use resources::resource::stable_id::{ReservationId, reservation_id};
use resources::resource::stack::Stack;
use resources::resource::{Resource, lease};
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::reclaim::Step;
use crate::state::agents::Agent;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Effect, Response, level};
use crate::state::{Moment, State};

/// The warning comes when one of so many parts of the time to live is left.
const NOTICE_PARTS: u32 = 5;

/// Until when a reservation lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Cluster time of its end.
    pub until: Timestamp,
    /// How long before the end it is warned of; none once that is done.
    notice: Option<Duration>,
    /// Set from `level::HARDENING` on when it has run out: the reservation is no longer offered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_expired: bool,
}

impl Lease {
    /// Whether its time is over. It is not before its warning went out.
    pub(crate) fn has_run_out(&self, now: Timestamp) -> bool {
        self.notice.is_none() && self.until <= now
    }
}

/// A reservation is about to expire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Where.
    pub agent_id: AgentId,
    /// Which.
    pub stack: Stack,
    /// Cluster time that is left to renew it.
    pub left: Duration,
}

impl Warning {
    /// The name of the reservation.
    #[must_use]
    pub fn reservation_id(&self) -> ReservationId {
        reservation_id(&self.agent_id, &self.stack)
    }
}

impl Agent {
    /// The lease of a reservation, if it has one.
    #[must_use]
    pub fn lease(&self, stack: &Stack) -> Option<&Lease> {
        self.tenure.leases.get(stack)
    }

    /// Begins the time to live of a reservation anew, if it has one.
    pub(super) fn renew_lease(&mut self, stack: &Stack, now: Timestamp) {
        if let Ok(Some(ttl)) = lease::ttl(stack) {
            let lease =
                Lease { until: now + ttl, notice: Some(ttl / NOTICE_PARTS), is_expired: false };
            self.tenure.leases.insert_mut(stack.clone(), lease);
        }
    }

    /// A warning went out. However late that was, the whole notice is left.
    pub(super) fn warned(&mut self, stack: Stack, notice: Duration, now: Timestamp) {
        let lease = Lease { until: now + notice, notice: None, is_expired: false };
        self.tenure.leases.insert_mut(stack, lease);
    }

    /// The resources of expired leases, without those that another role has refined.
    pub(crate) fn expired(&self) -> Resources {
        let expired = self.tenure.leases.iter().filter(|(_, lease)| lease.is_expired);
        expired.flat_map(|(stack, _)| self.leased(stack)).collect()
    }

    fn leased<'a>(&'a self, stack: &'a Stack) -> impl Iterator<Item = &'a Resource> {
        self.under(stack).filter(move |held| held.reservations == *stack)
    }

    /// What leases ask for at `now`.
    pub(super) fn lease_steps(&self, now: Timestamp, level: u32) -> impl Iterator<Item = Step> {
        let leases = self.tenure.leases.iter();
        let due = leases.filter(move |(_, it)| it.until <= now + it.notice.unwrap_or_default());
        due.flat_map(move |(stack, lease)| match lease.notice {
            _ if !self.holds(stack) => vec![Step::EndLease(stack.clone())],
            Some(notice) => vec![Step::Warn(stack.clone(), notice)],
            None => {
                let expires = level >= level::HARDENING && !lease.is_expired;
                let mut steps = Vec::from_iter(expires.then(|| Step::Expire(stack.clone())));
                // Data is of no use without the processors and memory that were kept beside it.
                if !self.under(stack).any(Resource::is_persistent_volume) {
                    let orders = self.leased(stack).filter_map(|held| self.release(held));
                    steps.extend(orders.map(Step::Order));
                }
                steps
            }
        })
    }
}

impl State {
    /// Renews the reservations of these resources, all or none; also on an agent that is away.
    pub(crate) fn renew(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        resources: &[Resource],
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let agent = self.known_agent(agent_id)?;
        let vacant = agent.vacant(resources.iter().map(|resource| &resource.reservations));
        let missing = resources.iter().filter(|resource| vacant.contains(&resource.reservations));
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
        let is_expired =
            |it: &Resource| agent.lease(&it.reservations).is_some_and(|it| it.is_expired);
        let was_expired = resources.iter().any(is_expired);
        for resource in resources {
            agent.renew_lease(&resource.reservations, now.clock);
        }
        let offered_again = was_expired.then(|| Effect::CapacityChanged(agent_id.clone()));
        Ok((Response::Done, Vec::from_iter(offered_again)))
    }
}
