//! An agent without a leader restarts a crashed instance as the same task. The labels of each later
//! status of that task report it.

use prost::Message as _;
use resources::task::TaskState;
use resources::types::time::Timestamp;

use crate::mesos::v1;

const KEYS: [&str; 4] =
    ["holdfast.restarts", "holdfast.exit_state", "holdfast.exit_message", "holdfast.exit_time_ns"];

/// The number of a task's restarts in place, and the crash before the last one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restarts {
    /// The restarts since the task's launch.
    pub count: u32,
    /// The state in which the task would have ended.
    pub state: TaskState,
    /// The description of the exit.
    pub message: String,
    /// The agent's wall time at the crash.
    pub at: Timestamp,
}

impl Restarts {
    /// Reads an encoded `TaskStatus`. Returns `None` if its task was never restarted in place.
    #[must_use]
    pub fn of(status: &[u8]) -> Option<Self> {
        let labels = v1::TaskStatus::decode(status).ok()?.labels?.labels;
        let [count, state, message, at] =
            KEYS.map(|key| labels.iter().find(|it| it.key == key)?.value.as_deref());
        Some(Self {
            count: count?.parse().ok()?,
            state: *TaskState::ALL.iter().find(|it| Some(it.as_str()) == state)?,
            message: message?.to_owned(),
            at: Timestamp::from_nanos(at?.parse().ok()?),
        })
    }

    /// Returns the labels for a status.
    #[must_use]
    pub fn into_labels(self) -> v1::Labels {
        let Self { count, state, message, at } = self;
        let values = [count.to_string(), state.to_string(), message, at.as_nanos().to_string()];
        let label = |(key, value): (&str, _)| v1::Label { key: key.to_owned(), value: Some(value) };
        v1::Labels { labels: KEYS.into_iter().zip(values).map(label).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_round_trip_through_a_status() {
        let (message, at) = ("killed".to_owned(), Timestamp::from_nanos(7));
        let restarts = Restarts { count: 2, state: TaskState::Failed, message, at };
        for expected in [None, Some(restarts)] {
            let labels = expected.clone().map(Restarts::into_labels);
            let status = v1::TaskStatus { labels, ..Default::default() };
            assert_eq!(Restarts::of(&status.encode_to_vec()), expected);
        }
    }
}
