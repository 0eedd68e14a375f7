//! Classifies an agent that does not serve: planned, briefly away or lost. Lists, metrics and the
//! adviser all read this one rule.

use std::time::Duration;

use resources::containers::trie::Trie;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use crate::leader::types::view::{Leadership, View};
use crate::state::{Agent, Presence};

/// The state of an agent that does not serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    /// Whether it is expected back.
    pub kind: AbsenceKind,
    /// The reason that it does not serve.
    pub cause: AbsenceCause,
    /// Whether it has a session, and answers pings.
    pub is_connected: bool,
    /// Wall time of the start of its drain, or else of the last contact.
    pub since: Timestamp,
    /// The time after which a brief absence becomes a loss, at the earliest.
    pub lost_in: Option<Duration>,
}

/// Whether an agent is expected back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbsenceKind {
    /// An operator has taken it out of service.
    Planned,
    /// It is within its timeout.
    Brief,
    /// It has outlasted its timeout.
    Lost,
}

/// The reason that an agent does not serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbsenceCause {
    /// Its machine is down for maintenance.
    Maintenance,
    /// It is draining or drained.
    Drain,
    /// It has unregistered, or its maintenance has ended.
    Shutdown,
    /// It has no session, or does not answer.
    Disconnected,
}

/// The cluster times of a leader's last contacts with silent agents, which the log gets later.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastContacts {
    /// Live sessions that have left a ping unanswered until the next one.
    pub unanswered: Trie<AgentId, Timestamp>,
    /// Agents whose session has ended.
    pub closed: Trie<AgentId, Timestamp>,
}

impl View {
    /// Returns why an agent does not serve, or `None` if it does.
    #[must_use]
    pub fn absence(&self, agent: &Agent) -> Option<Absence> {
        // Only the leader has sessions. A follower shows what the log says.
        let is_connected = match self.leadership {
            Leadership::Leading { .. } => {
                self.is_connected(&agent.id) && !self.contacts.unanswered.contains_key(&agent.id)
            }
            Leadership::Following { .. } | Leadership::Unknown => agent.presence.is_present(),
        };
        let planned = |cause, since| {
            Some(Absence { kind: AbsenceKind::Planned, cause, is_connected, since, lost_in: None })
        };
        if !self.state.maintenance().down.is_empty()
            && self.state.machine_down(&agent.info).is_some()
        {
            return planned(AbsenceCause::Maintenance, self.silence(agent).0);
        }
        if let Some(drain) = agent.activation.drain() {
            return planned(AbsenceCause::Drain, drain.since);
        }
        if is_connected {
            return None;
        }
        let (since, waited) = self.silence(agent);
        let left = self.agent_timeout.saturating_sub(waited);
        let (cause, left) = match agent.presence {
            // The limit on removals may keep it from becoming unreachable at its deadline.
            Presence::Away(away) => {
                let logged = away.deadline.since(self.now);
                (
                    AbsenceCause::Disconnected,
                    agent.absences.silence.map_or(logged, |_| logged.max(left)),
                )
            }
            Presence::Present | Presence::Unreachable { .. } => (AbsenceCause::Disconnected, left),
            Presence::Unregistered { .. } => (AbsenceCause::Shutdown, left),
        };
        // An agent is never lost before a quorum has logged its absence.
        let lost_in = (!left.is_zero() || agent.presence.is_present()).then_some(left);
        let kind = if lost_in.is_some() { AbsenceKind::Brief } else { AbsenceKind::Lost };
        Some(Absence { kind, cause, is_connected, since, lost_in })
    }

    /// Returns the wall time of the last contact, and for how long the agent has been expected.
    #[must_use]
    pub fn silence(&self, agent: &Agent) -> (Timestamp, Duration) {
        if let Some(silence) = agent.absences.silence {
            return (silence.since, self.now.since(silence.awaited_from));
        }
        let of_clock = |at: Timestamp| {
            let elapsed = self.now.as_nanos().saturating_sub(at.as_nanos());
            (
                Timestamp::from_nanos(self.wall.as_nanos().saturating_sub(elapsed)),
                self.now.since(at),
            )
        };
        let of_wall = |at: Timestamp| (at, self.wall.since(at));
        let LastContacts { unanswered, closed } = &self.contacts;
        let contact = unanswered.get(&agent.id).or_else(|| closed.get(&agent.id)).copied();
        // Below `level::ABSENCES` the log has only the time of the last transition.
        match agent.presence {
            Presence::Present => {
                let election = self.leader().filter(|it| it.term == self.term);
                contact.map_or(of_wall(election.map_or(self.wall, |it| it.elected_at)), of_clock)
            }
            Presence::Away(away) => of_clock(contact.unwrap_or(away.since)),
            Presence::Unreachable { since } => {
                (since, self.wall.since(since).saturating_add(self.agent_timeout))
            }
            Presence::Unregistered { at } => of_wall(at),
        }
    }

    /// Returns whether an agent, or a disk that it lacks, is still expected back. No step may give
    /// up its data meanwhile.
    #[must_use]
    pub fn awaits(&self, agent: &Agent) -> bool {
        if let Some(absence) = self.absence(agent).filter(|it| !it.is_connected) {
            return absence.kind != AbsenceKind::Lost;
        }
        // An agent registers again when its disks change, so the fault is as old as the session.
        let lacks_disk = !agent.unavailable.is_empty() || !agent.failed_disks.is_empty();
        let session = self.sessions.get(&agent.id).filter(|_| lacks_disk);
        let is_planned = agent.activation.drain().is_some();
        session.is_some_and(|it| is_planned || self.now.since(it.connected_at) < self.agent_timeout)
    }
}
