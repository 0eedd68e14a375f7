//! Proves that an agent was running after a given moment. A live session does not: it outlasts a
//! machine that died without closing its connection by the whole ping timeout.

use std::time::Duration;

use agent_protocol::message::MasterMessage;
use resources::types::id::AgentId;
use resources::types::time::Timestamp;

use super::Sessions;
use crate::leader::types::event::{Action, SessionId};

/// Time for the agent to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A ping that was sent outside the schedule.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoundTrip {
    session_id: SessionId,
    /// The number of the ping. Pongs to earlier pings may come from a machine that has died since.
    ping: u64,
    deadline: Timestamp,
}

/// The progress of a round trip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoundTripState {
    Pending,
    Answered,
    /// The time is over, or the session has ended.
    Failed,
}

impl Sessions {
    /// Pings an agent. Returns `None` if it has no session, or has yet to answer a round trip that
    /// timed out. So a caller that retries waits only once for a dead machine.
    pub(crate) fn start_round_trip(
        &mut self,
        agent_id: &AgentId,
        ping: MasterMessage,
        now: Timestamp,
    ) -> Option<(RoundTrip, Action)> {
        let session_id = *self.live.get(agent_id)?;
        let live = self.by_id.get_mut(&session_id)?.live.as_mut()?;
        (live.pongs_received >= live.overdue_ping).then(|| {
            let action = live.ping(session_id, ping);
            (RoundTrip { session_id, ping: live.pings_sent, deadline: now + TIMEOUT }, action)
        })
    }

    pub(crate) fn poll_round_trip(&mut self, trip: RoundTrip, now: Timestamp) -> RoundTripState {
        match self.by_id.get_mut(&trip.session_id).and_then(|session| session.live.as_mut()) {
            Some(live) if live.pongs_received >= trip.ping => RoundTripState::Answered,
            Some(_) if now < trip.deadline => RoundTripState::Pending,
            Some(live) => {
                live.overdue_ping = live.overdue_ping.max(trip.ping);
                RoundTripState::Failed
            }
            None => RoundTripState::Failed,
        }
    }
}
