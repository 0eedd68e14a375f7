//! A bounded history of recent events, for the event stream.
//!
//! Every replica derives it from the applied entries alone, so it is the same on all masters and a
//! subscriber can resume after a failover. It is not part of the state, and restarts empty when a
//! replica loads a snapshot. `event.rs` derives the events from effects.

mod event;

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;

use resources::types::id::LogIndex;
use resources::types::time::Timestamp;
use thiserror::Error;

pub use self::event::{Event, Outcome};
use crate::state::{Effect, Moment, State};

/// Maximum total [`Event::weight`]: tens of thousands of events, or tens of MiB. It is one below a
/// power of two because an event is pushed before the oldest is dropped, which must not double the
/// deque's capacity.
const WEIGHT_MAX: usize = (1 << 16) - 1;

/// The position of an event: its log index and its number within that entry. Clients can resume
/// from it at any master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventCursor {
    /// Index of the log entry.
    pub index: LogIndex,
    /// Number of the event within the entry, starting at 1.
    pub number: u32,
}

impl EventCursor {
    /// Returns the cursor after all events of an entry.
    #[must_use]
    pub const fn end_of(index: LogIndex) -> Self {
        Self { index, number: u32::MAX }
    }
}

/// `57-3`, or `57` for the end of an entry.
impl fmt::Display for EventCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            u32::MAX => write!(f, "{}", self.index),
            number => write!(f, "{}-{number}", self.index),
        }
    }
}

/// A string that is not a valid cursor.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("expected a log index, or an event cursor such as 57-3")]
pub struct InvalidCursor;

impl FromStr for EventCursor {
    type Err = InvalidCursor;
    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        // Reject a leading `+`, which `parse` would accept.
        let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let (index, number) = text.split_once('-').map_or((text, None), |(i, n)| (i, Some(n)));
        if !is_digits(index) || !number.is_none_or(is_digits) {
            return Err(InvalidCursor);
        }
        let index = LogIndex(index.parse().map_err(|_| InvalidCursor)?);
        let number = number.map_or(Ok(u32::MAX), |number| number.parse());
        Ok(Self { index, number: number.map_err(|_| InvalidCursor)? })
    }
}

/// An event with its cursor and time.
#[derive(Debug, Clone)]
pub struct Record {
    /// The event's position.
    pub cursor: EventCursor,
    /// Wall time of the event's entry, for display.
    pub at: Timestamp,
    pub event: Event,
}

/// The events after a cursor are not retained on this master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the requested events are no longer retained")]
pub struct CursorExpired;

/// The most recent events.
#[derive(Debug)]
pub struct History {
    records: VecDeque<Record>,
    /// All events after this cursor are retained. `None` between a snapshot and the next entry.
    oldest_cursor: Option<EventCursor>,
    weight: usize,
}

/// The history of a replica that starts at the beginning of the log.
impl Default for History {
    fn default() -> Self {
        Self { oldest_cursor: Some(EventCursor::end_of(LogIndex(0))), ..Self::from_snapshot() }
    }
}

impl History {
    /// Creates the history of a replica that starts from a snapshot.
    #[must_use]
    pub const fn from_snapshot() -> Self {
        Self { records: VecDeque::new(), oldest_cursor: None, weight: 0 }
    }

    /// Records the events of one command. `state` is the state after the command.
    pub fn record(&mut self, state: &State, now: Moment, effects: &[Effect]) {
        self.oldest_cursor
            .get_or_insert(EventCursor::end_of(LogIndex(now.index.0.saturating_sub(1))));
        for event in event::from_effects(state, effects) {
            self.push(now, event);
        }
    }

    fn push(&mut self, now: Moment, event: Event) {
        let last = self.records.back().filter(|last| last.cursor.index == now.index);
        let number = last.map_or(1, |last| last.cursor.number + 1);
        self.weight += event.weight();
        let cursor = EventCursor { index: now.index, number };
        self.records.push_back(Record { cursor, at: now.wall, event });
        while self.weight > WEIGHT_MAX {
            let Some(oldest) = self.records.pop_front() else { return };
            self.weight -= oldest.event.weight();
            self.oldest_cursor = Some(oldest.cursor);
        }
    }

    /// Returns the events after a cursor, oldest first.
    ///
    /// # Errors
    /// Fails if some of them are not retained.
    pub fn after(
        &self,
        cursor: EventCursor,
    ) -> Result<impl Iterator<Item = &Record>, CursorExpired> {
        if self.oldest_cursor.is_none_or(|since| cursor < since) {
            return Err(CursorExpired);
        }
        let begin = self.records.partition_point(|record| record.cursor <= cursor);
        Ok(self.records.range(begin..))
    }

    /// Returns the last `count` events, oldest first.
    pub fn last(&self, count: usize) -> impl Iterator<Item = &Record> {
        self.records.range(self.records.len().saturating_sub(count)..)
    }

    /// Returns the earliest valid cursor, if it is known yet.
    #[must_use]
    pub const fn oldest_cursor(&self) -> Option<EventCursor> {
        self.oldest_cursor
    }
}

#[cfg(test)]
mod tests;
