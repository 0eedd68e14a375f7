//! Reads this replica's event history in pages, so that the apply lock is held only briefly.

use std::sync::Arc;

use resources::types::id::LogIndex;

use super::Handle;
use crate::history::{CursorExpired, CursorRefusal, Event, EventCursor, Record};
use crate::state::operations::OperationRecord;
use crate::state::{State, StateSnapshot};

/// Maximum number of events per page.
const PAGE_EVENTS_MAX: usize = 1024;

/// An event with the operation that it refers to.
#[derive(Debug, Clone)]
pub struct EventRecord {
    pub record: Record,
    pub operation: Option<Arc<OperationRecord>>,
}

impl EventRecord {
    fn new(state: &State, record: &Record) -> Self {
        Self { record: record.clone(), operation: operation(state, &record.event) }
    }
}

/// A page of the event history.
#[derive(Debug, Clone)]
pub struct EventPage {
    pub events: Vec<EventRecord>,
    /// The cursor from which to read the next page.
    pub next: EventCursor,
    /// The earliest cursor that is still valid.
    pub oldest: EventCursor,
}

impl Handle {
    /// Returns the events after a cursor, or from the oldest retained event.
    ///
    /// # Errors
    /// Fails if some of those events are no longer retained.
    pub fn events_after(&self, cursor: Option<EventCursor>) -> Result<EventPage, CursorExpired> {
        self.shared.node.read_at(|applied, replica| {
            let (state, history) = (replica.state(), replica.history());
            let oldest = history.oldest_cursor().ok_or(CursorExpired)?;
            let records = history.after(cursor.unwrap_or(oldest))?.take(PAGE_EVENTS_MAX);
            let events: Vec<EventRecord> =
                records.map(|record| EventRecord::new(state, record)).collect();
            let last = events.last().filter(|_| events.len() == PAGE_EVENTS_MAX);
            let next = last.map_or(EventCursor::end_of(applied, state), |last| last.record.cursor);
            Ok(EventPage { events, next, oldest })
        })
    }

    /// Checks a client's cursor, and returns it with its fingerprint.
    ///
    /// # Errors
    /// Fails if the client must read the state again.
    pub fn resolve_cursor(&self, cursor: EventCursor) -> Result<EventCursor, CursorRefusal> {
        self.shared.node.read_at(|applied, replica| replica.history().resolve(cursor, applied))
    }

    /// Returns the cursor from which a client follows the state that it has read at `applied`.
    pub fn cursor_after(&self, applied: LogIndex) -> EventCursor {
        self.shared.node.read_at(|_, replica| replica.history().end_of(applied))
    }

    /// Returns the most recent events, oldest first.
    pub fn recent_events(&self, count: usize) -> Vec<EventRecord> {
        self.shared.node.read_at(|_, replica| {
            let records = replica.history().last(count);
            records.map(|record| EventRecord::new(replica.state(), record)).collect()
        })
    }

    /// Returns the last applied index and the earliest valid cursor.
    pub fn history_range(&self) -> (LogIndex, Option<EventCursor>) {
        self.shared.node.read_at(|applied, replica| (applied, replica.history().oldest_cursor()))
    }

    /// Waits until an entry after `index` is applied.
    pub async fn applied_after(&self, index: LogIndex) {
        self.shared.node.applied_after(index).await;
    }

    /// Returns a snapshot of the local state.
    pub fn snapshot(&self) -> StateSnapshot {
        self.shared.node.state_snapshot().1
    }
}

fn operation(state: &State, event: &Event) -> Option<Arc<OperationRecord>> {
    match event {
        Event::OperationUpdated(id, _) | Event::ResourcesConverted(id, _) => {
            state.shared_operation(id)
        }
        Event::TaskAdded(..)
        | Event::TaskUpdated(..)
        | Event::AgentAdded(_)
        | Event::AgentUpdated(_)
        | Event::AgentRemoved(..)
        | Event::FrameworkAdded(_)
        | Event::FrameworkUpdated(_)
        | Event::FrameworkRemoved(_)
        | Event::ResourceLost(..)
        | Event::ResourceAdopted(..)
        | Event::LeaseExpiring(_)
        | Event::SafeguardChanged(_)
        | Event::CopyChanged(_)
        | Event::LossRecorded(_)
        | Event::LossCleared(_)
        | Event::QuotaUpdated(..) => None,
    }
}
