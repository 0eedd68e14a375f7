//! What happened, as the edges read it off the history of this replica: in pieces, so that the
//! apply lock is held for a moment only. Next: `mod.rs`.

use std::sync::Arc;

use resources::types::id::LogIndex;

use super::Handle;
use crate::history::{Event, Forgotten, Place, Record};
use crate::state::operations::OperationRecord;
use crate::state::{Frozen, State};

/// Events in one piece.
const PIECE_EVENTS_MAX: usize = 1024;

/// An event, and the operation that it names.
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

/// A piece of the history.
#[derive(Debug, Clone)]
pub(crate) struct Piece {
    pub(crate) happenings: Vec<Happening>,
    /// Everything up to here is in it, or was before it.
    pub(crate) upto: Place,
    /// The earliest place that one can still go on from.
    pub(crate) since: Place,
}

impl Handle {
    /// What happened behind a place, or from the beginning of what is kept.
    ///
    /// # Errors
    /// When not all of it is kept.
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

    /// What happened last, oldest first.
    pub(crate) fn happened_last(&self, count: usize) -> Vec<Happening> {
        self.shared.node.read_at(|_, replica| {
            let records = replica.history().last(count);
            records.map(|record| Happening::new(replica.state(), record)).collect()
        })
    }

    /// The last applied entry, and the earliest place that one can go on from.
    pub(crate) fn reach_of_history(&self) -> (LogIndex, Option<Place>) {
        self.shared.node.read_at(|applied, replica| (applied, replica.history().since()))
    }

    /// Waits until an entry behind this one is applied.
    pub(crate) async fn applied_after(&self, index: LogIndex) {
        self.shared.node.applied_after(index).await;
    }

    /// The state as it is here.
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
