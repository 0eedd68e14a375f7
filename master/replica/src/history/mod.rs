//! A bounded history of recent events, for the event stream.
//!
//! Every replica derives it from the applied entries alone, so it is the same on all masters and a
//! subscriber can resume after a failover. It is not part of the state, and restarts empty when a
//! replica loads a snapshot.
//!
//! - `cursor.rs`: positions in the history, with the fingerprint of their entry
//! - `event.rs`: derives the events from effects
//! - `uids.rs`: the uids of the volumes in an event

mod cursor;
mod event;
mod uids;

use std::collections::VecDeque;

use resources::types::id::{Incarnation, LogIndex};
use resources::types::time::Timestamp;
use thiserror::Error;

use self::cursor::Fingerprint;
pub use self::cursor::{EventCursor, InvalidCursor};
pub use self::event::{Event, Outcome, Removal};
pub use self::uids::Uids;
use crate::state::command::CommandKind;
use crate::state::{Effect, Moment, State};

/// Maximum total [`Event::weight`]: tens of thousands of events, or tens of MiB. It is one below a
/// power of two because an event is pushed before the oldest is dropped, which must not double the
/// deque's capacity.
const WEIGHT_MAX: usize = (1 << 16) - 1;
/// Maximum number of fingerprints, which take 4 MiB. It matters only if few entries have events.
const ENTRIES_MAX: usize = (1 << 18) - 1;

/// An event with its cursor and time.
#[derive(Debug, Clone)]
pub struct Record {
    /// The event's position.
    pub cursor: EventCursor,
    /// Wall time of the event's entry, for display.
    pub at: Timestamp,
    pub event: Event,
    /// The uids that its volumes had at that time.
    pub uids: Uids,
}

/// The events after a cursor are not retained on this master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the requested events are no longer retained")]
pub struct CursorExpired;

/// The reason why a client cannot resume from its cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum CursorRefusal {
    /// The cursor is too old, or ahead of the log.
    #[error("is outside the retained events ({0} to {1})")]
    Outside(LogIndex, LogIndex),
    /// This log has another entry at the cursor's index.
    #[error("is from another cluster, or from before the masters were restored or rolled back")]
    OtherHistory,
    /// The cursor has no fingerprint, and a lost log may have had the same position.
    #[error("has no fingerprint, and may be from before the masters were restored")]
    Ambiguous,
}

/// The most recent events.
#[derive(Debug)]
pub struct History {
    records: VecDeque<Record>,
    /// All events after this cursor are retained. `None` between a snapshot and the next entry.
    oldest_cursor: Option<EventCursor>,
    weight: usize,
    /// The fingerprint from each index on. The first one covers `oldest_cursor`.
    fingerprints: VecDeque<(LogIndex, Option<Fingerprint>)>,
    incarnation: Incarnation,
    /// The last applied entry that started an incarnation or left a restore unfinished.
    restored_at: Option<LogIndex>,
}

/// The history of a replica that starts at the beginning of the log.
impl Default for History {
    fn default() -> Self {
        let oldest_cursor = Some(EventCursor::plain(LogIndex(0)));
        Self { oldest_cursor, ..Self::from_snapshot(&State::default()) }
    }
}

impl History {
    /// Creates the history of a replica that starts from a snapshot.
    #[must_use]
    pub fn from_snapshot(state: &State) -> Self {
        Self {
            records: VecDeque::new(),
            oldest_cursor: None,
            weight: 0,
            fingerprints: VecDeque::from([(LogIndex(0), Fingerprint::of(state))]),
            incarnation: state.incarnation(),
            restored_at: None,
        }
    }

    /// Records the events of one command. `state` is the state after the command.
    pub fn record(&mut self, state: &State, now: Moment, kind: &CommandKind, effects: &[Effect]) {
        let lookup = uids::Lookup::new(state, effects);
        for event in event::from_command(state, kind, effects) {
            let uids = lookup.of(&event);
            self.push(now, event, uids);
        }
    }

    /// Gives an entry and its events their fingerprint, which depends on all of its commands.
    pub fn finish_entry(&mut self, state: &State, index: LogIndex) {
        let fingerprint = Fingerprint::of(state);
        for record in self.records.iter_mut().rev().take_while(|it| it.cursor.index == index) {
            record.cursor.fingerprint = fingerprint;
        }
        self.fingerprints.push_back((index, fingerprint));
        // Masters that went back to copies of their disks open a restore in the same incarnation.
        if self.incarnation != state.incarnation() || state.is_restore_unfinished() {
            self.incarnation = state.incarnation();
            // Without fingerprints, clients have no other cursors than plain ones.
            self.restored_at = fingerprint.map(|_| index);
        }
        let previous = EventCursor::plain(LogIndex(index.0.saturating_sub(1)));
        let mut oldest = self.oldest_cursor.unwrap_or(previous);
        if self.fingerprints.len() > ENTRIES_MAX {
            oldest = oldest.max(EventCursor::plain(self.fingerprints[1].0));
        }
        while self.fingerprints.get(1).is_some_and(|(next, _)| *next <= oldest.index) {
            self.fingerprints.pop_front();
        }
        self.oldest_cursor = Some(oldest);
    }

    /// Returns the cursor after all events of an applied entry.
    #[must_use]
    pub fn end_of(&self, entry: LogIndex) -> EventCursor {
        // Raft's own entries leave the state alone, so they share the preceding fingerprint.
        let end = self.fingerprints.partition_point(|(index, _)| *index <= entry);
        let fingerprint = end.checked_sub(1).and_then(|last| self.fingerprints[last].1);
        EventCursor { fingerprint, ..EventCursor::plain(entry) }
    }

    /// Checks a client's cursor, and returns it with its fingerprint.
    ///
    /// # Errors
    /// Fails if the events after it are not retained, or may not continue what the client has seen.
    pub fn resolve(
        &self,
        cursor: EventCursor,
        applied: LogIndex,
    ) -> Result<EventCursor, CursorRefusal> {
        let resolved = EventCursor { number: cursor.number, ..self.end_of(cursor.index) };
        let oldest = self.oldest_cursor.unwrap_or(EventCursor::plain(applied));
        if resolved < oldest || cursor.index > applied {
            Err(CursorRefusal::Outside(oldest.index, applied))
        } else if cursor.fingerprint.is_some() {
            (cursor == resolved).then_some(resolved).ok_or(CursorRefusal::OtherHistory)
        } else if self.restored_at.is_some_and(|index| index >= oldest.index) {
            // The length of the lost log is unknown, and after a rollback so is its start.
            Err(CursorRefusal::Ambiguous)
        } else {
            Ok(resolved)
        }
    }

    fn push(&mut self, now: Moment, event: Event, uids: Uids) {
        let last = self.records.back().filter(|last| last.cursor.index == now.index);
        let number = last.map_or(1, |last| last.cursor.number + 1);
        self.weight += event.weight();
        let cursor = EventCursor { index: now.index, number, fingerprint: None };
        self.records.push_back(Record { cursor, at: now.wall, event, uids });
        while self.weight > WEIGHT_MAX {
            let Some(oldest) = self.records.pop_front() else { return };
            self.weight -= oldest.event.weight();
            self.oldest_cursor = self.oldest_cursor.max(Some(oldest.cursor));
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
