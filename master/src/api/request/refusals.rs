//! Remembers why this master last refused each agent, so that `doctor` can tell a refused agent
//! from an absent one. A refused caller changes nothing in the replicated state.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use resources::types::id::{AgentId, CheckpointId};
use schema::{Absence, AbsenceCause, RefusedAgent, build};
use tokio::time::Instant;

use crate::leader::View;
use crate::state::command::SourceAddr;

/// Maximum number of callers. A further one replaces the oldest, and returns with its next retry.
const CALLERS_MAX: usize = 1_024;
/// Maximum length of a reason, which may quote the caller.
const REASON_CHARS_MAX: usize = 400;

/// An agent is known by its work directory once it has sent its registration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Caller {
    Agent(CheckpointId),
    Address(IpAddr),
}

/// The time and the reason of each caller's last refusal.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<Caller, (Instant, String)>>);

impl Refusals {
    fn record(&self, caller: Caller, reason: &str) {
        let mut all = self.0.lock();
        all.insert(caller, (Instant::now(), reason.chars().take(REASON_CHARS_MAX).collect()));
        if all.len() > CALLERS_MAX {
            let oldest = all.iter().min_by_key(|(_, (at, _))| *at).map(|(it, _)| it.clone());
            all.remove(&oldest.expect("the map is not empty"));
        }
    }

    fn last(&self, caller: &Caller) -> Option<(Duration, String)> {
        self.0.lock().get(caller).map(|(at, reason)| (at.elapsed(), reason.clone()))
    }

    /// Returns the last refusal of an absent agent, which may be a failed handshake on `port`.
    pub(crate) fn explain(
        &self,
        view: &View,
        port: Option<&tls::Tls>,
        absence: &Absence,
    ) -> Option<RefusedAgent> {
        // An agent in maintenance is refused on purpose.
        if absence.connected || absence.cause == AbsenceCause::Maintenance {
            return None;
        }
        let agent = view.state.agent(&AgentId::parse(&absence.agent_id).ok()?)?;
        // A refusal from before the last contact has been overcome, possibly under another leader.
        let silence = view.wall.since(view.silence(agent).0);
        let is_current = |(age, _): &(Duration, String)| *age <= silence;
        let own = self.last(&Caller::Agent(agent.checkpoint_id.clone())).filter(is_current);
        let by_address = own.is_none();
        let (age, reason) = own.or_else(|| {
            let ip = agent.info.host.trim_matches(['[', ']']).parse().ok()?;
            let handshake = port.and_then(|it| it.last_rejection(ip));
            let handshake = handshake.map(|(age, reason)| (age, format!("TLS: {reason}")));
            self.last(&Caller::Address(ip)).into_iter().chain(handshake).filter(is_current).min()
        })?;
        let (agent_id, seconds) = (absence.agent_id.clone(), age.as_secs_f64());
        Some(build!(RefusedAgent { agent_id, reason, seconds, by_address }))
    }
}

/// One attempt to open a session, shared by both halves of its stream.
#[derive(Debug)]
pub(crate) struct Attempt {
    refusals: Arc<Refusals>,
    address: Option<IpAddr>,
    agent: OnceLock<CheckpointId>,
}

impl Attempt {
    pub(crate) fn new(refusals: &Arc<Refusals>, source: &SourceAddr) -> Arc<Self> {
        let address = source.0.parse::<SocketAddr>().ok().map(|it| it.ip().to_canonical());
        Arc::new(Self { refusals: Arc::clone(refusals), address, agent: OnceLock::new() })
    }

    pub(crate) fn identify(&self, id: &CheckpointId) {
        self.agent.get_or_init(|| id.clone());
    }

    #[cfg(test)]
    pub(crate) fn last_reason(&self) -> Option<String> {
        Some(self.refusals.last(&Caller::Address(self.address?))?.1)
    }

    pub(crate) fn refuse(&self, reason: &str) {
        let agent = self.agent.get().cloned().map(Caller::Agent);
        if let Some(caller) = agent.or(self.address.map(Caller::Address)) {
            self.refusals.record(caller, reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_replaces_the_oldest_refusals() {
        let refusals = Arc::default();
        let ip = |number: usize| IpAddr::from(Ipv4Addr::from(u32::try_from(number).unwrap()));
        for number in (0..=CALLERS_MAX).rev() {
            let source = SourceAddr(format!("{}:1", ip(number)).into());
            Attempt::new(&refusals, &source).refuse(&"é".repeat(1_000));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(refusals.0.lock().len(), CALLERS_MAX);
        assert_eq!(refusals.last(&Caller::Address(ip(CALLERS_MAX))), None);
        let newest = (Duration::from_secs(1), "é".repeat(REASON_CHARS_MAX));
        assert_eq!(refusals.last(&Caller::Address(ip(0))), Some(newest));
    }
}
