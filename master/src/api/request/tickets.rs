//! The tickets with which callers prove to an agent that the leader has authorized and audited
//! their access to a volume. They live in this master's memory and are valid once, for one minute.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raft::adapter::runtime::random;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use sha2::{Digest as _, Sha256};

const LIFETIME: Duration = Duration::from_secs(60);
/// The maximum number of unused tickets.
const TICKETS_MAX: usize = 4_096;

/// The access that a ticket grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) agent_id: AgentId,
    pub(crate) role: Role,
    pub(crate) id: VolumeId,
    pub(crate) is_import: bool,
    /// Whether a freeze overrides the disruption budget. The agent does not know this.
    pub(crate) overrides_budget: bool,
}

/// The unused tickets with their expiry. They are stored by hash, so that the time of a lookup
/// reveals nothing about them.
#[derive(Debug, Default)]
pub(crate) struct Tickets(Mutex<BTreeMap<[u8; 32], (Grant, Instant)>>);

impl Tickets {
    /// Returns a new ticket, or `None` if there are too many.
    pub(crate) fn issue(&self, grant: Grant, now: Instant) -> Option<String> {
        let mut tickets = self.0.lock();
        tickets.retain(|_, (_, expiry)| now < *expiry);
        if tickets.len() >= TICKETS_MAX {
            return None;
        }
        let ticket = format!("{:016x}{:016x}", random(), random());
        tickets.insert(Sha256::digest(&ticket).into(), (grant, now + LIFETIME));
        Some(ticket)
    }

    /// Uses up a ticket, and returns its grant if it was valid for this access.
    pub(crate) fn redeem(&self, ticket: &str, wanted: &Grant, now: Instant) -> Option<Grant> {
        let found = self.0.lock().remove(&<[u8; 32]>::from(Sha256::digest(ticket)));
        let (grant, _) = found.filter(|(_, expiry)| now < *expiry)?;
        (grant == Grant { overrides_budget: grant.overrides_budget, ..wanted.clone() })
            .then_some(grant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_valid_once_for_its_access_until_it_expires() {
        let export = Grant {
            agent_id: AgentId::parse("S0").unwrap(),
            role: Role::parse("ads").unwrap(),
            id: VolumeId::parse("v1").unwrap(),
            is_import: false,
            overrides_budget: false,
        };
        let (tickets, now) = (Tickets::default(), Instant::now());
        let issue = || tickets.issue(export.clone(), now);
        let ticket = issue().unwrap();
        assert_eq!(tickets.redeem(&ticket, &export, now), Some(export.clone()));
        assert_eq!(tickets.redeem(&ticket, &export, now), None);
        let import = Grant { is_import: true, ..export.clone() };
        assert_eq!(tickets.redeem(&issue().unwrap(), &import, now), None);
        assert_eq!(tickets.redeem(&issue().unwrap(), &export, now + LIFETIME), None);
    }
}
