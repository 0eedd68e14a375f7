//! Decides between two processes that register with the same work directory.
//!
//! The newcomer is either the restarted agent, whose old connection has not timed out yet, or a
//! process on a copy of the directory. To find out, the leader pings the connected one and tells
//! the newcomer to retry. An answer to that ping proves that both ran at the same time. Then the
//! one with the more intact volumes stays, the connected one on a tie, and the other is told to
//! stay down.

use std::ops::ControlFlow;
use std::time::Duration;

use agent_protocol::message::{AgentInfo, MasterMessage, Registration};
use agent_protocol::transfer::Scheme;
use resources::cluster::capability::Features;
use resources::types::id::{AgentId, CheckpointId, Seq};
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;

use super::backoff::RetryAdvice;
use super::{LiveSession, Sessions};
use crate::leader::types::event::{Action, Origin, Proposal, SessionId};
use crate::state::State;
use crate::state::command::SyncStatus;

/// Delay before the newcomer retries.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Time for the connected agent to answer before an equally intact newcomer replaces it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of concurrent checks per work directory. Further newcomers retry later.
const PROBES_MAX: usize = 64;

/// The agent that registered on a session.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) checkpoint_id: CheckpointId,
    pub(super) features: Features,
    pub(super) transfer_scheme: Option<Scheme>,
    process: Process,
    applied_seq: Seq,
    unavailable_volumes: usize,
}

/// Identifies one agent process. Older agents send no nonce, so the other fields count too.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Process {
    nonce: Option<u64>,
    boot_counter: u64,
    hostname: SharedStr,
    host: SharedStr,
    port: u16,
}

/// A ping that was sent to the connected agent because of a newcomer.
#[derive(Debug)]
pub(super) struct Probe {
    newcomer: Process,
    /// The number of the ping. Pongs to earlier pings may come from a process that has died since.
    ping: u64,
    sent_at: Timestamp,
}

/// The defects of one copy of a work directory. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Damage {
    /// Typical of a copy of the checkpoint without the data.
    lacks_every_volume: bool,
    /// Ranks above the next field: an old copy does not even know which volumes it lacks.
    is_outdated: bool,
    unavailable_volumes: usize,
}

impl Peer {
    pub(super) fn new(registration: &Registration) -> Self {
        let AgentInfo { hostname, host, port, .. } = &registration.info;
        Self {
            checkpoint_id: registration.checkpoint_id.clone(),
            features: registration.features,
            transfer_scheme: registration.transfer_scheme,
            process: Process {
                nonce: registration.process_nonce,
                boot_counter: registration.boot_counter,
                hostname: hostname.as_str().into(),
                host: host.as_str().into(),
                port: *port,
            },
            applied_seq: registration.applied_seq,
            unavailable_volumes: registration.unavailable.len(),
        }
    }
}

impl LiveSession {
    /// Pings this agent on behalf of a newcomer, unless too many checks are open.
    fn start_probe(&mut self, id: SessionId, newcomer: &Peer, now: Timestamp) -> Option<Action> {
        if self.probes.len() >= PROBES_MAX {
            self.probes.retain(|probe| now.since(probe.sent_at) < PROBE_TIMEOUT);
        }
        (self.probes.len() < PROBES_MAX).then(|| {
            let ping = self.ping(id, MasterMessage::Ping);
            let newcomer = newcomer.process.clone();
            self.probes.push(Probe { newcomer, ping: self.pings_sent, sent_at: now });
            ping
        })
    }
}

impl Sessions {
    /// Continues if the newcomer on session `id` may take its work directory over, and breaks if
    /// it was refused.
    pub(super) fn resolve_duplicate(
        &mut self,
        state: &State,
        id: SessionId,
        newcomer: &Peer,
        now: Timestamp,
    ) -> ControlFlow<Vec<Action>, Vec<Action>> {
        let take_over = ControlFlow::Continue(Vec::new());
        let Some(&holder) = self.by_checkpoint.get(&newcomer.checkpoint_id) else {
            return take_over;
        };
        let Some(session) = self.by_id.get_mut(&holder) else { return take_over };
        let Some(current) =
            session.peer.as_ref().filter(|current| current.process != newcomer.process)
        else {
            // The same process on a new stream.
            return take_over;
        };
        let agent = state.agent_by_checkpoint(&newcomer.checkpoint_id);
        let Some((live, agent)) = session.live.as_mut().zip(agent) else {
            // The other registration is not decided yet.
            return ControlFlow::Break(self.ask_to_retry(id, None));
        };
        let volumes = agent.total.volumes().count();
        let damage = |peer: &Peer, is_outdated| Damage {
            lacks_every_volume: peer.unavailable_volumes >= volumes.max(1),
            is_outdated,
            unavailable_volumes: peer.unavailable_volumes,
        };
        let connected = damage(current, agent.status.sync_status() == SyncStatus::Regressed);
        let new = damage(newcomer, newcomer.applied_seq < agent.confirmed_seq);
        let Some(probe) = live.probes.iter().find(|it| it.newcomer == newcomer.process) else {
            let ping = live.start_probe(holder, newcomer, now);
            return ControlFlow::Break(self.ask_to_retry(id, ping));
        };
        if live.pongs_received < probe.ping {
            // A worse copy never displaces an agent that is merely slow: it waits until the
            // ordinary pings end that session.
            let is_silent = now.since(probe.sent_at) >= PROBE_TIMEOUT;
            return if is_silent && new <= connected {
                take_over
            } else {
                ControlFlow::Break(self.ask_to_retry(id, None))
            };
        }
        let (winner, loser) = if new < connected { (id, holder) } else { (holder, id) };
        let mut actions = self.report_duplicate(&agent.id, winner, loser);
        let reason = format!(
            "another agent, connected from {}, runs on a copy of this work directory",
            self.source(winner)
        );
        actions.extend(self.reject(loser, reason, RetryAdvice::DUPLICATE));
        if winner == id { ControlFlow::Continue(actions) } else { ControlFlow::Break(actions) }
    }

    fn ask_to_retry(&mut self, id: SessionId, ping: Option<Action>) -> Vec<Action> {
        let reason = "another process with this work directory is connected; the master is \
                      checking whether it still runs";
        let refusal = self.reject(id, reason.to_owned(), RetryAdvice::after(RETRY_DELAY));
        ping.into_iter().chain(refusal).collect()
    }

    /// One alarm per session of the winner: an older agent that lost is restarted again and again.
    fn report_duplicate(
        &mut self,
        agent_id: &AgentId,
        winner: SessionId,
        loser: SessionId,
    ) -> Vec<Action> {
        let Some(session) = self.by_id.get_mut(&winner) else { return Vec::new() };
        if std::mem::replace(&mut session.has_reported_duplicate, true) {
            return Vec::new();
        }
        let text = format!(
            "two agents run on copies of one work directory: the one connected from {} stays, \
             the one from {} was stopped",
            self.source(winner),
            self.source(loser)
        );
        let agent_id = Some(agent_id.clone());
        vec![Action::Propose(Origin::Internal, Proposal::RaiseAlarm { agent_id, text })]
    }

    /// The source address of a session. Both copies may advertise the same address.
    fn source(&self, id: SessionId) -> &str {
        self.by_id.get(&id).map_or("", |session| &session.address.0)
    }
}
