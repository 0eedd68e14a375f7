//! Tracks scheduler streams: their heartbeats, backlogs and disconnections.
//!
//! A closed stream is proposed as a disconnection, and a framework that stays away past its
//! failover timeout is proposed for removal. All state here is soft and ends with the term.
//! `backlog.rs` paces bulk status updates.

mod backlog;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::types::id::{FrameworkId, StreamId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use resources::types::truncate;

pub(crate) use self::backlog::{Backlog, BacklogItem};
use crate::hooks;
use crate::leader::types::event::{Action, Origin, Proposal, RequestId};
use crate::leader::types::scheduler::{SchedulerEvent, SubscribeRequest};
use crate::state::State;
use crate::state::command::{CommandKind, Notice};
use crate::state::frameworks::{Connection, Framework};
use crate::state::table::Table;

/// Interval between heartbeats, regardless of other traffic.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The scheduler streams of the current term.
#[derive(Debug)]
pub(crate) struct Frameworks {
    /// Minimum time to resubscribe for frameworks that were disconnected by a leader change.
    grace: Duration,
    streams: BTreeMap<FrameworkId, Stream>,
    by_stream: BTreeMap<StreamId, FrameworkId>,
    /// SUBSCRIBE calls with a proposal in flight.
    subscribing: BTreeMap<RequestId, Box<SubscribeRequest>>,
    /// Streams that closed while their SUBSCRIBE was in flight.
    closed_early: BTreeSet<StreamId>,
    /// Frameworks that are subscribed in the state but whose stream this or a previous leader
    /// closed.
    orphaned: BTreeSet<FrameworkId>,
    /// A proposal of disconnections is in flight.
    is_disconnecting: bool,
    /// A stream closed since the last check.
    has_closed_stream: bool,
    /// Frameworks whose removal is in flight.
    removing: BTreeSet<FrameworkId>,
    /// The frameworks that may lack a stream or be absent, as of `seen`. Each service has a
    /// framework, so a tick must not visit them all.
    detached: BTreeSet<FrameworkId>,
    seen: Table<FrameworkId, Framework>,
    /// The streams that may have a backlog, or have used credit.
    busy: BTreeSet<FrameworkId>,
    /// The time of each stream's last heartbeat. A closed stream stays until its next one is due.
    heartbeats: BTreeSet<(Timestamp, StreamId)>,
}

/// The open stream of a framework.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) stream_id: StreamId,
    pub(super) backlog: Backlog,
    /// The most recently proposed suppressed roles, and the number of such proposals in flight.
    suppressing: Option<(BTreeSet<Role>, usize)>,
}

impl Stream {
    /// Returns the action that sends an event on this stream.
    pub(crate) fn send(&self, event: SchedulerEvent) -> Action {
        Action::SendEvent(self.stream_id.clone(), Box::new(event))
    }
    pub(crate) fn notice(&self, notice: Notice) -> Action {
        self.send(SchedulerEvent::Notice(Box::new(notice)))
    }
    /// Returns the suppressed roles as they will be once all proposals are applied.
    pub(crate) fn suppressed<'a>(&'a self, framework: &'a Framework) -> &'a BTreeSet<Role> {
        self.suppressing.as_ref().map_or(&framework.suppressed, |(roles, _)| roles)
    }
    pub(super) fn suppress(&mut self, roles: BTreeSet<Role>) {
        let before = self.suppressing.as_ref().map_or(0, |(_, proposals)| *proposals);
        self.suppressing = Some((roles, before + 1));
    }
    /// Records that a proposal of suppressed roles completed.
    pub(super) fn suppression_ended(&mut self) {
        if let Some((_, proposals)) = &mut self.suppressing {
            *proposals -= 1;
            if *proposals == 0 {
                self.suppressing = None;
            }
        }
    }
}

impl Frameworks {
    pub(crate) fn new(grace: Duration) -> Self {
        Self {
            grace,
            streams: BTreeMap::new(),
            by_stream: BTreeMap::new(),
            subscribing: BTreeMap::new(),
            closed_early: BTreeSet::new(),
            orphaned: BTreeSet::new(),
            is_disconnecting: false,
            has_closed_stream: false,
            removing: BTreeSet::new(),
            detached: BTreeSet::new(),
            seen: Table::default(),
            busy: BTreeSet::new(),
            heartbeats: BTreeSet::new(),
        }
    }

    pub(crate) fn stream(&self, framework_id: &FrameworkId) -> Option<&Stream> {
        self.streams.get(framework_id)
    }
    pub(super) fn stream_mut(&mut self, framework_id: &FrameworkId) -> Option<&mut Stream> {
        self.busy.insert(framework_id.clone());
        self.streams.get_mut(framework_id)
    }
    /// Restores the credit of all streams, and returns the frameworks that have a backlog.
    pub(super) fn refill_backlogs(&mut self) -> BTreeSet<FrameworkId> {
        self.busy.retain(|id| self.streams.get_mut(id).is_some_and(|it| it.backlog.refill()));
        self.busy.clone()
    }
    /// Returns the frameworks with an open stream.
    pub(super) fn connected(&self) -> impl Iterator<Item = &FrameworkId> {
        self.streams.keys()
    }

    /// Records a SUBSCRIBE whose proposal is in flight.
    pub(crate) fn subscribing(
        &mut self,
        request_id: RequestId,
        subscribing: Box<SubscribeRequest>,
    ) {
        self.subscribing.insert(request_id, subscribing);
    }
    /// Completes a SUBSCRIBE. Returns the request and whether its stream is still open.
    pub(super) fn subscribe_ended(
        &mut self,
        request_id: RequestId,
    ) -> Option<(Box<SubscribeRequest>, bool)> {
        let subscribing = self.subscribing.remove(&request_id)?;
        let is_open = !self.closed_early.remove(&subscribing.stream_id);
        self.has_closed_stream |= !is_open;
        Some((subscribing, is_open))
    }

    /// Attaches a stream to a framework and closes the previous one, if any.
    pub(crate) fn attach_stream(
        &mut self,
        framework: &Framework,
        stream_id: StreamId,
        now: Timestamp,
    ) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(old) = self.streams.remove(&framework.id) {
            self.by_stream.remove(&old.stream_id);
            actions.push(old.notice(Notice::Error("Framework failed over".to_owned())));
            actions.push(Action::EndStream(old.stream_id));
        }
        self.orphaned.remove(&framework.id);
        self.by_stream.insert(stream_id.clone(), framework.id.clone());
        let backlog = Backlog::default();
        self.heartbeats.insert((now, stream_id.clone()));
        let stream = Stream { stream_id, backlog, suppressing: None };
        let info = framework.info.clone();
        actions.push(stream.send(SchedulerEvent::Subscribed(framework.id.clone(), info)));
        // Some clients process an event only once the next one arrives.
        actions.push(stream.send(SchedulerEvent::Heartbeat));
        self.streams.insert(framework.id.clone(), stream);
        actions
    }

    /// Handles a stream that the scheduler closed. Returns its framework, if it had one.
    pub(crate) fn on_stream_closed(&mut self, stream_id: &StreamId) -> Option<FrameworkId> {
        if let Some(framework_id) = self.by_stream.remove(stream_id) {
            self.streams.remove(&framework_id);
            self.detached.insert(framework_id.clone());
            self.has_closed_stream = true;
            return Some(framework_id);
        }
        if self.subscribing.values().any(|subscribing| subscribing.stream_id == *stream_id) {
            self.closed_early.insert(stream_id.clone());
        }
        None
    }

    /// Closes the stream of a removed framework.
    pub(super) fn on_removed(&mut self, framework_id: &FrameworkId) -> Option<Action> {
        self.orphaned.remove(framework_id);
        let stream = self.streams.remove(framework_id)?;
        self.by_stream.remove(&stream.stream_id);
        Some(Action::EndStream(stream.stream_id))
    }

    /// Closes all streams because this leader may have been deposed. The frameworks get the grace
    /// period, since they did not disconnect themselves.
    pub(super) fn close_all(&mut self) -> Vec<Action> {
        self.by_stream.clear();
        let streams = std::mem::take(&mut self.streams);
        self.orphaned.extend(streams.keys().cloned());
        self.detached.extend(streams.keys().cloned());
        streams.into_values().map(|stream| Action::EndStream(stream.stream_id)).collect()
    }

    /// Closes all streams and discards all state at the end of the term.
    pub(super) fn reset(&mut self) -> Vec<Action> {
        let mut actions = self.close_all();
        let subscribing = std::mem::take(&mut self.subscribing).into_values();
        actions.extend(subscribing.map(|request| Action::EndStream(request.stream_id)));
        *self = Self::new(self.grace);
        actions
    }

    /// Starts a term: every subscribed framework lost its leader and gets the grace period.
    pub(super) fn become_leader(&mut self, state: &State) {
        let subscribed = state.frameworks().filter(|framework| is_subscribed(framework));
        self.orphaned = subscribed.map(|framework| framework.id.clone()).collect();
        self.has_closed_stream = true;
    }

    pub(super) fn send_heartbeats(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        let mut due = BTreeSet::new();
        while self.heartbeats.first().is_some_and(|(at, _)| now.since(*at) >= HEARTBEAT_INTERVAL)
            && let Some((_, stream_id)) = self.heartbeats.pop_first()
        {
            // The scheduler of services is in this process, so it has no connection to test.
            if let Some(id) =
                self.by_stream.get(&stream_id).filter(|id| !hooks::is_service(state, id))
            {
                due.insert(id);
                self.heartbeats.insert((now, stream_id));
            }
        }
        due.into_iter()
            .filter_map(|id| Some(self.streams.get(id)?.send(SchedulerEvent::Heartbeat)))
            .collect()
    }
}

/// Proposals of disconnections and removals.
impl Frameworks {
    /// If a stream closed since the last check, proposes to disconnect the frameworks that are
    /// subscribed in the state but have no stream.
    pub(super) fn flush_disconnects(&mut self, state: &State) -> Vec<Action> {
        if std::mem::take(&mut self.has_closed_stream) {
            self.propose_disconnects(state)
        } else {
            Vec::new()
        }
    }

    /// Returns the frameworks that have no stream, or are absent in the state.
    fn detached<'a>(&mut self, state: &'a State) -> Vec<&'a Framework> {
        let seen = std::mem::replace(&mut self.seen, state.framework_table().clone());
        self.detached.extend(self.seen.changed_since(&seen).map(|it| it.id.clone()));
        self.detached.retain(|id| {
            state
                .framework(id)
                .is_some_and(|it| !is_subscribed(it) || !self.streams.contains_key(id))
        });
        self.detached.iter().filter_map(|id| state.framework(id)).collect()
    }

    fn propose_disconnects(&mut self, state: &State) -> Vec<Action> {
        if self.is_disconnecting {
            self.has_closed_stream = true;
            return Vec::new();
        }
        let detached = self.detached(state);
        let is_subscribing = |id: &FrameworkId| {
            let mut pending = self.subscribing.values();
            pending.any(|request| {
                request.framework_id.as_ref().is_none_or(|requested| requested == id)
            })
        };
        let mut disconnected = Vec::new();
        let mut orphaned = Vec::new();
        for framework in detached.into_iter().filter(|framework| is_subscribed(framework)) {
            if is_subscribing(&framework.id) {
                continue;
            }
            let entry = (framework.id.clone(), framework.epoch);
            if self.orphaned.contains(&framework.id) {
                orphaned.push(entry)
            } else {
                disconnected.push(entry)
            }
        }
        let mut actions = Vec::new();
        // Frameworks that disconnected themselves go first: their failover timeout is the urgent
        // one.
        for (frameworks, grace) in [(disconnected, Duration::ZERO), (orphaned, self.grace)] {
            if !frameworks.is_empty() {
                self.is_disconnecting = true;
                let kind = CommandKind::Disconnect { frameworks, grace };
                actions.push(propose(Origin::Disconnects, kind));
            }
        }
        actions
    }
    /// Completes a proposal of disconnections. If it failed, the next tick repeats it.
    pub(super) fn disconnects_ended(&mut self) {
        self.is_disconnecting = false;
    }

    /// Retries lost disconnections and proposes to remove frameworks past their failover timeout.
    pub(crate) fn tick(&mut self, state: &State, now: Timestamp) -> Vec<Action> {
        let mut actions = self.propose_disconnects(state);
        self.has_closed_stream = false;
        for framework in self.detached(state) {
            let Connection::Absent(absence) = framework.connection else { continue };
            if now >= absence.deadline && self.removing.insert(framework.id.clone()) {
                let framework_id = framework.id.clone();
                let origin = Origin::Removal(framework_id.clone());
                let kind = CommandKind::RemoveFramework { framework_id, expected: Some(absence) };
                actions.push(propose(origin, kind));
            }
        }
        actions
    }
    /// Completes the proposal to remove a framework, whatever its outcome.
    pub(super) fn removal_ended(&mut self, framework_id: &FrameworkId) {
        self.removing.remove(framework_id);
    }
}

/// Returns the warning for a framework that has just been removed, if its timeout is the cause.
pub(super) fn timeout_warning(state: &State, id: &FrameworkId, now: Timestamp) -> Option<Action> {
    let framework = state.completed_frameworks().find(|it| it.id == *id)?;
    let Connection::Absent(absence) = framework.connection else { return None };
    let (name, timeout) = (truncate::text(&framework.info.name), framework.info.failover_timeout);
    (now >= absence.deadline).then(|| {
        Action::Warn(format!(
            "framework {id} '{name}' did not subscribe within its failover timeout of \
             {timeout:?}, so it is removed and its tasks are killed"
        ))
    })
}

fn is_subscribed(framework: &Framework) -> bool {
    match framework.connection {
        Connection::Subscribed => true,
        Connection::Absent(_) => false,
    }
}

/// Returns a proposal that the leader makes on its own behalf.
pub(crate) fn propose(origin: Origin, kind: CommandKind) -> Action {
    let proposal = Proposal::Command { principal: None, source: None, kind: Box::new(kind) };
    Action::Propose(origin, proposal)
}
