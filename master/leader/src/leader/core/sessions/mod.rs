//! Tracks agent sessions: which agents are live, which orders they were sent, and what they
//! reported. All state here is soft and ends with the term.
//!
//! - `registration.rs`: fencing and registration of a new session
//! - `rollback.rs`: agents that are ahead of masters that went back in time
//! - `rivals.rs`: agents that have met the masters of another incarnation
//! - `duplicates.rs`: two processes with the same work directory
//! - `backoff.rs`: retry delays for rejected registrations
//! - `pings.rs`: health checks
//! - `round_trips.rs`: proves that an agent was running after a given moment
//! - `heartbeats.rs`: the confirmations of instances' health
//! - `reports.rs`: batches order confirmations for the log
//! - `stamping.rs`: tells agents the uids of volumes, the copies that a launch replaces, and the
//!   files that a DESTROY keeps

mod backoff;
mod duplicates;
mod heartbeats;
mod pings;
mod registration;
mod reports;
mod rivals;
mod rollback;
mod round_trips;
mod stamping;

use std::collections::{BTreeMap, BTreeSet};

use agent_protocol::backup::{BackupReport, BackupWork};
use agent_protocol::message::{AgentMessage, ExecutorExit, Instruction, MasterMessage, Order};
use agent_protocol::transfer::JobId;
use agent_protocol::transfer::{Transfer, TransferReport};
use resources::containers::trie::Trie;
use resources::task::{ExecutorName, StatusUpdate};
use resources::types::id::{AgentId, CheckpointId, Principal, Seq};
use resources::types::raw_message::RawMessage;
use resources::types::time::Timestamp;

use self::backoff::{RetryAdvice, RetrySchedule};
use self::duplicates::{Peer, Probe};
use self::heartbeats::Deadlines;
pub use self::pings::Pings;
use self::reports::Reports;
use self::rivals::Witnesses;
use self::rollback::{Position, TermCheck};
pub(crate) use self::round_trips::{RoundTrip, RoundTripState};
use self::stamping::stamped_messages;
use crate::hooks;
use crate::leader::types::event::{Action, Origin, Proposal, SessionId, SessionViews};
use crate::state::State;
use crate::state::agents::reconcile::Difference;
use crate::state::command::rejection::RegistrationRefusal;
use crate::state::command::{CommandKind, Response, SourceAddr, level};

/// The agent sessions of the current term.
#[derive(Debug)]
pub(crate) struct Sessions {
    ping_settings: Pings,
    /// Boxed because ascending ids leave the nodes of the B-tree half empty.
    by_id: BTreeMap<SessionId, Box<Session>>,
    live: BTreeMap<AgentId, SessionId>,
    /// Live sessions by the time of their last ping.
    by_ping_time: BTreeSet<(Timestamp, SessionId)>,
    /// The session that owns each work directory, live or still registering.
    by_checkpoint: BTreeMap<CheckpointId, SessionId>,
    reports: Reports,
    deadlines: Deadlines,
    /// The live agents and those seen in this term, as published to readers.
    views: SessionViews,
    /// Incremented on every change of `views`.
    revision: u64,
    /// Agents that connected or disconnected since the last check, with the time of last contact
    /// for those that left a ping unanswered.
    liveness_changes: BTreeMap<AgentId, Option<Timestamp>>,
    /// Sessions whose registration is in flight.
    registering: BTreeSet<SessionId>,
    /// Spreads the retries of agents that were rejected because of load.
    retry_schedule: RetrySchedule,
    /// The masters' public addresses, as last sent to the agents.
    masters: Vec<String>,
    term_check: TermCheck,
    witnesses: Witnesses,
}

/// The part of an agent message that the core still has to handle.
#[derive(Debug)]
pub(crate) enum MessageOutcome {
    /// The message was handled and produced these actions.
    Done(Vec<Action>),
    /// Task status updates.
    Statuses(AgentId, Vec<StatusUpdate>),
    /// The progress of a transfer.
    Transfer(AgentId, TransferReport),
    /// The progress of work on a repository.
    Backup(AgentId, Box<BackupReport>),
    /// Executor exits.
    Exited(AgentId, Vec<ExecutorExit>),
    /// The agent wants to unregister.
    Unregister(AgentId),
    /// A message from an executor to its scheduler.
    ExecutorMessage {
        /// The executor's agent.
        agent_id: AgentId,
        /// The sending executor.
        executor: ExecutorName,
        /// The payload.
        data: RawMessage,
    },
}

#[derive(Debug)]
struct Session {
    principal: Option<Principal>,
    address: SourceAddr,
    peer: Option<Peer>,
    live: Option<LiveSession>,
    /// Instructions to send as soon as the session is live.
    deferred: Vec<Instruction>,
    /// Whether an alarm was raised about a second process on its work directory.
    has_reported_duplicate: bool,
    position: Position,
}

/// A session whose agent is registered.
#[derive(Debug)]
struct LiveSession {
    agent_id: AgentId,
    /// Sequence number of the last order sent.
    sent_upto: Seq,
    pinged_at: Timestamp,
    missed_pings: u32,
    /// Time of the last ping that was sent while no earlier ping was unanswered.
    last_seen: Timestamp,
    /// Pings sent. The agent answers each with one pong, in order.
    pings_sent: u64,
    pongs_received: u64,
    /// Checks whether this agent still runs: one for each other process that claims to be it.
    probes: Vec<Probe>,
    /// The number of the last ping whose round trip timed out, or 0.
    overdue_ping: u64,
}

impl Sessions {
    pub(crate) fn new(ping_settings: Pings) -> Self {
        Self {
            ping_settings,
            by_id: BTreeMap::new(),
            live: BTreeMap::new(),
            by_ping_time: BTreeSet::new(),
            by_checkpoint: BTreeMap::new(),
            reports: Reports::default(),
            deadlines: Deadlines::default(),
            views: SessionViews::default(),
            revision: 0,
            liveness_changes: BTreeMap::new(),
            registering: BTreeSet::new(),
            retry_schedule: RetrySchedule::new(),
            masters: Vec::new(),
            term_check: TermCheck::Unchecked,
            witnesses: Witnesses::default(),
        }
    }

    /// Returns whether the agent has registered with this leader.
    pub(crate) fn has_registered(&self, agent_id: &AgentId) -> bool {
        self.views.registered.contains_key(agent_id)
    }
    pub(super) fn is_live(&self, agent_id: &AgentId) -> bool {
        self.live.contains_key(agent_id)
    }
    /// Takes the agents that connected or disconnected since the last call, with the time of last
    /// contact for those that left a ping unanswered.
    pub(super) fn take_liveness_changes(&mut self) -> BTreeMap<AgentId, Option<Timestamp>> {
        std::mem::take(&mut self.liveness_changes)
    }

    pub(crate) fn on_opened(
        &mut self,
        id: SessionId,
        principal: Option<Principal>,
        address: SourceAddr,
    ) {
        let session = Session {
            principal,
            address,
            peer: None,
            live: None,
            deferred: Vec::new(),
            has_reported_duplicate: false,
            position: Position::default(),
        };
        self.by_id.insert(id, Box::new(session));
    }

    pub(super) fn is_open(&self, id: SessionId) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Removes a session. Its pending reports are kept, because they belong to the agent.
    pub(crate) fn on_closed(&mut self, id: SessionId) {
        let Some(session) = self.by_id.remove(&id) else { return };
        self.registering.remove(&id);
        if let Some(live) = session.live {
            self.by_ping_time.remove(&(live.pinged_at, id));
            if self.live.get(&live.agent_id) == Some(&id) {
                self.live.remove(&live.agent_id);
                self.views.live.remove(&live.agent_id);
                self.views.usage.remove(&live.agent_id);
                self.views.contacts.unanswered.remove(&live.agent_id);
                // The connection of a silent agent may time out long after its silence began.
                let silent_since = (live.missed_pings > 0).then_some(live.last_seen);
                self.liveness_changes.insert(live.agent_id, silent_since);
                self.revision += 1;
            }
        }
        if let Some(peer) = session.peer
            && self.by_checkpoint.get(&peer.checkpoint_id) == Some(&id)
        {
            self.by_checkpoint.remove(&peer.checkpoint_id);
        }
    }

    /// Closes all sessions.
    pub(super) fn close_all(&mut self) -> Vec<Action> {
        let ids: Vec<SessionId> = self.by_id.keys().copied().collect();
        self.by_id.clear();
        self.by_ping_time.clear();
        self.views.live = Trie::default();
        self.views.usage = Trie::default();
        self.views.contacts.unanswered = Trie::default();
        let disconnected = std::mem::take(&mut self.live).into_keys();
        self.liveness_changes.extend(disconnected.map(|agent_id| (agent_id, None)));
        self.registering.clear();
        self.by_checkpoint.clear();
        self.masters.clear();
        self.term_check = TermCheck::Unchecked;
        self.reports = Reports::default();
        self.revision += 1;
        ids.into_iter().map(Action::Close).collect()
    }

    /// Clears the set of agents seen in this term.
    pub(super) fn clear_registered(&mut self) {
        self.views.registered = Trie::default();
        self.views.contacts.closed = Trie::default();
        self.views.are_deletions_paused = false;
        self.views.rivals.clear();
        self.witnesses = Witnesses::default();
        self.deadlines = Deadlines::default();
        self.revision += 1;
    }

    /// Returns a counter that increases whenever [`Sessions::views`] changes.
    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the live sessions and the agents seen in this term.
    pub(super) fn views(&self) -> SessionViews {
        self.views.clone()
    }

    fn close(&mut self, id: SessionId) -> Action {
        self.on_closed(id);
        Action::Close(id)
    }

    fn reject(&mut self, id: SessionId, reason: String, advice: RetryAdvice) -> Vec<Action> {
        let message = Box::new(advice.into_message(reason));
        vec![Action::Send(id, message), self.close(id)]
    }
}

/// Live sessions.
impl Sessions {
    pub(super) fn on_message(
        &mut self,
        state: &State,
        id: SessionId,
        message: AgentMessage,
    ) -> MessageOutcome {
        let Some(live) = self.by_id.get_mut(&id).and_then(|session| session.live.as_mut()) else {
            // The first message of a session must be a registration.
            let is_open = self.is_open(id);
            return MessageOutcome::Done(if is_open { vec![self.close(id)] } else { Vec::new() });
        };
        let agent_id = live.agent_id.clone();
        if std::mem::take(&mut live.missed_pings) > 1 {
            self.views.contacts.unanswered.remove(&agent_id);
            self.revision += 1;
        }
        MessageOutcome::Done(match message {
            // The core passes these to their own handlers.
            AgentMessage::Register(_) | AgentMessage::Heartbeat(_) => vec![self.close(id)],
            AgentMessage::Pong => {
                live.pongs_received += 1;
                self.check_principal(state, id, &agent_id).into_iter().collect()
            }
            AgentMessage::Usage(report) => {
                self.views.usage.insert(agent_id, report);
                self.revision += 1;
                Vec::new()
            }
            AgentMessage::Unregister => return MessageOutcome::Unregister(agent_id),
            AgentMessage::Statuses(updates) => return MessageOutcome::Statuses(agent_id, updates),
            AgentMessage::Backup(report) => return MessageOutcome::Backup(agent_id, report),
            AgentMessage::Transfer(report) => return MessageOutcome::Transfer(agent_id, report),
            AgentMessage::Exited(exited) => return MessageOutcome::Exited(agent_id, exited),
            AgentMessage::FrameworkMessage { executor, data } => {
                return MessageOutcome::ExecutorMessage { agent_id, executor, data };
            }
            AgentMessage::Report { upto, exceptions } => {
                let confirmed = state.agent(&agent_id).map(|agent| agent.confirmed_seq);
                match confirmed.filter(|confirmed| upto <= *confirmed) {
                    Some(upto) => {
                        vec![Action::Send(id, Box::new(MasterMessage::Acknowledge { upto }))]
                    }
                    None => {
                        self.report(agent_id, upto, exceptions);
                        Vec::new()
                    }
                }
            }
            AgentMessage::Resend { from } => match state.agent(&agent_id) {
                Some(agent) if from > agent.confirmed_seq => {
                    let orders = stamped_messages(state, agent, agent.outstanding(from).collect());
                    orders.map(|message| Action::Send(id, Box::new(message))).collect()
                }
                // The agent lacks orders that it confirmed, so its disk changed. It must
                // re-register.
                Some(_) | None => vec![self.close(id)],
            },
            AgentMessage::Total { applied_seq, resources } => {
                let difference = state.divergence(&agent_id, applied_seq, &resources);
                let proposal = difference.map(|Difference { disk_state, foreign, missing }| {
                    Proposal::RecordDivergence { agent_id, foreign, missing, held: disk_state }
                });
                proposal.map(|p| Action::Propose(Origin::Internal, p)).into_iter().collect()
            }
        })
    }

    /// Binds an agent to the principal of its session, or ends the session if an operator has
    /// moved the agent to another one. Runs at each pong, which also covers agents that connected
    /// before the feature level rose.
    fn check_principal(
        &mut self,
        state: &State,
        id: SessionId,
        agent_id: &AgentId,
    ) -> Option<Action> {
        let principal = self.by_id.get(&id)?.principal.as_ref()?;
        match &state.agent(agent_id)?.principal {
            Some(bound) => (bound != principal).then(|| self.close(id)),
            None if state.level() < level::HARDENING => None,
            None => {
                let (agent_id, principal) = (agent_id.clone(), principal.clone());
                let kind = Box::new(CommandKind::BindAgent { agent_id, principal });
                let proposal = Proposal::Command { principal: None, source: None, kind };
                Some(Action::Propose(Origin::Internal, proposal))
            }
        }
    }

    /// Sends the orders of one applied entry. Each agent's orders must be in ascending order.
    pub(crate) fn send_orders(
        &mut self,
        state: &State,
        orders: BTreeMap<AgentId, Vec<Order>>,
    ) -> Vec<Action> {
        let mut actions = Vec::new();
        for (agent_id, mut orders) in orders {
            let Some(id) = self.live.get(&agent_id).copied() else { continue };
            let Some(live) = self.by_id.get_mut(&id).and_then(|s| s.live.as_mut()) else {
                continue;
            };
            orders.retain(|order| order.seq > live.sent_upto);
            let Some(first) = orders.first() else { continue };
            let Some(agent) = state.agent(&agent_id) else { continue };
            if first.seq > live.sent_upto.next() {
                // There is a gap. Effects are only a hint, so read the outstanding orders from the
                // state.
                orders = agent.outstanding(live.sent_upto.next()).collect();
            }
            live.sent_upto = orders.last().map_or(live.sent_upto, |order| order.seq);
            actions.extend(
                stamped_messages(state, agent, orders).map(|m| Action::Send(id, Box::new(m))),
            );
        }
        actions
    }

    pub(super) fn acknowledge(&self, agent_id: &AgentId, upto: Seq) -> Option<Action> {
        let id = self.live.get(agent_id)?;
        Some(Action::Send(*id, Box::new(MasterMessage::Acknowledge { upto })))
    }

    pub(super) fn send_transfers(&self, agent_id: &AgentId, all: Vec<Transfer>) -> Option<Action> {
        Some(Action::Send(*self.live.get(agent_id)?, Box::new(MasterMessage::Transfers(all))))
    }

    /// Publishes an agent's latest report of a running move.
    pub(super) fn record_transfer(&mut self, state: &State, id: &AgentId, report: TransferReport) {
        let Some(view) = self.views.live.get_mut(id) else { return };
        view.transfers.retain(|known| known.move_id != report.move_id);
        view.transfers.push(report);
        view.transfers.retain(|it| hooks::is_move_running(state, it.move_id));
        self.revision += 1;
    }

    pub(super) fn send_backups(&self, agent_id: &AgentId, all: Vec<BackupWork>) -> Option<Action> {
        Some(Action::Send(*self.live.get(agent_id)?, Box::new(MasterMessage::Backups(all))))
    }

    /// Publishes an agent's latest report of a running job.
    pub(super) fn record_backup(&mut self, state: &State, id: &AgentId, report: BackupReport) {
        let Some(view) = self.views.live.get_mut(id) else { return };
        view.backups.retain(|known| known.job != report.job);
        view.backups.push(report);
        view.backups.retain(|it| hooks::is_backup_job_running(state, JobId(it.job)));
        self.revision += 1;
    }

    /// Sends an instruction to an agent if it is live.
    pub(super) fn instruct(&self, agent_id: &AgentId, instruction: Instruction) -> Option<Action> {
        let id = self.live.get(agent_id)?;
        Some(Action::Send(*id, Box::new(MasterMessage::Instruct(instruction))))
    }

    /// Sends an instruction, or defers it if the agent's registration is applied but its session is
    /// not live yet.
    pub(super) fn instruct_or_defer(
        &mut self,
        state: &State,
        agent_id: &AgentId,
        instruction: Instruction,
    ) -> Option<Action> {
        if !self.is_live(agent_id)
            && let Some(agent) = state.agent(agent_id)
            && let Some(id) = self.by_checkpoint.get(&agent.checkpoint_id)
            && let Some(session) = self.by_id.get_mut(id)
        {
            session.deferred.push(instruction);
            return None;
        }
        self.instruct(agent_id, instruction)
    }

    /// Closes an agent's session so that it re-registers and learns its current id and state.
    pub(super) fn force_reregistration(&mut self, agent_id: &AgentId) -> Option<Action> {
        let id = self.live.get(agent_id).copied()?;
        Some(self.close(id))
    }

    /// Rejects an agent that was marked gone, which makes it kill its tasks and exit.
    pub(super) fn reject_gone(&mut self, agent_id: &AgentId) -> Vec<Action> {
        let Some(id) = self.live.get(agent_id).copied() else { return Vec::new() };
        let refusal = RegistrationRefusal::Gone { agent_id: agent_id.clone() };
        self.reject(id, refusal.to_string(), RetryAdvice::from(&refusal))
    }

    /// Completes an unregistration and closes the session.
    pub(super) fn unregistration_decided(
        &mut self,
        id: SessionId,
        response: &Response,
    ) -> Vec<Action> {
        if !self.is_open(id) {
            return Vec::new();
        }
        let is_applied = *response == Response::Done;
        let reply = is_applied.then(|| Action::Send(id, Box::new(MasterMessage::Unregistered)));
        let closed = self.close(id);
        reply.into_iter().chain([closed]).collect()
    }

    /// Closes the session of an agent whose machine is down. It cannot re-register until the
    /// machine is up.
    pub(super) fn shut_down(&mut self, agent_id: &AgentId) -> Option<Action> {
        let id = self.live.get(agent_id).copied()?;
        Some(self.close(id))
    }
}
