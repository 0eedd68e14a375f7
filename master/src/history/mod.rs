//! What happened lately, for those who watch: every replica keeps it beside its state, so that a
//! new leader goes on telling where the last one ended. Derived from what was applied alone, and
//! therefore the same on every master. It is bounded, no part of the state, and begins anew where
//! a replica starts from a snapshot. Must not know who watches. Next: `history/event.rs`.

mod event;

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;

use resources::types::id::LogIndex;
use resources::types::time::Timestamp;
use thiserror::Error;

pub use self::event::{Event, Outcome};
use crate::state::{Effect, Moment, State};

/// How much is kept, by [`Event::weight`]: some ten thousands of events, and some ten MiB. One
/// more comes before the oldest goes, and must not double the room of the list.
const WEIGHT_MAX: usize = (1 << 16) - 1;

/// Where an event stands: its entry of the log, and its number in there, from 1. Told to clients,
/// who go on behind it at any master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The entry.
    pub index: LogIndex,
    /// The number.
    pub number: u32,
}

impl Place {
    /// Behind everything that an entry has brought.
    #[must_use]
    pub const fn behind(index: LogIndex) -> Self {
        Self { index, number: u32::MAX }
    }
}

/// `57-3`, or `57` for the end of an entry.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            u32::MAX => write!(f, "{}", self.index),
            number => write!(f, "{}-{number}", self.index),
        }
    }
}

/// A text that names no place.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("expected an index of the log, or the place of an event such as 57-3")]
pub struct InvalidPlace;

impl FromStr for Place {
    type Err = InvalidPlace;
    fn from_str(text: &str) -> Result<Self, InvalidPlace> {
        // A sign is no part of a number here.
        let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let (index, number) = text.split_once('-').map_or((text, None), |(i, n)| (i, Some(n)));
        if !is_plain(index) || !number.is_none_or(is_plain) {
            return Err(InvalidPlace);
        }
        let index = LogIndex(index.parse().map_err(|_| InvalidPlace)?);
        let number = number.map_or(Ok(u32::MAX), |number| number.parse());
        Ok(Self { index, number: number.map_err(|_| InvalidPlace)? })
    }
}

/// An event with its place and its time.
#[derive(Debug, Clone)]
pub struct Record {
    /// Where it stands.
    pub place: Place,
    /// Wall time of its entry, for display.
    pub at: Timestamp,
    /// What happened.
    pub event: Event,
}

/// What happened behind a place is not known here any more, or never was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("what happened then is not kept any more")]
pub struct Forgotten;

/// The last events.
#[derive(Debug)]
pub struct History {
    records: VecDeque<Record>,
    /// Everything behind this place is here. Not known between a snapshot and the next entry.
    since: Option<Place>,
    weight: usize,
}

/// That of a log from its first entry on.
impl Default for History {
    fn default() -> Self {
        Self { since: Some(Place::behind(LogIndex(0))), ..Self::anew() }
    }
}

impl History {
    /// That of a replica which knows nothing of how its state came about.
    #[must_use]
    pub const fn anew() -> Self {
        Self { records: VecDeque::new(), since: None, weight: 0 }
    }

    /// Takes in what a command did. `state` is as the command left it.
    pub fn follow(&mut self, state: &State, now: Moment, effects: &[Effect]) {
        self.since.get_or_insert(Place::behind(LogIndex(now.index.0.saturating_sub(1))));
        for event in event::of(state, effects) {
            self.push(now, event);
        }
    }

    fn push(&mut self, now: Moment, event: Event) {
        let last = self.records.back().filter(|last| last.place.index == now.index);
        let number = last.map_or(1, |last| last.place.number + 1);
        self.weight += event.weight();
        let place = Place { index: now.index, number };
        self.records.push_back(Record { place, at: now.wall, event });
        while self.weight > WEIGHT_MAX {
            let Some(oldest) = self.records.pop_front() else { return };
            self.weight -= oldest.event.weight();
            self.since = Some(oldest.place);
        }
    }

    /// What happened behind a place, oldest first.
    ///
    /// # Errors
    /// When not all of it is here.
    pub fn after(&self, place: Place) -> Result<impl Iterator<Item = &Record>, Forgotten> {
        if self.since.is_none_or(|since| place < since) {
            return Err(Forgotten);
        }
        let begin = self.records.partition_point(|record| record.place <= place);
        Ok(self.records.range(begin..))
    }

    /// The last events that are kept, oldest first.
    pub fn last(&self, count: usize) -> impl Iterator<Item = &Record> {
        self.records.range(self.records.len().saturating_sub(count)..)
    }

    /// The earliest place that one can go on from; none while it is not known.
    #[must_use]
    pub const fn since(&self) -> Option<Place> {
        self.since
    }
}

#[cfg(test)]
mod tests;
