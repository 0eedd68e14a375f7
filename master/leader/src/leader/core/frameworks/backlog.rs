//! Paces bulk status updates on a scheduler stream. The stream's queue is bounded, and a scheduler
//! that reconciles ten thousand tasks must not be dropped as a slow reader. One slice is sent per
//! tick, and each status is built when it is sent.

use std::collections::VecDeque;

use resources::types::id::{AgentId, OperationId, TaskId};

/// Maximum number of items sent per tick, far below the capacity of a stream's queue.
const ITEMS_PER_TICK: usize = 1_024;
/// Maximum number of queued items. The excess is dropped, and the scheduler has to ask again.
const WAITING_MAX: usize = 131_072;

/// A status update that is built when it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BacklogItem {
    /// Reconciliation of a task, with the agent that the framework named.
    ReconcileTask(TaskId, Option<AgentId>),
    /// Reconciliation of an operation, with the agent that the framework named.
    ReconcileOperation(OperationId, Option<AgentId>),
    /// The status of a running task whose disk has failed or recovered.
    TaskHealth(TaskId),
    /// An unacknowledged task status.
    TaskStatus(TaskId),
    /// An unacknowledged terminal operation status.
    OperationStatus(OperationId),
}

/// The queued items of one stream.
#[derive(Debug)]
pub(crate) struct Backlog {
    waiting: VecDeque<BacklogItem>,
    /// Number of items that may still be sent before the next tick.
    credit: usize,
}

impl Default for Backlog {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), credit: ITEMS_PER_TICK }
    }
}

impl Backlog {
    pub(crate) fn extend(&mut self, items: impl IntoIterator<Item = BacklogItem>) {
        let capacity = WAITING_MAX.saturating_sub(self.waiting.len());
        self.waiting.extend(items.into_iter().take(capacity));
    }
    /// Restores the credit. Returns whether items are waiting.
    pub(crate) fn refill(&mut self) -> bool {
        self.credit = ITEMS_PER_TICK;
        !self.waiting.is_empty()
    }
    /// Removes and returns as many items as the credit allows.
    pub(crate) fn take(&mut self) -> Vec<BacklogItem> {
        let count = self.credit.min(self.waiting.len());
        self.credit -= count;
        self.waiting.drain(..count).collect()
    }
}
