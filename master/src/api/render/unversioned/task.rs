//! Task counts by state, for `/state-summary`.

use resources::task::TaskState;
use serde::Serialize;

use crate::state::frameworks::tasks::Task;

/// States that `/state-summary` counts, in Mesos' order.
pub(crate) const COUNTED: [TaskState; 10] = [
    TaskState::Staging,
    TaskState::Starting,
    TaskState::Running,
    TaskState::Killing,
    TaskState::Finished,
    TaskState::Killed,
    TaskState::Failed,
    TaskState::Lost,
    TaskState::Error,
    TaskState::Unreachable,
];

/// The number of tasks in each state of `COUNTED`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts([u64; COUNTED.len()]);

impl Counts {
    /// Counts a task if its state is in `COUNTED`.
    pub(crate) fn count(&mut self, task: &Task) {
        if let Some(index) = COUNTED.iter().position(|state| *state == task.state) {
            self.0[index] += 1;
        }
    }

    /// Each state with its count.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        COUNTED.iter().map(|state| state.as_str()).zip(self.0)
    }
}

impl Serialize for Counts {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}
