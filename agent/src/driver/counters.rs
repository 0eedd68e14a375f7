//! The counters that the event loop keeps for the metrics.

use std::time::Duration;

use resources::task::TaskState;

/// Counts since the start of the process.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counters {
    /// Orders that succeeded.
    pub(crate) orders_finished: u64,
    /// Orders that failed.
    pub(crate) orders_failed: u64,
    /// Checkpoint transactions.
    pub(crate) checkpoints: u64,
    /// Total time spent in checkpoint transactions.
    pub(crate) checkpoint_time: Duration,
    /// Registrations that a master answered.
    pub(crate) registrations: u64,
    /// Tasks that were launched.
    pub(crate) tasks_launched: u64,
    /// Tasks that ended, by their last state.
    pub(crate) tasks_ended: [u64; TaskState::ALL.len()],
}

impl Counters {
    /// Counts a task that ended in `state`.
    pub(crate) fn record_task_end(&mut self, state: TaskState) {
        let position = TaskState::ALL.iter().position(|known| *known == state);
        if let Some(count) = position.and_then(|position| self.tasks_ended.get_mut(position)) {
            *count += 1;
        }
    }
}
