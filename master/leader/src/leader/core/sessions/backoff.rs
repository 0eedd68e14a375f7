//! Tells a rejected agent whether and when to retry. Retries are spread out when more agents
//! register than the log can take at once.

use std::time::Duration;

use agent_protocol::message::{MasterMessage, Retry};
use resources::types::time::Timestamp;

use crate::state::command::rejection::RegistrationRefusal;

/// Maximum number of registrations in flight.
pub(super) const REGISTRATIONS_IN_FLIGHT_MAX: usize = 2_000;
/// Number of retries scheduled per second.
const RETRIES_PER_SECOND: u32 = 2_000;
/// Maximum retry delay. The agent may be rejected again after it.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// The instructions sent to an agent with a rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RetryAdvice {
    retry: Retry,
    end_tasks: bool,
    after: Option<Duration>,
}

impl RetryAdvice {
    pub(super) const LATER: Self = Self { retry: Retry::Later, end_tasks: false, after: None };
    pub(super) const DUPLICATE: Self = Self { retry: Retry::Duplicate, ..Self::LATER };

    pub(super) const fn after(delay: Duration) -> Self {
        Self { after: Some(delay), ..Self::LATER }
    }

    pub(super) const fn into_message(self, reason: String) -> MasterMessage {
        let Self { retry, end_tasks, after } = self;
        MasterMessage::Refused { reason, retry, end_tasks, retry_after: after }
    }
}

impl From<&RegistrationRefusal> for RetryAdvice {
    fn from(refusal: &RegistrationRefusal) -> Self {
        Self { retry: refusal.retry(), end_tasks: refusal.ends_tasks(), after: None }
    }
}

/// Assigns consecutive retry slots to agents that were rejected because of load.
#[derive(Debug)]
pub(super) struct RetrySchedule {
    /// The first unassigned slot.
    free_at: Timestamp,
}

impl RetrySchedule {
    pub(super) const fn new() -> Self {
        Self { free_at: Timestamp::from_nanos(0) }
    }

    /// Assigns the next slot.
    pub(super) fn next(&mut self, now: Timestamp) -> RetryAdvice {
        let soonest = now + Duration::from_secs(1);
        let latest = now + DELAY_MAX;
        let at = self.free_at.max(soonest).min(latest);
        self.free_at = at + Duration::from_secs(1) / RETRIES_PER_SECOND;
        RetryAdvice::after(at.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_spread_over_time() {
        let at = |seconds| Timestamp::default() + Duration::from_secs(seconds);
        let mut schedule = RetrySchedule::new();
        let mut next = |seconds| schedule.next(at(seconds)).after.unwrap();
        assert_eq!(next(100), Duration::from_secs(1));
        for _ in 0..1_999 {
            next(100);
        }
        assert_eq!(next(100), Duration::from_secs(2));
        // The delay is capped, and slots in the past are skipped.
        for _ in 0..100_000 {
            next(100);
        }
        assert_eq!(next(100), DELAY_MAX);
        assert_eq!(next(500), Duration::from_secs(1));
    }
}
