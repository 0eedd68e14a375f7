//! Reads this replica's event history in pages, so that the apply lock is held only briefly.

use std::sync::Arc;

use resources::types::id::LogIndex;

use super::Handle;
use crate::history::{Event, Forgotten, Place, Record};
use crate::state::operations::OperationRecord;
use crate::state::{Frozen, State};

/// Maximum number of events per page.
const PIECE_EVENTS_MAX: usize = 1024;

/// An event with the operation that it refers to.
#[derive(Debug, Clone)]
pub(crate) struct Happening {
    pub(crate) record: Record,
    pub(crate) operation: Option<Arc<OperationRecord>>,
}

impl Happening {
    fn new(state: &State, record: &Record) -> Self {
        Self { record: record.clone(), operation: operation(state, &record.event) }
    }
}

/// A page of the event history.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub(crate) happenings: Vec<Happening>,
    /// The cursor from which to read the next page.
    pub(crate) upto: Place,
    /// The earliest cursor that is still valid.
    pub(crate) since: Place,
}

impl Handle {
    /// Returns the events after a cursor, or from the oldest retained event.
    ///
    /// # Errors
    /// Fails if some of those events are no longer retained.
    pub(crate) fn happened_after(&self, place: Option<Place>) -> Result<Piece, Forgotten> {
        self.shared.node.read_at(|applied, replica| {
            let (state, history) = (replica.state(), replica.history());
            let since = history.since().ok_or(Forgotten)?;
            let records = history.after(place.unwrap_or(since))?.take(PIECE_EVENTS_MAX);
            let happenings: Vec<Happening> =
                records.map(|record| Happening::new(state, record)).collect();
            let last = happenings.last().filter(|_| happenings.len() == PIECE_EVENTS_MAX);
            let upto = last.map_or(Place::behind(applied), |last| last.record.place);
            Ok(Piece { happenings, upto, since })
        })
    }

    /// Returns the most recent events, oldest first.
    pub(crate) fn happened_last(&self, count: usize) -> Vec<Happening> {
        self.shared.node.read_at(|_, replica| {
            let records = replica.history().last(count);
            records.map(|record| Happening::new(replica.state(), record)).collect()
        })
    }

    /// Returns the last applied index and the earliest valid cursor.
    pub(crate) fn reach_of_history(&self) -> (LogIndex, Option<Place>) {
        self.shared.node.read_at(|applied, replica| (applied, replica.history().since()))
    }

    /// Waits until an entry after `index` is applied.
    pub(crate) async fn applied_after(&self, index: LogIndex) {
        self.shared.node.applied_after(index).await;
    }

    /// Returns a snapshot of the local state.
    pub(crate) fn image(&self) -> Frozen {
        self.shared.node.freeze().1
    }
}

fn operation(state: &State, event: &Event) -> Option<Arc<OperationRecord>> {
    match event {
        Event::OperationUpdated(id, _) | Event::Converted(id, _) => state.shared_operation(id),
        Event::TaskAdded(..)
        | Event::TaskUpdated(..)
        | Event::AgentAdded(_)
        | Event::AgentUpdated(_)
        | Event::AgentRemoved(_)
        | Event::FrameworkAdded(_)
        | Event::FrameworkUpdated(_)
        | Event::FrameworkRemoved(_)
        | Event::Lost(..)
        | Event::Expiring(_)
        | Event::Safeguarded(_)
        | Event::QuotaUpdated(..) => None,
    }
}
