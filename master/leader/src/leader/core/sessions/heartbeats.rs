//! Publishes the heartbeats of agents, and lets them lapse. A heartbeat that equals the last one
//! changes no view.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_protocol::heartbeat::{Heartbeat, VALID_FOR};
use resources::cluster::capability::Features;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::Sessions;
use crate::leader::types::confirmation::Confirmation;
use crate::leader::types::event::SessionId;

const CLOCK_STEP_MS: u64 = 2_000;

/// The times at which confirmations lapse. They outlast sessions.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_agent: BTreeMap<AgentId, Timestamp>,
    by_time: BTreeSet<(Timestamp, AgentId)>,
}

impl Deadlines {
    fn set(&mut self, agent_id: &AgentId, deadline: Option<Timestamp>) {
        if let Some((agent_id, earlier)) = self.by_agent.remove_entry(agent_id) {
            self.by_time.remove(&(earlier, agent_id));
        }
        self.by_agent.extend(deadline.map(|at| (agent_id.clone(), at)));
        self.by_time.extend(deadline.map(|at| (at, agent_id.clone())));
    }
}

impl Sessions {
    /// Notes a registration. Its statuses say nothing of a hung disk, so it confirms none of them.
    pub(super) fn await_heartbeat(
        &mut self,
        agent_id: &AgentId,
        features: Features,
        now: Timestamp,
    ) {
        let is_expected = features.has(Features::HEARTBEATS);
        self.deadlines.set(agent_id, is_expected.then(|| now + VALID_FOR));
        self.publish(
            agent_id,
            if is_expected { Confirmation::Awaited } else { Confirmation::Unsupported },
        );
    }

    /// A heartbeat is no answer to a ping: an agent whose event loop is blocked still loses its
    /// session, so that its tasks become unreachable.
    pub(crate) fn on_heartbeat(&mut self, id: SessionId, mut heartbeat: Heartbeat, now: Timestamp) {
        let live = self.by_id.get(&id).and_then(|session| session.live.as_ref());
        let Some(agent_id) = live.map(|it| it.agent_id.clone()) else { return };
        self.deadlines.set(&agent_id, Some(now + VALID_FOR));
        // Readers get a new view only if the agent's clock has jumped or drifted.
        let cluster_ms = now.as_nanos() / 1_000_000;
        let offset =
            heartbeat.sent_at_ms.take().map(|it| it.wrapping_sub(cluster_ms).cast_signed());
        let known = self.views.live.get(&agent_id).and_then(|it| it.clock_offset_ms);
        if offset.is_some_and(|new| known.is_none_or(|old| old.abs_diff(new) > CLOCK_STEP_MS))
            && let Some(view) = self.views.live.get_mut(&agent_id)
        {
            view.clock_offset_ms = offset;
            self.revision += 1;
        }
        self.publish(&agent_id, Confirmation::Current(Arc::new(heartbeat)));
    }

    pub(crate) fn expire_heartbeats(&mut self, now: Timestamp) {
        while let Some((_, agent_id)) =
            self.deadlines.by_time.first().filter(|it| it.0 <= now).cloned()
        {
            self.deadlines.set(&agent_id, None);
            let last = match self.views.registered.get(&agent_id) {
                Some(Confirmation::Current(it) | Confirmation::Lapsed(it)) => Arc::clone(it),
                Some(Confirmation::Unsupported | Confirmation::Awaited) | None => Arc::default(),
            };
            self.publish(&agent_id, Confirmation::Lapsed(last));
        }
    }

    fn publish(&mut self, agent_id: &AgentId, confirmation: Confirmation) {
        if self.views.registered.get(agent_id) != Some(&confirmation) {
            self.views.registered.insert(agent_id.clone(), confirmation);
            self.revision += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::leader::core::sessions::Pings;
    use crate::leader::core::sessions::pings::tests::{at, live};

    #[test]
    fn a_confirmation_lapses_unless_it_is_repeated() {
        let mut sessions =
            Sessions::new(Pings { interval: Duration::from_secs(15), missed_max: 5 });
        let [new, old] = ["S1", "S2"].map(|it| AgentId::parse(it).unwrap());
        let of = |it: &Sessions, id: &AgentId| it.views.registered.get(id).cloned().unwrap();
        live(&mut sessions, 1, at(0));
        sessions.await_heartbeat(&new, Features::HEARTBEATS, at(0));
        sessions.await_heartbeat(&old, Features::BUILT_IN, at(0));
        assert_eq!(of(&sessions, &new), Confirmation::Awaited);

        let heartbeat = Heartbeat { is_stalled: true, ..Heartbeat::default() };
        sessions.on_heartbeat(SessionId(1), heartbeat.clone(), at(1));
        let revision = sessions.revision();
        sessions.on_heartbeat(SessionId(1), heartbeat.clone(), at(5));
        sessions.expire_heartbeats(at(14));
        assert_eq!(of(&sessions, &new), Confirmation::Current(heartbeat.clone().into()));
        assert_eq!(sessions.revision(), revision);

        sessions.on_closed(SessionId(1));
        sessions.on_heartbeat(SessionId(1), Heartbeat::default(), at(14));
        sessions.expire_heartbeats(at(15));
        assert_eq!(of(&sessions, &new), Confirmation::Lapsed(heartbeat.into()));
        assert_eq!(of(&sessions, &old), Confirmation::Unsupported);
    }
}
