//! Tests cursors and retention of the event history.

use std::collections::BTreeMap;

use raft::{Batch, Machine as _};
use resources::types::id::AgentId;

use super::*;
use crate::machine::Replica;
use crate::state::command::{Command, SourceAddr, level};

fn moment(index: u64) -> Moment {
    Moment { index: LogIndex(index), clock: Timestamp::default(), wall: Timestamp::default() }
}

fn removed() -> Event {
    Event::AgentRemoved(AgentId::parse("a").unwrap(), Removal::Gone)
}

fn cursors(history: &History, after: &str) -> Result<Vec<String>, CursorExpired> {
    let after = after.parse().unwrap();
    history.after(after).map(|records| records.map(|record| record.cursor.to_string()).collect())
}

#[test]
fn cursors_round_trip_through_text() {
    for text in ["57", "57-3", "0", "0-1", "57-h00c0ffee", "57-3-h00c0ffee"] {
        assert_eq!(text.parse::<EventCursor>().unwrap().to_string(), text);
    }
    assert!("57-3".parse::<EventCursor>().unwrap() < "57".parse().unwrap(), "the end of an entry");
    for text in ["57-h", "57-hc0ffee", "57-h+0c0ffee", "-h00c0ffee", "57-h00c0ffee-3"] {
        assert_eq!(text.parse::<EventCursor>(), Err(InvalidCursor), "{text}");
    }
    for text in ["", "-", "57-", "-3", "+1", "57-+3", "57-3-1", "a", "99999999999999999999"] {
        assert_eq!(text.parse::<EventCursor>(), Err(InvalidCursor), "{text}");
    }
}

#[test]
fn events_are_numbered_by_entry() {
    let mut history = History::default();
    for index in [3, 3, 5] {
        history.push(moment(index), removed(), Uids::default());
    }
    assert_eq!(cursors(&history, "0").unwrap(), ["3-1", "3-2", "5-1"]);
    assert_eq!(cursors(&history, "3-1").unwrap(), ["3-2", "5-1"]);
    assert_eq!(cursors(&history, "3").unwrap(), ["5-1"]);
    assert_eq!(cursors(&history, "9").unwrap(), [""; 0]);
}

#[test]
fn oldest_events_are_dropped_and_their_cursors_expire() {
    let mut history = History::default();
    let kept = u64::try_from(WEIGHT_MAX).unwrap();
    for index in 1..=kept + 2 {
        history.push(moment(index), removed(), Uids::default());
    }
    assert_eq!(history.records.len(), WEIGHT_MAX);
    assert_eq!(cursors(&history, "1").unwrap_err(), CursorExpired);
    assert_eq!(cursors(&history, "2").unwrap().len(), WEIGHT_MAX);
}

/// A replica that starts from a snapshot has no events from before it.
#[test]
fn history_restarts_after_a_snapshot() {
    let mut history = History::from_snapshot(&State::default());
    assert_eq!(cursors(&history, "0").unwrap_err(), CursorExpired);
    history.finish_entry(&State::default(), LogIndex(8));
    assert_eq!(cursors(&history, "6").unwrap_err(), CursorExpired);
    assert!(cursors(&history, "7").unwrap().is_empty());
}

#[test]
fn entries_without_events_are_bounded() {
    let (mut history, state) = (History::default(), State::default());
    for index in 1..=u64::try_from(ENTRIES_MAX).unwrap() + 1 {
        history.finish_entry(&state, LogIndex(index));
    }
    assert_eq!(history.fingerprints.len(), ENTRIES_MAX);
    assert_eq!(cursors(&history, "1").unwrap_err(), CursorExpired);
    assert!(cursors(&history, "2").unwrap().is_empty());
}

const RAISE: CommandKind = CommandKind::RaiseLevel { level: level::CURSOR_FINGERPRINTS };
const RESTORE: CommandKind = CommandKind::NewIncarnation { incarnation: Incarnation(2) };
const NO_CHANGE: CommandKind = CommandKind::NewIncarnation { incarnation: Incarnation(1) };

/// Applies an entry at a cluster time, and returns the cursor after it.
fn apply(replica: &mut Replica, index: u64, nanos: u64, kind: CommandKind) -> String {
    let (source, if_versions) = (SourceAddr("test".into()), BTreeMap::new());
    let command = Command { principal: None, source, key: None, if_versions, kind, details: None };
    let at = Timestamp::from_nanos(nanos);
    replica.apply(LogIndex(index), &Batch { at, wall: at, commands: vec![command] }, || ());
    EventCursor::end_of(LogIndex(index), replica.state()).to_string()
}

fn resolve(replica: &Replica, cursor: &str) -> Result<String, CursorRefusal> {
    replica.history().resolve(cursor.parse().unwrap(), LogIndex(9)).map(|it| it.to_string())
}

fn restore(replica: &Replica) -> Replica {
    Replica::from_chunks(Replica::chunks(&replica.restored().snapshot())).unwrap()
}

#[test]
fn rollback_refuses_only_the_cursors_of_lost_entries() {
    let mut first = Replica::default();
    apply(&mut first, 1, 5, RAISE);
    let mut original = restore(&first);
    let shared = apply(&mut original, 2, 10, RESTORE);
    let mut copy = Replica::from_chunks(Replica::chunks(&original.snapshot())).unwrap();
    let lost = apply(&mut original, 3, 20, NO_CHANGE);
    let current = apply(&mut copy, 3, 21, NO_CHANGE);
    assert_eq!(resolve(&copy, &lost), Err(CursorRefusal::OtherHistory));
    assert_eq!(resolve(&copy, &shared).unwrap(), shared);
    assert_eq!(resolve(&copy, &current).unwrap(), current);
    let of_reads = [2, 3].map(|index| copy.history().end_of(LogIndex(index)).to_string());
    assert_eq!(of_reads, [shared, current]);
}

#[test]
fn cursors_are_plain_until_a_restore() {
    // A rollback starts no incarnation.
    for kind in [RESTORE, NO_CHANGE] {
        let mut original = Replica::default();
        assert_eq!(apply(&mut original, 1, 10, RAISE), "1");
        assert_eq!(resolve(&original, "1").unwrap(), "1");
        let mut copy = restore(&original);
        let lost = apply(&mut original, 2, 20, NO_CHANGE);
        let current = apply(&mut copy, 2, 30, kind);
        assert_eq!(resolve(&copy, &lost), Err(CursorRefusal::Ambiguous));
        assert_eq!(resolve(&copy, &current).unwrap(), current);
    }
}

#[test]
fn restore_at_an_earlier_level_keeps_plain_cursors() {
    let mut replica = restore(&Replica::default());
    assert_eq!(apply(&mut replica, 1, 10, RESTORE), "1", "earlier masters can parse it");
    assert_eq!(apply(&mut replica, 2, 20, RAISE), "2");
    assert_eq!(resolve(&replica, "2").unwrap(), "2");
}
