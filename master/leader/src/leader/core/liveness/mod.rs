//! Detects silent agents and proposes their transitions: first to away, with a deadline, then to
//! unreachable.
//!
//! The deadline is replicated, so the next leader continues it. The state here is soft and derives
//! from the replicated state, the sessions and the time.
//!
//! With `--agent-timeout-spans-elections`, an agent that fell silent less than two ping timeouts
//! before a change of leader gets one whole timeout from the election. Without the flag, or until
//! half of the agents have found the new leader, it gets `--agent-reregister-timeout`. An agent
//! that was already disconnected for a ping timeout keeps its earlier deadline.
//!
//! - `timers.rs`: per-agent timers, ordered by time
//! - `removal_limit.rs`: limits how many agents are marked unreachable

mod removal_limit;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::types::id::AgentId;
use resources::types::time::Timestamp;

pub use self::removal_limit::{Rate, RemovalPolicy, Share};
use self::removal_limit::{RemovalLimiter, Verdict};
use self::timers::Timers;
use super::frameworks::propose;
use super::sessions::{Pings, Sessions};
use crate::leader::types::event::{Action, Origin, Proposal};
use crate::state::agents::activation::Activation;
use crate::state::command::{CommandKind, level};
use crate::state::{Agent, State};

/// Maximum number of agents marked away by one command.
const AWAY_PER_COMMAND_MAX: usize = 1_024;
/// Maximum number of per-agent commands in flight.
const IN_FLIGHT_MAX: usize = 512;
/// Re-registration after an election counts as finished when no agent has returned for the ping
/// timeout divided by this number.
const QUIET_PERIODS_PER_PING: u32 = 15;

/// The liveness state of all agents.
#[derive(Debug)]
pub(crate) struct Liveness {
    ping_settings: Pings,
    reregister_timeout: Duration,
    /// Time at which this leader started to wait for agents.
    began_at: Timestamp,
    /// The scan for agents that have not re-registered is still to run.
    needs_sweep: bool,
    /// The quorum was lost, so agents could not connect.
    lost_quorum: bool,
    /// Agents that had a session since `began_at`.
    seen: BTreeSet<AgentId>,
    /// Time at which `seen` last grew, and its size then.
    last_growth: (Timestamp, usize),
    /// Agents that are present in the state but have no session, by the start of their silence.
    silent: Timers,
    /// Away agents without a session, by the time at which they become unreachable.
    away: Timers,
    /// Agents that are away in the state but have a live session.
    reconnected: BTreeSet<AgentId>,
    /// Live sessions that count as closed, because a ping of this time is unanswered.
    unanswered: BTreeMap<AgentId, Timestamp>,
    draining: BTreeSet<AgentId>,
    limiter: RemovalLimiter,
    /// A proposal that marks agents away is in flight.
    is_marking_away: bool,
    /// Agents with a per-agent command in flight.
    in_flight: BTreeSet<AgentId>,
}

impl Liveness {
    pub(crate) fn new(
        ping_settings: Pings,
        removal: RemovalPolicy,
        reregister_timeout: Duration,
    ) -> Self {
        Self {
            ping_settings,
            reregister_timeout,
            began_at: Timestamp::default(),
            needs_sweep: false,
            lost_quorum: false,
            seen: BTreeSet::new(),
            last_growth: (Timestamp::default(), 0),
            silent: Timers::default(),
            away: Timers::default(),
            reconnected: BTreeSet::new(),
            unanswered: BTreeMap::new(),
            draining: BTreeSet::new(),
            limiter: RemovalLimiter::new(removal, ping_settings.interval),
            is_marking_away: false,
            in_flight: BTreeSet::new(),
        }
    }

    /// Starts a term. All agents get time to re-register before the scan for missing ones runs.
    pub(crate) fn become_leader(&mut self, now: Timestamp) {
        *self = Self::new(self.ping_settings, self.limiter.policy(), self.reregister_timeout);
        self.began_at = now;
        self.needs_sweep = true;
    }

    /// Records the loss of the quorum. Silence during it must not count against agents.
    pub(super) fn quorum_lost(&mut self) {
        self.lost_quorum = true;
    }

    /// Restarts all timers after the quorum returns, keeping the proposals in flight.
    fn restart(&mut self, now: Timestamp) {
        let (is_departing, proposed) = (self.is_marking_away, std::mem::take(&mut self.in_flight));
        self.become_leader(now);
        (self.is_marking_away, self.in_flight) = (is_departing, proposed);
    }

    /// Updates an agent's timers after its record or its session changed.
    pub(super) fn update_agent(
        &mut self,
        agent: Option<&Agent>,
        agent_id: &AgentId,
        session: Session,
    ) {
        let presence = agent.map(|agent| agent.presence);
        let session =
            self.unanswered.get(agent_id).map_or(session, |&since| Session::None { since });
        let is_live = session == Session::Live;
        match (session, presence.is_some_and(|presence| presence.is_present())) {
            (Session::None { since }, true) => {
                let is_seen = self.seen.contains(agent_id);
                self.silent.start(agent_id, if is_seen { since } else { self.began_at });
            }
            (Session::None { .. } | Session::Live, _) => self.silent.cancel(agent_id),
        }
        if is_live && !self.seen.contains(agent_id) {
            self.seen.insert(agent_id.clone());
        }
        let away = presence.and_then(|presence| presence.away());
        self.away.cancel(agent_id);
        if let Some(away) = away.filter(|_| !is_live) {
            let earliest = self.began_at + self.ping_settings.interval;
            self.away.start(agent_id, away.deadline.max(earliest));
        }
        set_membership(&mut self.reconnected, agent_id, away.is_some() && is_live);
        let is_draining =
            agent.is_some_and(|agent| matches!(agent.activation, Activation::Draining(_)));
        set_membership(&mut self.draining, agent_id, is_draining);
    }

    /// Completes a proposal that marks agents away. The next tick finds those that are still
    /// silent.
    pub(super) fn mark_away_ended(&mut self) {
        self.is_marking_away = false;
    }
    /// Completes a per-agent command that was decided.
    pub(super) fn proposal_ended(&mut self, agent_id: &AgentId) {
        self.in_flight.remove(agent_id);
    }
    /// Completes a per-agent command that was lost. The next tick proposes it again.
    pub(super) fn proposal_lost(&mut self, agent_id: &AgentId) {
        if self.in_flight.remove(agent_id) && self.away.contains(agent_id) {
            self.limiter.undo_marked();
        }
    }

    /// Proposes all transitions that are due. Runs on each tick with a quorum.
    pub(crate) fn tick(
        &mut self,
        state: &State,
        sessions: &Sessions,
        now: Timestamp,
    ) -> Vec<Action> {
        if std::mem::take(&mut self.lost_quorum) {
            self.restart(now);
        }
        if self.needs_sweep && self.is_grace_over(now) {
            self.needs_sweep = false;
            self.sweep(state, sessions);
        }
        if self.limiter.policy().spans_elections {
            self.track_unanswered(state, sessions);
        }
        let mut actions: Vec<Action> = self.propose_away(state, now).into_iter().collect();
        actions.extend(self.propose_earlier_deadlines(state, now));
        actions.extend(self.propose_present(state));
        actions.extend(self.propose_unreachable(state, sessions, now));
        actions.extend(self.propose_drained(state));
        actions
    }

    /// Returns whether agents have had time to re-register: one ping timeout, or up to two while
    /// they are still arriving. An agent that is queued for registration is not away.
    fn is_grace_over(&mut self, now: Timestamp) -> bool {
        if self.seen.len() > self.last_growth.1 {
            self.last_growth = (now, self.seen.len());
        }
        let is_quiet =
            now.since(self.last_growth.0) >= self.ping_settings.interval / QUIET_PERIODS_PER_PING;
        now.since(self.began_at) >= self.ping_settings.interval * if is_quiet { 1 } else { 2 }
    }

    /// Starts timers for the agents that have not re-registered with this leader.
    fn sweep(&mut self, state: &State, sessions: &Sessions) {
        let since = self.began_at;
        for agent in state.counted_agents() {
            if !sessions.is_live(&agent.id) {
                self.update_agent(Some(agent), &agent.id, Session::None { since });
            }
        }
    }

    /// The session of a host without power stays open for its whole timeout. Its deadline must be
    /// in the log before then, or the next leader would start counting again.
    fn track_unanswered(&mut self, state: &State, sessions: &Sessions) {
        let current = sessions.unanswered().map(|(id, since)| (id.clone(), *since)).collect();
        let earlier = std::mem::replace(&mut self.unanswered, current);
        let all = earlier.keys().chain(self.unanswered.keys());
        let changed = all.filter(|id| earlier.get(*id) != self.unanswered.get(*id));
        for agent_id in Vec::from_iter(changed.filter(|id| sessions.is_live(id)).cloned()) {
            self.update_agent(state.agent(&agent_id), &agent_id, Session::Live);
        }
    }

    /// Returns whether half of the agents have found this leader, so that the election no longer
    /// explains the silence of the others.
    fn is_found(&self, state: &State) -> bool {
        self.limiter.policy().spans_elections
            && self.seen.len() * 2 >= state.counted_agents().count()
    }

    /// Returns the time for an agent that this leader has not seen.
    fn time_to_reregister(&self, state: &State) -> Duration {
        let usual = self.ping_settings.timeout().min(self.reregister_timeout);
        if self.is_found(state) { usual } else { self.reregister_timeout }
    }

    /// Proposes one usual timeout from now for the agents that got a longer one, from this leader
    /// or an earlier one, while most agents were missing.
    fn propose_earlier_deadlines(&mut self, state: &State, now: Timestamp) -> Option<Action> {
        let deadline = now + self.ping_settings.timeout();
        let later = self.away.iter().rev().take_while(|(it, _)| *it > deadline);
        let mut later = later.take(AWAY_PER_COMMAND_MAX).peekable();
        // `is_found` visits every agent, so it comes last.
        if self.is_marking_away
            || state.level() < level::ABSENCES
            || later.peek().is_none()
            || !self.is_found(state)
        {
            return None;
        }
        let agents = later.map(|(_, agent_id)| (agent_id.clone(), deadline)).collect();
        self.is_marking_away = true;
        Some(propose(Origin::MarkAway, CommandKind::MarkAway { agents, since: Vec::new() }))
    }

    /// The next leader continues at the cluster time of the last entry. While a deadline runs, an
    /// idle cluster therefore logs a command without agents.
    fn must_log_time(&self, state: &State, now: Timestamp) -> bool {
        self.limiter.policy().spans_elections
            && now.since(state.clock()) >= self.ping_settings.interval / 3
            && self.away.iter().any(|(deadline, _)| deadline > now)
    }

    /// Proposes to mark away the agents that have been silent for a whole ping timeout.
    fn propose_away(&mut self, state: &State, now: Timestamp) -> Option<Action> {
        if self.is_marking_away {
            return None;
        }
        let timeout = self.ping_settings.interval;
        let silent = self.silent.iter().take_while(|(since, _)| now.since(*since) >= timeout);
        let silent = Vec::from_iter(silent.take(AWAY_PER_COMMAND_MAX));
        if silent.is_empty() && !self.must_log_time(state, now) {
            return None;
        }
        let time_to_reregister = self.time_to_reregister(state);
        let deadlines = silent.iter().map(|&(since, agent_id)| {
            let deadline = if self.seen.contains(agent_id) {
                since + self.ping_settings.timeout()
            } else {
                self.began_at + time_to_reregister
            };
            (agent_id.clone(), deadline)
        });
        let agents: Vec<(AgentId, Timestamp)> = deadlines.collect();
        let is_logged = state.level() >= level::ABSENCES;
        let since = silent.iter().filter(|_| is_logged).map(|(since, _)| *since).collect();
        self.is_marking_away = true;
        Some(propose(Origin::MarkAway, CommandKind::MarkAway { agents, since }))
    }

    /// Proposes the return of agents that reconnected before `MarkAway` was applied.
    fn propose_present(&mut self, state: &State) -> Vec<Action> {
        let reconnected: Vec<AgentId> = self.reconnected.iter().cloned().collect();
        let proposals = reconnected.into_iter().filter_map(|agent_id| {
            let epoch = state.agent(&agent_id)?.presence.away()?.epoch;
            self.propose(agent_id.clone(), CommandKind::MarkPresent { agent_id, epoch })
        });
        proposals.collect()
    }

    /// Proposes to mark overdue agents unreachable, within the removal limits.
    fn propose_unreachable(
        &mut self,
        state: &State,
        sessions: &Sessions,
        now: Timestamp,
    ) -> Vec<Action> {
        let horizon = now + self.ping_settings.interval;
        let lost = self.away.iter().take_while(|(deadline, _)| *deadline <= horizon);
        let (marked, losses): (Vec<_>, Vec<_>) =
            lost.partition(|(_, id)| self.in_flight.contains(*id));
        let is_limited = !losses.is_empty() && self.limiter.is_limited();
        let (impending, counted) = if is_limited {
            (self.count_impending(sessions, now), state.counted_agents().count())
        } else {
            (0, 0)
        };
        let remaining = counted.saturating_sub(marked.len());
        let (mut budget, alarm) = match self.limiter.check(now, losses.len() + impending, remaining)
        {
            Verdict::Mark { at_most } => (at_most, None),
            Verdict::Block { alarm } => (0, alarm),
        };
        let mut actions: Vec<Action> = alarm.map(raise_alarm).into_iter().collect();
        let due = self.away.iter().take_while(|(deadline, _)| *deadline <= now);
        let due: Vec<AgentId> = due.map(|(_, id)| id.clone()).take(IN_FLIGHT_MAX).collect();
        for agent_id in due {
            if budget == 0 {
                break;
            }
            let away = state.agent(&agent_id).and_then(|agent| agent.presence.away());
            let Some(expected) = away else { continue };
            let kind = CommandKind::MarkUnreachable { agent_id: agent_id.clone(), expected };
            if let Some(action) = self.propose(agent_id, kind) {
                self.limiter.marked(now);
                budget -= 1;
                actions.push(action);
            }
        }
        actions
    }

    /// Counts the agents that will be lost within a ping timeout but are not yet marked away.
    /// Agents that fail together are detected one by one, since each has its own ping schedule.
    fn count_impending(&self, sessions: &Sessions, now: Timestamp) -> usize {
        let horizon = now + self.ping_settings.interval;
        let silent = self.silent.iter().filter(|(_, agent_id)| self.seen.contains(*agent_id));
        let silent =
            silent.take_while(|(since, _)| *since + self.ping_settings.timeout() <= horizon);
        silent.count()
            + sessions.failing(now).filter(|id| !self.unanswered.contains_key(*id)).count()
    }

    /// Proposes to complete the drain of agents that no longer run anything.
    fn propose_drained(&mut self, state: &State) -> Vec<Action> {
        let is_empty = |id: &&AgentId| {
            let agent = state.agent(id);
            !self.silent.contains(id) && agent.is_some_and(|it| state.can_complete_drain(it))
        };
        let empty: Vec<AgentId> = self.draining.iter().filter(is_empty).cloned().collect();
        let drained = empty.into_iter().filter_map(|agent_id| {
            self.propose(agent_id.clone(), CommandKind::CompleteDrain { agent_id })
        });
        drained.collect()
    }

    /// Proposes a command for an agent, unless it has one in flight or the limit is reached.
    fn propose(&mut self, agent_id: AgentId, kind: CommandKind) -> Option<Action> {
        let is_allowed =
            self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight.insert(agent_id.clone());
        is_allowed.then(|| propose(Origin::Presence(agent_id), kind))
    }
}

/// The connection state of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Session {
    /// The agent has a live session.
    Live,
    /// The agent has no session.
    None {
        /// Time of the last contact known to this leader.
        since: Timestamp,
    },
}

impl Pings {
    /// Returns the silence after which an agent that this leader has seen is unreachable.
    #[must_use]
    pub fn timeout(self) -> Duration {
        self.interval.saturating_mul(self.missed_max.max(1))
    }
}

fn set_membership(agents: &mut BTreeSet<AgentId>, agent_id: &AgentId, is_member: bool) {
    if !is_member {
        agents.remove(agent_id);
    } else if !agents.contains(agent_id) {
        agents.insert(agent_id.clone());
    }
}

/// Proposes a cluster-wide alarm.
fn raise_alarm(text: String) -> Action {
    Action::Propose(Origin::Internal, Proposal::RaiseAlarm { agent_id: None, text })
}
