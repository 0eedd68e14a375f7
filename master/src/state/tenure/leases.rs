//! Leases: a reservation with a time to live is given back unless it is renewed. A warning always
//! comes first, and no lease ever costs a volume or a task. Next: `purges.rs`.

use std::time::Duration;

use resources::id::AgentId;
use resources::lease;
use resources::resource::Resource;
use resources::stable::{ReservationId, reservation_id};
use resources::stack::Stack;
use resources::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::reclaim::Step;
use crate::state::{Agent, Effect, Moment, Rejection, Response, State};

/// The warning comes when one of so many parts of the time to live is left.
const NOTICE_PARTS: u32 = 5;

/// Until when a reservation lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Cluster time of its end.
    pub until: Timestamp,
    /// How long before the end it is warned of; none once that is done.
    notice: Option<Duration>,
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
            let lease = Lease { until: now + ttl, notice: Some(ttl / NOTICE_PARTS) };
            self.tenure.leases.insert_mut(stack.clone(), lease);
        }
    }

    /// A warning went out. However late that was, the whole notice is left.
    pub(super) fn warned(&mut self, stack: Stack, notice: Duration, now: Timestamp) {
        self.tenure.leases.insert_mut(stack, Lease { until: now + notice, notice: None });
    }

    /// What leases ask for at `now`.
    pub(super) fn lease_steps(&self, now: Timestamp) -> impl Iterator<Item = Step> {
        let leases = self.tenure.leases.iter();
        let due = leases.filter(move |(_, it)| it.until <= now + it.notice.unwrap_or_default());
        due.flat_map(|(stack, lease)| match lease.notice {
            _ if !self.holds(stack) => vec![Step::EndLease(stack.clone())],
            Some(notice) => vec![Step::Warn(stack.clone(), notice)],
            // Data is of no use without the processors and the memory that were kept beside it.
            None if self.under(stack).any(Resource::is_persistent_volume) => Vec::new(),
            None => {
                let own = self.under(stack).filter(|held| held.reservations == *stack);
                own.filter_map(|held| self.release(held)).map(Step::Order).collect()
            }
        })
    }
}

impl State {
    /// Renews the reservations of these resources, all or none; also on an agent that is away.
    pub(in crate::state) fn renew(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        resources: &[Resource],
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let agent = self.known_agent(agent_id)?;
        let missing = resources.iter().filter(|resource| !agent.holds(&resource.reservations));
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
        for resource in resources {
            agent.renew_lease(&resource.reservations, now.clock);
        }
        Ok((Response::Done, Vec::new()))
    }
}
