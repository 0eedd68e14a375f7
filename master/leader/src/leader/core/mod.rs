//! The leader's decisions, as a pure function from state, event and time to actions.
//!
//! The core holds only soft state, which is discarded when the term ends. It proposes everything
//! that must outlive the leader. It uses no channels, async tasks, clocks or Raft types, so golden
//! scripts can drive it directly.
//!
//! - `handlers/`: one handler per kind of event
//! - `sessions/`: agent registration, pings, orders and reports
//! - `liveness/`: detection of away and unreachable agents
//! - `frameworks/`: scheduler streams and failover timeouts
//! - `offers/`, `inverse_offers.rs`: outstanding offers and inverse offers
//! - `tasks.rs`, `status_retries.rs`: task status updates and retries of operation statuses
//! - `agent_gc.rs`, `reclaimer.rs`: periodic cleanup of agents and resources
//! - `disk_faults.rs`: tells frameworks of the failed disks of their tasks
//! - `refusals.rs`: counts and reports the refused operations of frameworks
//! - `partial_registrations.rs`: repeats registrations that could not be stored whole
//! - `order_batches.rs`: splits orders into messages
//! - `counters.rs`: counters for metrics
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

mod agent_gc;
pub mod counters;
mod disk_faults;
mod frameworks;
pub mod handlers;
mod inverse_offers;
mod liveness;
mod offers;
mod order_batches;
mod partial_registrations;
mod reclaimer;
mod refusals;
mod sessions;
mod status_retries;
mod tasks;

use std::collections::BTreeMap;
use std::time::Duration;

use resources::cluster::weight::Weight;
use resources::types::id::{AgentId, FrameworkId, OfferId, OperationId, Term};
use resources::types::role::Role;
use resources::types::time::Timestamp;

use self::agent_gc::AgentGc;
pub use self::agent_gc::AgentGcPolicy;
use self::counters::Counts;
use self::disk_faults::DiskFaults;
use self::frameworks::{BacklogItem, Frameworks};
use self::handlers::moves_back::HeldMove;
use self::handlers::operator::ParkedCalls;
use self::inverse_offers::InverseOffers;
use self::liveness::Liveness;
pub use self::liveness::{Rate, RemovalPolicy, Share};
use self::offers::Offers;
use self::partial_registrations::PartialRegistrations;
use self::reclaimer::Reclaimer;
use self::refusals::Refusals;
pub use self::sessions::Pings;
use self::sessions::Sessions;
use self::status_retries::StatusRetries;
use self::tasks::Tasks;
use super::types::event::{Action, Event, Origin, Proposal, SessionId, SessionViews, WaiterId};
use super::types::request::WaitError;
use super::types::scheduler::{Demand, InverseOfferResponse, Offer, SchedulerEvent};
use super::types::stalls::Stall;
use crate::jobs::Mover;
use crate::jobs::backups::Coordinator;
use crate::state::State;
use crate::state::command::{CommandKind, Notice};

/// Retry delay suggested to a caller that hits a limit.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Settings that are fixed for the life of the process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Agent ping settings.
    pub pings: Pings,
    /// Allocator settings.
    pub allocator: crate::allocator::Settings,
    /// Age at which an unused offer is rescinded; `None` disables the timeout.
    pub offer_timeout: Option<Duration>,
    /// Time for agents to re-register with a new leader, and the minimum time for frameworks.
    pub agent_reregister_timeout: Duration,
    /// Initial role weights, used only if the cluster has none.
    pub weights: BTreeMap<Role, Weight>,
    /// Limits on marking agents unreachable.
    pub removal: RemovalPolicy,
    /// Garbage collection of absent agents.
    pub agent_gc: AgentGcPolicy,
}

/// The leader's soft state. Outside a term, it rejects all requests.
#[derive(Debug)]
pub struct Core {
    active_term: Option<ActiveTerm>,
    pub(super) sessions: Sessions,
    partial_registrations: PartialRegistrations,
    pub(super) liveness: Liveness,
    agent_gc: AgentGc,
    reclaimer: Reclaimer,
    pub(super) mover: Mover,
    pub(super) backups: Coordinator,
    /// Agents that asked to unregister, kept until all their reports are in the log.
    pub(super) unregistering: BTreeMap<AgentId, SessionId>,
    pub(super) frameworks: Frameworks,
    pub(super) offers: Offers,
    refusals: Refusals,
    disk_faults: DiskFaults,
    pub(super) tasks: Tasks,
    pub(super) status_retries: StatusRetries,
    pub(super) parked: ParkedCalls,
    held_moves: Vec<HeldMove>,
    pub(super) report_batching: ReportBatching,
    /// Callers that wait for an operation to settle.
    pub waiters: BTreeMap<OperationId, Vec<WaiterId>>,
    /// Counters for the metrics. The event loop adds the times that it measures.
    pub counts: Counts,
    pub(super) inverse_offers: InverseOffers,
    /// Initial role weights, used only if the cluster has none.
    pub(super) weights: BTreeMap<Role, Weight>,
}

/// Tracks recent operator calls, so that agent reports can share their log entries. A busy leader
/// then writes no entries that contain only reports.
#[derive(Debug, Default)]
pub(super) struct ReportBatching {
    /// A call was proposed since the inbox was last drained.
    pub(super) has_call_in_batch: bool,
    /// A call was proposed since the last tick.
    pub(super) has_call_since_tick: bool,
}

/// The term in which this master leads.
#[derive(Debug)]
struct ActiveTerm {
    term: Term,
    /// Cluster time and wall time at the start of the term.
    clock: Timestamp,
    wall: Timestamp,
    /// Whether the first commands of the term must be proposed, initially or after a failure.
    is_start_due: bool,
    /// Whether an operator's weights were proposed, which `--weights` must not overwrite.
    has_weight_update: bool,
}

impl Core {
    /// Creates the core of a master that is not yet the leader.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            active_term: None,
            sessions: Sessions::new(settings.pings),
            partial_registrations: PartialRegistrations::default(),
            liveness: Liveness::new(
                settings.pings,
                settings.removal,
                settings.agent_reregister_timeout,
            ),
            agent_gc: AgentGc::new(settings.agent_gc),
            reclaimer: Reclaimer::default(),
            mover: Mover::default(),
            backups: Coordinator::default(),
            unregistering: BTreeMap::new(),
            frameworks: Frameworks::new(settings.agent_reregister_timeout),
            offers: Offers::new(settings.allocator, settings.offer_timeout),
            refusals: Refusals::default(),
            disk_faults: DiskFaults::default(),
            tasks: Tasks::default(),
            status_retries: StatusRetries::default(),
            parked: ParkedCalls::new(),
            held_moves: Vec::new(),
            report_batching: ReportBatching::default(),
            waiters: BTreeMap::new(),
            counts: Counts::default(),
            inverse_offers: InverseOffers::default(),
            weights: settings.weights,
        }
    }

    /// Returns the current term if this master is the leader.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.active_term.as_ref().map(|active_term| active_term.term)
    }
    /// Returns the live sessions and the agents that re-registered with this leader.
    #[must_use]
    pub fn session_views(&self) -> SessionViews {
        self.sessions.views()
    }
    /// Returns a counter that increases whenever [`Core::session_views`] changes.
    #[must_use]
    pub const fn sessions_revision(&self) -> u64 {
        self.sessions.revision()
    }
    /// Looks up outstanding offers by id.
    #[must_use]
    pub fn find_offers(&self, ids: &[OfferId]) -> Vec<Option<Offer>> {
        self.offers.find(ids)
    }
    /// Returns all outstanding offers, oldest first.
    #[must_use]
    pub fn outstanding_offers(&self) -> Vec<Offer> {
        self.offers.all()
    }
    /// Returns the signs that frameworks are stuck.
    #[must_use]
    pub fn stalls(&self, now: Timestamp) -> Vec<(FrameworkId, Stall)> {
        [self.offers.stalls(now), self.refusals.stalls(now)].concat()
    }
    /// Returns whether an agent has a session, and has yet to answer a ping in it.
    #[must_use]
    pub fn awaits_pong(&self, agent_id: &AgentId) -> bool {
        self.sessions.awaits_pong(agent_id)
    }
    /// Returns the frameworks' responses to inverse offers.
    #[must_use]
    pub fn inverse_offer_responses(&self) -> Vec<InverseOfferResponse> {
        self.inverse_offers.responses()
    }
    /// Returns the counters accumulated since the process started.
    #[must_use]
    pub const fn counts(&self) -> &Counts {
        &self.counts
    }
    /// Returns whether a new leader is still rebuilding its allocator and needs another step soon.
    #[must_use]
    pub fn is_rebuilding(&self) -> bool {
        self.offers.is_rebuilding()
    }

    /// Converts cluster time to wall time, for statuses that the leader generates.
    pub(super) fn wall(&self, now: Timestamp) -> Timestamp {
        let active_term = self.active_term.as_ref();
        active_term.map_or(now, |active_term| active_term.wall + now.since(active_term.clock))
    }

    /// Handles one event and returns the actions to execute, in order.
    pub fn step(&mut self, state: &State, event: Event, now: Timestamp) -> Vec<Action> {
        let via_log = matches!(&event, Event::Decided { origin: Origin::Session(_), .. });
        let mut actions = self.dispatch(state, event, now);
        actions.extend(self.sync_sessions(state, via_log, now));
        actions.extend(self.release_held_moves(now));
        actions
    }

    fn dispatch(&mut self, state: &State, event: Event, now: Timestamp) -> Vec<Action> {
        match event {
            Event::BecameLeader { term, wall } => self.become_leader(
                state,
                ActiveTerm { term, wall, clock: now, is_start_due: true, has_weight_update: false },
            ),
            Event::SteppedDown => self.step_down(),
            Event::CallArrived { call_id, request } => {
                self.call_arrived(state, call_id, request, now)
            }
            Event::WaitArrived { waiter_id, operation_id } => {
                self.wait_arrived(state, waiter_id, operation_id)
            }
            Event::WaitEnded { waiter_id, operation_id } => {
                self.wait_ended(waiter_id, &operation_id);
                Vec::new()
            }
            Event::Decided { origin, response } => self.decided(state, origin, response, now),
            Event::Undecided { origin, failure } => self.undecided(state, origin, failure),
            Event::Applied { effects } => self.applied(state, effects, now),
            Event::BarrierEnded { passed } => self.barrier_ended(state, passed, now),
            Event::SessionOpened { session_id, principal, address } => {
                if self.active_term.is_none() {
                    return vec![Action::Close(session_id)];
                }
                self.counts.messages.authenticated += u64::from(principal.is_some());
                self.sessions.on_opened(session_id, principal, address);
                Vec::new()
            }
            Event::AgentMessage { session_id, message } => {
                self.partial_registrations.observe(state, &self.sessions, session_id, &message);
                self.on_agent_message(state, session_id, message, now)
            }
            Event::SessionClosed { session_id } => {
                self.sessions.on_closed(session_id);
                Vec::new()
            }
            Event::SubscribeArrived { request_id, request: subscribe } => {
                self.subscribe_arrived(state, request_id, subscribe)
            }
            Event::SchedulerCallArrived { request_id, call } => {
                self.scheduler_call_arrived(state, request_id, call, now)
            }
            Event::ExplainArrived { request_id, request: explain } => {
                vec![self.explain_arrived(state, request_id, explain, now)]
            }
            Event::StreamEnded { stream_id } => self.stream_ended(&stream_id),
            Event::InboxDrained => self.inbox_drained(state),
            Event::LevelSupported { level } => self.raise_level(state, level),
            Event::MastersKnown { addresses } => self.sessions.set_masters(addresses),
            Event::PingsRequested(ids) => {
                ids.iter().filter_map(|id| self.sessions.ping_now(id)).collect()
            }
            Event::Tick { .. } | Event::Sighted(_) | Event::LineageKnown { .. }
                if self.active_term.is_none() =>
            {
                Vec::new()
            }
            Event::Sighted(sighting) => {
                let wall = self.wall(now);
                self.sessions.on_sighting(state, *sighting, now, wall)
            }
            Event::LineageKnown { has_departed_member } => {
                Vec::from_iter(self.sessions.set_departed_member(state, has_departed_member))
            }
            // The state would reject all periodic work. The remaining agents and frameworks must
            // look for the newer masters.
            Event::Tick { .. } if state.is_left_behind() => self.quorum_lost(),
            Event::Tick { has_quorum: true } => self.on_tick(state, now),
            Event::Tick { has_quorum: false } => self.quorum_lost(),
        }
    }

    fn become_leader(&mut self, state: &State, active_term: ActiveTerm) -> Vec<Action> {
        let mut actions = self.step_down();
        self.offers.become_leader(state, active_term.term, active_term.clock);
        self.frameworks.become_leader(state);
        self.liveness.become_leader(active_term.clock);
        self.agent_gc.become_leader();
        self.reclaimer.become_leader(active_term.clock + self.sessions.ping_timeout());
        self.active_term = Some(active_term);
        actions.extend(self.propose_term_start(state));
        actions
    }

    /// Proposes the feature level that all masters support. The proposal is idempotent and is
    /// repeated until it is applied.
    fn raise_level(&self, state: &State, level: u32) -> Vec<Action> {
        if self.active_term.is_none() || level <= state.level() {
            return Vec::new();
        }
        let kind = Box::new(CommandKind::RaiseLevel { level });
        let proposal = Proposal::Command { principal: None, source: None, kind };
        vec![Action::Propose(Origin::Internal, proposal)]
    }

    /// Discards all soft state. Proposals in flight are answered once their outcome is known.
    fn step_down(&mut self) -> Vec<Action> {
        self.active_term = None;
        let mut actions = self.sessions.close_all();
        self.sessions.clear_registered();
        self.unregistering.clear();
        self.mover = Mover::default();
        self.backups = Coordinator::default();
        actions.extend(self.frameworks.reset());
        self.offers.reset();
        self.refusals = Refusals::default();
        self.disk_faults = DiskFaults::default();
        self.tasks = Tasks::default();
        self.status_retries = StatusRetries::default();
        self.inverse_offers = InverseOffers::default();
        self.counts.by_framework = Default::default();
        actions.extend(self.parked.fail_all());
        let waiters = std::mem::take(&mut self.waiters).into_values().flatten();
        actions.extend(
            waiters.map(|id| Action::AnswerWait(id, Box::new(Err(WaitError::LeadershipLost)))),
        );
        actions
    }

    /// Closes all sessions and streams: this leader may have been deposed, so agents and frameworks
    /// must not rely on its orders or offers.
    fn quorum_lost(&mut self) -> Vec<Action> {
        let mut actions = self.sessions.close_all();
        self.liveness.quorum_lost();
        let connected: Vec<FrameworkId> = self.frameworks.connected().cloned().collect();
        actions.extend(self.frameworks.close_all());
        for framework_id in connected {
            self.offers.framework_disconnected(&framework_id);
            self.status_retries.remove_framework(&framework_id);
        }
        actions
    }

    fn inbox_drained(&mut self, state: &State) -> Vec<Action> {
        if self.active_term.is_none() {
            return self.start_barrier().into_iter().collect();
        }
        let mut actions =
            if self.should_flush_reports() { self.sessions.flush_reports() } else { Vec::new() };
        actions.extend(self.tasks.flush());
        actions.extend(self.propose_unregistrations());
        actions.extend(self.frameworks.flush_disconnects(state));
        self.offers.rebuild(state);
        actions.extend(self.start_barrier());
        actions
    }

    /// Returns whether to flush reports now: together with operator calls, or at once if there was
    /// no call since the last tick. A report is never delayed past a tick, or while a caller waits
    /// for it.
    fn should_flush_reports(&mut self) -> bool {
        let has_call = std::mem::take(&mut self.report_batching.has_call_in_batch);
        let is_awaited = !self.waiters.is_empty() || !self.unregistering.is_empty();
        has_call || !self.report_batching.has_call_since_tick || is_awaited
    }

    fn on_tick(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        self.report_batching.has_call_since_tick = false;
        self.sessions.retry_reports();
        self.sessions.expire_heartbeats(now);
        self.tasks.retry();
        let mut actions = self.propose_term_start(state);
        actions.extend(self.partial_registrations.tick(state, &mut self.sessions));
        actions.extend(self.sessions.ping(now));
        actions.extend(self.liveness.tick(state, &self.sessions, now));
        actions.extend(self.agent_gc.tick(state, now, self.wall(now)));
        actions.extend(self.reclaimer.tick(state, &mut self.sessions, now));
        actions.extend(self.tick_moves(state, now));
        actions.extend(self.tick_backups(state, now));
        actions.extend(self.frameworks.send_heartbeats(state, now));
        actions.extend(self.frameworks.tick(state, now));
        actions.extend(self.refusals.tick(state, now, self.wall(now)));
        let expired = self.offers.withdraw_expired(now);
        actions.extend(self.notify_rescinded(expired));
        if self.offers.is_cycle_due(now) {
            self.counts.cycles.runs += 1;
            self.counts.cycles.delays.record(self.offers.cycle_delay(now));
            let invalidated = self.offers.sync_stale_agents(state);
            actions.extend(self.notify_rescinded(invalidated));
            actions.extend(self.make_offers(state, now));
            actions.extend(self.make_inverse_offers(state, now));
        }
        for (framework_id, framework_operation_id) in self.status_retries.due(now) {
            self.status_retries.mark_queued(&framework_id, &framework_operation_id);
            if let Some(stream) = self.frameworks.stream_mut(&framework_id) {
                stream.backlog.extend([BacklogItem::OperationStatus(framework_operation_id)]);
            }
        }
        for framework_id in self.frameworks.refill_backlogs() {
            actions.extend(self.send_backlog(state, &framework_id, now));
        }
        actions
    }

    fn make_offers(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        let created = self.offers.run_cycle(state, now).into_iter();
        created.filter_map(|(id, offers)| self.send_offers(&id, offers)).collect()
    }

    fn meet_demands(
        &mut self,
        state: &State,
        framework_id: &FrameworkId,
        demands: Vec<Demand>,
        now: Timestamp,
    ) -> Vec<Action> {
        let (rescinded, offers) = self.offers.meet_demands(state, framework_id, demands, now);
        let mut actions = self.notify_rescinded(rescinded);
        if !offers.is_empty() {
            actions.extend(self.send_offers(framework_id, offers));
        }
        actions
    }

    fn send_offers(&mut self, framework_id: &FrameworkId, offers: Vec<Offer>) -> Option<Action> {
        let Some(stream) = self.frameworks.stream(framework_id) else {
            self.offers.withdraw_for_framework(framework_id);
            return None;
        };
        let sent = offers.len() as u64;
        self.counts.offers.sent += sent;
        self.counts.of_framework(framework_id).sent += sent;
        Some(stream.send(SchedulerEvent::Offers(offers)))
    }

    /// Notifies frameworks of rescinded offers.
    pub(super) fn notify_rescinded(&mut self, offers: Vec<Offer>) -> Vec<Action> {
        let mut actions = Vec::with_capacity(offers.len());
        for offer in offers {
            let Some(stream) = self.frameworks.stream(&offer.framework_id) else { continue };
            self.counts.offers.rescinded += 1;
            let counts = self.counts.of_framework(&offer.framework_id);
            counts.rescinded += 1;
            actions.push(stream.send(SchedulerEvent::Rescind(offer.offer_id)));
        }
        actions
    }

    /// Sends a notice to a framework if it is connected. A status that needs an acknowledgement is
    /// kept until it is acknowledged.
    pub(super) fn notify(
        &mut self,
        framework_id: &FrameworkId,
        mut notice: Notice,
        now: Timestamp,
    ) -> Option<Action> {
        if let Notice::Task(status) = &mut notice {
            self.tasks.store_unacknowledged(framework_id, status);
            self.disk_faults.mark(framework_id, status);
        }
        let stream = self.frameworks.stream(framework_id)?;
        if let Notice::Operation(status) = &notice
            && status.uuid.is_some()
        {
            self.status_retries.mark_sent(framework_id, &status.framework_operation_id, now);
        }
        Some(stream.notice(notice))
    }
}
