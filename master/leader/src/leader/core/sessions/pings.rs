//! Pings agents. Each session has its own schedule, so a tick visits only the sessions that are
//! due.

use std::time::Duration;

use agent_protocol::message::MasterMessage;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::{LiveSession, Sessions};
use crate::leader::types::event::{Action, SessionId};

/// Agent ping settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pings {
    /// Time between pings.
    pub interval: Duration,
    /// Number of unanswered pings after which the session is closed.
    pub missed_max: u32,
}

impl LiveSession {
    /// Sends a message that the agent answers with a pong, and counts it.
    pub(super) fn ping(&mut self, id: SessionId, message: MasterMessage) -> Action {
        self.pings_sent += 1;
        Action::Send(id, Box::new(message))
    }
}

impl Sessions {
    /// Returns the time within which an agent gives up on a silent leader.
    pub(crate) const fn ping_timeout(&self) -> Duration {
        self.ping_settings.interval.saturating_mul(self.ping_settings.missed_max.saturating_add(1))
    }

    /// Pings the sessions that are due and closes those that missed too many pings.
    pub(crate) fn ping(&mut self, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        while let Some((pinged_at, id)) = self.by_ping_time.first().copied() {
            if now.since(pinged_at) < self.ping_settings.interval {
                break;
            }
            self.by_ping_time.pop_first();
            let live = self.by_id.get_mut(&id).and_then(|session| session.live.as_mut());
            let Some(live) = live else { continue };
            if live.missed_pings >= self.ping_settings.missed_max {
                actions.push(self.close(id));
                continue;
            }
            if live.missed_pings == 0 {
                live.last_seen = now;
            } else if live.missed_pings == 1 {
                self.views.contacts.unanswered.insert(live.agent_id.clone(), live.last_seen);
                self.revision += 1;
            }
            live.pinged_at = now;
            live.missed_pings += 1;
            self.by_ping_time.insert((now, id));
            actions.push(live.ping(id, MasterMessage::Ping));
        }
        actions
    }

    /// Pings an agent outside the schedule, unless a ping is outstanding. It counts as no miss.
    pub(crate) fn ping_now(&mut self, agent_id: &AgentId) -> Option<Action> {
        let id = *self.live.get(agent_id).filter(|_| !self.awaits_pong(agent_id))?;
        Some(self.by_id.get_mut(&id)?.live.as_mut()?.ping(id, MasterMessage::Ping))
    }

    pub(crate) fn awaits_pong(&self, agent_id: &AgentId) -> bool {
        let live = self.live.get(agent_id).and_then(|id| self.by_id.get(id)?.live.as_ref());
        live.is_some_and(|it| it.pongs_received < it.pings_sent)
    }

    /// Publishes the last contact with an agent whose session has ended, or that it is back.
    pub(crate) fn set_last_contact(&mut self, agent_id: &AgentId, at: Option<Timestamp>) {
        self.views.contacts.unanswered.remove(agent_id);
        if let Some(at) = at {
            self.views.contacts.closed.insert(agent_id.clone(), at);
        } else {
            self.views.contacts.closed.remove(agent_id);
        }
        self.revision += 1;
    }

    /// Returns the live agents whose answer to a ping is overdue, with the time of that ping.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = (&AgentId, &Timestamp)> {
        self.views.contacts.unanswered.iter()
    }

    /// Sends the masters' addresses to every live agent when they have changed.
    pub(crate) fn set_masters(&mut self, addresses: Vec<String>) -> Vec<Action> {
        if addresses == self.masters || addresses.is_empty() {
            return Vec::new();
        }
        self.masters = addresses;
        let sessions = self.by_id.iter_mut();
        let live = sessions.filter_map(|(id, session)| Some((*id, session.live.as_mut()?)));
        live.map(|(id, live)| live.ping(id, MasterMessage::Masters(self.masters.clone()))).collect()
    }

    /// Returns the agents whose sessions will close at their next ping unless they answer. Scans
    /// all sessions.
    pub(crate) fn failing(&self, now: Timestamp) -> impl Iterator<Item = &AgentId> {
        let live = self.by_id.values().filter_map(|session| session.live.as_ref());
        // A ping that was sent just now cannot have been answered yet.
        live.filter(move |live| {
            live.missed_pings >= self.ping_settings.missed_max && live.last_seen < now
        })
        .map(|live| &live.agent_id)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;

    use agent_protocol::message::AgentMessage;
    use resources::types::id::Seq;

    use super::*;
    use crate::leader::core::sessions::MessageOutcome;
    use crate::leader::types::event::SessionView;
    use crate::state::State;
    use crate::state::command::SourceAddr;

    pub(in super::super) fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    pub(in super::super) fn live(sessions: &mut Sessions, number: u64, now: Timestamp) {
        let (id, address) = (SessionId(number), SourceAddr("test".into()));
        sessions.on_opened(id, None, address.clone());
        let agent_id = AgentId::parse(format!("S{number}")).unwrap();
        let session = LiveSession {
            agent_id: agent_id.clone(),
            sent_upto: Seq(0),
            pinged_at: now,
            missed_pings: 0,
            last_seen: now,
            pings_sent: 0,
            pongs_received: 0,
            probes: Vec::new(),
            overdue_ping: 0,
        };
        sessions.by_id.get_mut(&id).unwrap().live = Some(session);
        sessions.by_ping_time.insert((now, id));
        sessions.live.insert(agent_id.clone(), id);
        sessions.views.live.insert(
            agent_id,
            SessionView {
                transfer_scheme: None,
                features: Default::default(),
                transfers: Vec::new(),
                backups: Vec::new(),
                clock_offset_ms: None,
                failed_creates: Vec::new(),
                connected_at: now,
                address,
            },
        );
    }

    fn pinged(actions: &[Action]) -> Vec<u64> {
        let id = |action: &Action| {
            let Action::Send(id, message) = action else { panic!("no ping: {action:?}") };
            assert_eq!(**message, MasterMessage::Ping);
            id.0
        };
        actions.iter().map(id).collect()
    }

    #[test]
    fn a_session_in_doubt_has_one_ping_outstanding() {
        let mut sessions =
            Sessions::new(Pings { interval: Duration::from_secs(15), missed_max: 5 });
        let agent = &AgentId::parse("S1").unwrap();
        assert!(sessions.ping_now(agent).is_none() && !sessions.awaits_pong(agent));
        live(&mut sessions, 1, at(0));
        for _ in 0..2 {
            assert!(!sessions.awaits_pong(agent));
            assert_eq!(pinged(sessions.ping_now(agent).as_slice()), [1]);
            assert!(sessions.ping_now(agent).is_none() && sessions.awaits_pong(agent));
            sessions.on_message(&State::default(), SessionId(1), AgentMessage::Pong);
        }
    }

    #[test]
    fn silence_counts_from_the_first_missed_ping_when_a_connection_breaks() {
        let mut sessions =
            Sessions::new(Pings { interval: Duration::from_secs(15), missed_max: 5 });
        live(&mut sessions, 1, at(0));
        live(&mut sessions, 2, at(0));
        for seconds in [15, 30, 45] {
            assert_eq!(pinged(&sessions.ping(at(seconds))), [1, 2]);
            sessions.on_message(&State::default(), SessionId(2), AgentMessage::Pong);
        }
        sessions.on_closed(SessionId(1));
        sessions.on_closed(SessionId(2));
        let silent_since: Vec<_> = sessions.take_liveness_changes().into_values().collect();
        assert_eq!(silent_since, [Some(at(15)), None]);
    }

    #[test]
    fn sessions_are_pinged_separately_and_closed_when_silent() {
        let mut sessions =
            Sessions::new(Pings { interval: Duration::from_secs(15), missed_max: 1 });
        live(&mut sessions, 1, at(0));
        live(&mut sessions, 2, at(10));
        assert!(sessions.ping(at(14)).is_empty());
        assert_eq!(pinged(&sessions.ping(at(15))), [1]);
        assert_eq!(pinged(&sessions.ping(at(25))), [2]);
        let pong = AgentMessage::Pong;
        assert!(matches!(
            sessions.on_message(&State::default(), SessionId(2), pong),
            MessageOutcome::Done(actions) if actions.is_empty()
        ));
        assert_eq!(sessions.ping(at(30)), [Action::Close(SessionId(1))]);
        let silent = AgentId::parse("S1").unwrap();
        assert_eq!(
            sessions.take_liveness_changes(),
            BTreeMap::from([(silent.clone(), Some(at(15)))])
        );
        assert!(!sessions.views().live.contains_key(&silent));
        assert_eq!(pinged(&sessions.ping(at(40))), [2], "session 2 stays open");
        sessions.on_closed(SessionId(2));
        assert!(sessions.ping(at(90)).is_empty());
    }
}
