//! An agent without a leader restarts a crashed instance as the same task. The labels of each later
//! status of that task report it.

use serde::{Deserialize, Serialize};

use super::labels::StatusLabels;
use super::{StatusReason, TaskState};
use crate::types::time::Timestamp;

const KEYS: [&str; 5] = [
    "holdfast.restarts",
    "holdfast.exit_state",
    "holdfast.exit_reason",
    "holdfast.exit_message",
    "holdfast.exit_time_ns",
];

/// The number of a task's restarts in place, and the terminal status that the last one replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    /// The restarts since the task's launch.
    pub count: u32,
    /// The state in which the task would have ended.
    pub state: TaskState,
    /// The reason code of the exit.
    pub reason: Option<StatusReason>,
    /// The description of the exit.
    pub message: String,
    /// The agent's wall time at the crash.
    pub at: Timestamp,
}

impl Restarts {
    /// Reads an encoded `TaskStatus`. Returns `None` if its task was never restarted in place.
    #[must_use]
    pub fn of(status: &[u8]) -> Option<Self> {
        let labels = StatusLabels::of(status);
        let [count, state, reason, message, at] = KEYS.map(|key| labels.get(key));
        Some(Self {
            count: count?.parse().ok()?,
            state: *TaskState::ALL.iter().find(|it| Some(it.as_str()) == state)?,
            reason: StatusReason::ALL.iter().copied().find(|it| Some(it.as_str()) == reason),
            message: message?.to_owned(),
            at: Timestamp::from_nanos(at?.parse().ok()?),
        })
    }

    /// Adds the labels that report it.
    pub fn add_to(self, labels: &mut StatusLabels) {
        let Self { count, state, reason, message, at } = self;
        let reason = reason.map(|it| it.to_string()).unwrap_or_default();
        let values =
            [count.to_string(), state.to_string(), reason, message, at.as_nanos().to_string()];
        KEYS.into_iter().zip(values).for_each(|(key, value)| labels.add(key, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_round_trip_through_a_status() {
        assert_eq!(Restarts::of(&[]), None);
        for reason in [None, Some(StatusReason::ContainerLaunchFailed)] {
            let (message, at) = ("killed".to_owned(), Timestamp::from_nanos(7));
            let restarts = Restarts { count: 2, state: TaskState::Failed, reason, message, at };
            let mut labels = StatusLabels::default();
            restarts.clone().add_to(&mut labels);
            assert_eq!(Restarts::of(&labels.into_field()), Some(restarts));
        }
    }
}
