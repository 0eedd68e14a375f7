//! Registers an agent session: checks the fence, resolves duplicates, compares the agent with the
//! state, and sends the initial messages.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use agent_protocol::message::{Fence, Instruction, MasterMessage, Order, Registration};
use resources::operation::Operation;
use resources::types::id::{AgentId, Seq, Term};
use resources::types::time::Timestamp;

use super::backoff::{REGISTRATIONS_IN_FLIGHT_MAX, RetryAdvice};
use super::rollback::Position;
use super::stamping::stamped_messages;
use super::{LiveSession, Peer, Sessions};
use crate::hooks;
use crate::leader::core::RETRY_AFTER;
use crate::leader::types::event::{Action, Origin, Proposal, SessionId, SessionView};
use crate::state::agents::reconcile::{
    Comparison, compare, defer_shrinking, pack_unavailable, with_compatible_digest,
};
use crate::state::codec::encoded_bytes;
use crate::state::command::rejection::Rejection;
use crate::state::command::{Response, SyncStatus, level};
use crate::state::reservations::safeguards::volume_name;
use crate::state::{Agent, State};

/// Maximum encoded size of the imported reservations and volumes in a registration.
const IMPORTED_BYTES_MAX: u64 = 512 << 10;
/// Maximum encoded size of the stamps in a logged registration. Others count as missing.
const STAMPS_BYTES_MAX: u64 = 512 << 10;

impl Sessions {
    pub(crate) fn register(
        &mut self,
        state: &State,
        term: Term,
        id: SessionId,
        mut registration: Box<Registration>,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(session) = self.by_id.get_mut(&id) else { return Vec::new() };
        if session.peer.is_some() {
            return vec![self.close(id)];
        }
        // Terms are comparable only within one cluster and incarnation.
        let is_later = |fence: &&Fence| {
            Some(&fence.cluster_id) == state.cluster_id()
                && fence.incarnation == state.incarnation()
                && fence.term > term
        };
        let later = registration.fence.as_ref().filter(is_later).map(|fence| fence.term);
        session.position = Position::new(term, later, &registration);
        session.deferred.extend(lost_statuses(state, &registration));
        if state.is_restored() {
            // The agent may be ahead of the restored log, so the new incarnation must be applied
            // first.
            let reason = "the cluster was restored and begins a new incarnation".to_owned();
            return self.reject(id, reason, RetryAdvice::LATER);
        }
        if let Err(rejection) = state.check_admits(&registration) {
            return self.reject(id, rejection.to_string(), RetryAdvice::LATER);
        }
        if let Err(reason) = prepare_import(state, &mut registration) {
            return self.reject(id, reason.to_owned(), RetryAdvice::after(RETRY_AFTER));
        }
        if registration.info.domain.is_some() && state.level() < level::DOMAINS {
            // An older master would drop the domain when it applies the registration.
            let reason = "--domain can be recorded after `holdfast upgrade finish`";
            return self.reject(id, reason.to_owned(), RetryAdvice::LATER);
        }
        normalize_disks(state, &mut registration);
        defer_shrinking(state, &mut registration);
        let peer = Peer::new(&registration);
        let mut actions = match self.resolve_duplicate(state, id, &peer, now) {
            ControlFlow::Break(actions) => return actions,
            ControlFlow::Continue(actions) => actions,
        };
        // This follows the check for duplicates, because the term of a clone proves nothing.
        if let Some(later) = later.filter(|it| !self.admits_later_term(state, *it)) {
            actions.extend(self.reject_later_term(id, term, later));
            return actions;
        }
        actions.extend(self.take_over(id, peer));
        actions.extend(self.note_evidence(state, term, &mut registration));
        drop_needless_stamps(state, &mut registration);
        let is_ahead = later.is_some() || registration.ahead_of.is_some();
        actions.extend(match compare(state, &registration) {
            // An unchanged agent needs no log entry, which keeps failover cheap.
            Comparison::Unchanged { agent_id, sync_status } if !is_ahead => {
                self.go_live(state, id, agent_id, sync_status, now)
            }
            Comparison::Confirm { agent_id, upto, exceptions } if !is_ahead => {
                self.report(agent_id.clone(), upto, exceptions);
                self.go_live(state, id, agent_id, SyncStatus::InSync, now)
            }
            // Rejections also go through the log: this master may have been deposed.
            comparison @ (Comparison::Admit
            | Comparison::Unchanged { .. }
            | Comparison::Confirm { .. }
            | Comparison::Change(_)
            | Comparison::Refuse(_)) => {
                self.propose_registration(state, id, registration, &comparison, now)
            }
        });
        actions
    }

    fn propose_registration(
        &mut self,
        state: &State,
        id: SessionId,
        mut registration: Box<Registration>,
        comparison: &Comparison,
        now: Timestamp,
    ) -> Vec<Action> {
        pack_unavailable(state, &mut registration, comparison);
        let Some(registration) = with_compatible_digest(state, registration, comparison) else {
            let reason = "its large total differs from the log, which can be recorded \
                          after `holdfast upgrade finish`";
            return self.reject(id, reason.to_owned(), RetryAdvice::LATER);
        };
        let Some(session) = self.by_id.get(&id) else { return Vec::new() };
        if self.registering.len() >= REGISTRATIONS_IN_FLIGHT_MAX {
            let advice = self.retry_schedule.next(now);
            return self.reject(id, "too many agents are registering at once".to_owned(), advice);
        }
        self.registering.insert(id);
        let (principal, source) = (session.principal.clone(), session.address.clone());
        let proposal = Proposal::Register { principal, source, registration };
        vec![Action::Propose(Origin::Session(id), proposal)]
    }

    /// Makes this session the owner of its work directory. Closes the old session and drops its
    /// unread messages.
    fn take_over(&mut self, id: SessionId, peer: Peer) -> Vec<Action> {
        let old = self.by_checkpoint.insert(peer.checkpoint_id.clone(), id);
        let closed = old.map(|old| {
            self.on_closed(old);
            Action::Close(old)
        });
        if let Some(session) = self.by_id.get_mut(&id) {
            session.peer = Some(peer);
        }
        closed.into_iter().collect()
    }

    /// Completes a registration that was applied or rejected.
    pub(crate) fn registration_decided(
        &mut self,
        state: &State,
        id: SessionId,
        response: Response,
        now: Timestamp,
    ) -> Vec<Action> {
        self.registering.remove(&id);
        let Some(session) = self.by_id.get(&id) else { return Vec::new() };
        // The commit shows that no successor was elected before the agent sent its fence.
        let raise = session.position.later_term.map(|term| Action::RaiseFence(id, term));
        let actions = match response {
            Response::Registered { agent_id, sync_status } => {
                self.go_live(state, id, agent_id, sync_status, now)
            }
            Response::Rejected(Rejection::Registration(refusal)) => {
                self.reject(id, refusal.to_string(), RetryAdvice::from(&refusal))
            }
            Response::Rejected(rejection) => {
                self.reject(id, rejection.to_string(), RetryAdvice::LATER)
            }
            Response::Done
            | Response::RuleSet
            | Response::Service(_)
            | Response::Amended(_)
            | Response::Reclaimed(_)
            | Response::Declared(_)
            | Response::PurgeStarted { .. }
            | Response::MemberChangeAccepted { .. }
            | Response::Accepted { .. }
            | Response::MoveStarted { .. }
            | Response::Transacted { .. }
            | Response::Subscribed { .. }
            | Response::AcceptApplied { .. } => {
                vec![self.close(id)]
            }
        };
        raise.into_iter().chain(actions).collect()
    }

    /// Closes the session of a registration that was not decided. The agent retries.
    pub(crate) fn registration_undecided(&mut self, id: SessionId) -> Vec<Action> {
        self.registering.remove(&id);
        if self.is_open(id) { vec![self.close(id)] } else { Vec::new() }
    }

    fn go_live(
        &mut self,
        state: &State,
        id: SessionId,
        agent_id: AgentId,
        sync_status: SyncStatus,
        now: Timestamp,
    ) -> Vec<Action> {
        let Some(session) = self.by_id.get_mut(&id) else { return Vec::new() };
        let Some(agent) = state.agent(&agent_id) else { return vec![self.close(id)] };
        let orders: Vec<Order> = agent.outstanding(Seq(0)).collect();
        let deferred = std::mem::take(&mut session.deferred);
        let live = session.live.insert(LiveSession {
            agent_id: agent_id.clone(),
            sent_upto: orders.last().map_or(agent.last_issued(), |order| order.seq),
            pinged_at: now,
            missed_pings: 0,
            last_seen: now,
            pings_sent: 0,
            pongs_received: 0,
            probes: Vec::new(),
            overdue_ping: 0,
        });
        let mut messages = Vec::from_iter(session.position.update(agent));
        messages.extend(cancellations(state, &agent_id, &orders));
        messages.push(MasterMessage::Welcome {
            agent_id: agent_id.clone(),
            ping_interval: self.ping_settings.interval,
            pings_missed_max: self.ping_settings.missed_max,
        });
        match sync_status {
            SyncStatus::InSync => {
                messages.extend(adoption(agent));
                messages.push(MasterMessage::Acknowledge { upto: agent.confirmed_seq });
                messages.extend(stamped_messages(state, agent, orders));
            }
            SyncStatus::Diverged | SyncStatus::Regressed => messages.push(MasterMessage::SendTotal),
        }
        messages.extend(deferred.into_iter().map(MasterMessage::Instruct));
        let send = |message| Action::Send(id, Box::new(message));
        let mut actions: Vec<Action> = messages.into_iter().map(send).collect();
        if !self.masters.is_empty() {
            actions.push(live.ping(id, MasterMessage::Masters(self.masters.clone())));
        }
        let view = SessionView {
            features: session.peer.as_ref().map(|peer| peer.features).unwrap_or_default(),
            transfer_scheme: session.peer.as_ref().and_then(|peer| peer.transfer_scheme),
            transfers: Vec::new(),
            backups: Vec::new(),
            clock_offset_ms: None,
            failed_creates: Vec::new(),
            connected_at: now,
            address: session.address.clone(),
        };
        self.by_ping_time.insert((now, id));
        self.forget_defection(&agent_id);
        self.await_heartbeat(&agent_id, view.features, now);
        self.views.live.insert(agent_id.clone(), view);
        self.liveness_changes.insert(agent_id.clone(), None);
        self.revision += 1;
        self.live.insert(agent_id, id);
        actions
    }
}

/// Checks that the cluster can record an import from Mesos. A list that is too large for a log
/// entry is dropped: the agent is then admitted as diverged, and reconciled in several steps.
fn prepare_import(state: &State, registration: &mut Registration) -> Result<(), &'static str> {
    let Some(imported) = &mut registration.imported else { return Ok(()) };
    if state.level() < level::MESOS_IMPORT {
        return Err("an agent from Mesos can join after `holdfast upgrade finish`");
    }
    if encoded_bytes(&*imported) > IMPORTED_BYTES_MAX {
        imported.clear();
    }
    Ok(())
}

/// Asks for the acknowledged statuses that the state lacks, as after a rollback of the masters. A
/// task whose checks keep passing sends no further one, so it would seem to be starting forever.
fn lost_statuses(state: &State, registration: &Registration) -> Vec<Instruction> {
    let lost = registration.tasks.iter().filter_map(|report| {
        let results = report.acknowledged?;
        let task = state.task(&report.framework_id, &report.task_id).filter(|it| !it.is_ended())?;
        // The registration itself gives an unreachable task its state back.
        let is_known = (task.state == report.state || task.is_unreachable())
            && task.status().map(|it| it.check_results()).unwrap_or_default() == results;
        let (framework_id, task_id) = (&report.framework_id, &report.task_id);
        (!is_known).then(|| Instruction::RepeatStatus {
            framework_id: framework_id.clone(),
            task_id: task_id.clone(),
        })
    });
    lost.collect()
}

/// Returns the kills of tasks whose launch is among the orders. The usual kill follows the launch,
/// so the task would run for a moment, perhaps beside its successor on another agent.
fn cancellations(state: &State, agent_id: &AgentId, orders: &[Order]) -> Vec<MasterMessage> {
    let mut launched = BTreeSet::new();
    for order in orders {
        if let Operation::Launch(launch) = &order.operation {
            launched.extend(launch.tasks.iter().map(|it| (&launch.framework_id, &it.task_id)));
        }
    }
    if launched.is_empty() {
        return Vec::new();
    }
    let kills = state.instructions(agent_id).filter(|it| {
        matches!(it, Instruction::Kill { framework_id, task_id, .. }
            if launched.contains(&(framework_id, task_id)))
    });
    kills.map(MasterMessage::Instruct).collect()
}

/// Returns the operator's reconciliation decision, which the agent must receive before any order.
fn adoption(agent: &Agent) -> Option<MasterMessage> {
    let (applied_seq, digest) = agent.adoption()?;
    Some(MasterMessage::Adopt { applied_seq, digest })
}

impl Sessions {
    /// Brings a live agent up to date after its sync status changed.
    pub(crate) fn resync(&mut self, state: &State, agent_id: &AgentId) -> Vec<Action> {
        let Some(id) = self.live.get(agent_id).copied() else { return Vec::new() };
        let live = self.by_id.get_mut(&id).and_then(|session| session.live.as_mut());
        let Some((live, agent)) = live.zip(state.agent(agent_id)) else { return Vec::new() };
        let mut messages = Vec::new();
        match agent.status.sync_status() {
            SyncStatus::InSync => {
                let orders: Vec<Order> = agent.outstanding(Seq(0)).collect();
                live.sent_upto = orders.last().map_or(agent.last_issued(), |order| order.seq);
                messages.extend(adoption(agent));
                messages.push(MasterMessage::Acknowledge { upto: agent.confirmed_seq });
                messages.extend(stamped_messages(state, agent, orders));
            }
            SyncStatus::Diverged | SyncStatus::Regressed => messages.push(MasterMessage::SendTotal),
        }
        messages.into_iter().map(|message| Action::Send(id, Box::new(message))).collect()
    }
}

/// Brings failed disks, unavailable volumes and the shortfall into the form that the state keeps.
fn normalize_disks(state: &State, registration: &mut Registration) {
    if state.level() < level::FAILED_DISKS {
        // An older master would ignore them. Their volumes are still listed as unavailable.
        registration.failed_disks.clear();
    }
    if state.level() < level::HARDWARE_CHANGES {
        registration.info.shortfall.clear();
    }
    registration.unavailable.sort_by_key(volume_name);
}

/// Keeps the stamps out of the log unless a restore or an awaited import needs them. They change
/// with each launch.
fn drop_needless_stamps(state: &State, registration: &mut Registration) {
    let is_needed = || {
        let agent = state.agent_by_checkpoint(&registration.checkpoint_id);
        hooks::needs_stamps(state, agent)
            || registration.ahead_of.is_some()
            || state.is_from_earlier_incarnation(registration)
            || agent.is_some_and(crate::state::Agent::has_holds)
    };
    if state.level() < level::COPY_STATES || !is_needed() {
        let agent = state.agent_by_checkpoint(&registration.checkpoint_id);
        registration.copies.retain(|copy| agent.is_some_and(|it| it.is_import_reported(copy)));
        registration.copies.shrink_to_fit();
    }
    if state.level() < level::VOLUME_RECORDS {
        // Masters that were restored to an earlier level meet agents with the stamps of this one.
        for copy in &mut registration.copies {
            (copy.stamp.uid, copy.stamp.is_moved_away) = (None, false);
        }
    }
    let mut bytes = 0;
    registration.copies.retain(|copy| {
        bytes += encoded_bytes(copy);
        bytes <= STAMPS_BYTES_MAX
    });
}
