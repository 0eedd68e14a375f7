//! Retry timers for terminal operation statuses that a framework has not acknowledged. The statuses
//! themselves are in the replicated state; the delay doubles from 10 seconds up to 10 minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resources::types::id::{FrameworkId, OperationId};
use resources::types::time::Timestamp;

/// Delay before the first retry.
const DELAY_INITIAL: Duration = Duration::from_secs(10);
/// Maximum delay between retries.
const DELAY_MAX: Duration = Duration::from_secs(600);

/// Retry timers of connected frameworks.
#[derive(Debug, Default)]
pub(crate) struct StatusRetries {
    timers: BTreeMap<FrameworkId, BTreeMap<OperationId, Timer>>,
    due: BTreeSet<(Timestamp, FrameworkId, OperationId)>,
}

#[derive(Debug, Clone, Copy)]
struct Timer {
    due_at: Timestamp,
    delay: Duration,
}

impl StatusRetries {
    /// Records that a status was sent and schedules its next retry.
    pub(crate) fn mark_sent(
        &mut self,
        framework_id: &FrameworkId,
        operation_id: &OperationId,
        now: Timestamp,
    ) {
        let timers = self.timers.entry(framework_id.clone()).or_default();
        let before = timers.get(operation_id).copied();
        let delay = before.map_or(DELAY_INITIAL, |timer| (timer.delay * 2).min(DELAY_MAX));
        let timer = Timer { due_at: now + delay, delay };
        timers.insert(operation_id.clone(), timer);
        if let Some(before) = before {
            self.due.remove(&(before.due_at, framework_id.clone(), operation_id.clone()));
        }
        self.due.insert((timer.due_at, framework_id.clone(), operation_id.clone()));
    }
    /// Returns the statuses that are due for a retry.
    pub(super) fn due(&self, now: Timestamp) -> Vec<(FrameworkId, OperationId)> {
        let due = self.due.iter().take_while(|(due_at, ..)| *due_at <= now);
        due.map(|(_, framework_id, operation_id)| (framework_id.clone(), operation_id.clone()))
            .collect()
    }
    /// Removes a queued retry from the due set but keeps its delay for the next backoff step.
    pub(super) fn mark_queued(&mut self, framework_id: &FrameworkId, operation_id: &OperationId) {
        let timers = self.timers.get(framework_id).and_then(|timers| timers.get(operation_id));
        if let Some(timer) = timers {
            self.due.remove(&(timer.due_at, framework_id.clone(), operation_id.clone()));
        }
    }
    /// Cancels the retries of one status.
    pub(super) fn cancel(&mut self, framework_id: &FrameworkId, operation_id: &OperationId) {
        let Some(timers) = self.timers.get_mut(framework_id) else { return };
        if let Some(timer) = timers.remove(operation_id) {
            self.due.remove(&(timer.due_at, framework_id.clone(), operation_id.clone()));
        }
        if timers.is_empty() {
            self.timers.remove(framework_id);
        }
    }
    /// Drops a framework's timers when it disconnects or resubscribes, which resets the backoff.
    pub(super) fn remove_framework(&mut self, framework_id: &FrameworkId) {
        for (operation_id, timer) in self.timers.remove(framework_id).unwrap_or_default() {
            self.due.remove(&(timer.due_at, framework_id.clone(), operation_id));
        }
    }
}
