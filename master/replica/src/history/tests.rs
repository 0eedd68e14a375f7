//! Tests cursors and retention of the event history.

use resources::types::id::AgentId;

use super::*;

fn moment(index: u64) -> Moment {
    Moment { index: LogIndex(index), clock: Timestamp::default(), wall: Timestamp::default() }
}

fn removed() -> Event {
    Event::AgentRemoved(AgentId::parse("a").unwrap())
}

fn cursors(history: &History, after: &str) -> Result<Vec<String>, CursorExpired> {
    let after = after.parse().unwrap();
    history.after(after).map(|records| records.map(|record| record.cursor.to_string()).collect())
}

#[test]
fn cursors_round_trip_through_text() {
    for text in ["57", "57-3", "0", "0-1"] {
        assert_eq!(text.parse::<EventCursor>().unwrap().to_string(), text);
    }
    assert!("57-3".parse::<EventCursor>().unwrap() < "57".parse().unwrap(), "the end of an entry");
    for text in ["", "-", "57-", "-3", "+1", "57-+3", "57-3-1", "a", "99999999999999999999"] {
        assert_eq!(text.parse::<EventCursor>(), Err(InvalidCursor), "{text}");
    }
}

#[test]
fn events_are_numbered_by_entry() {
    let mut history = History::default();
    for index in [3, 3, 5] {
        history.push(moment(index), removed());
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
        history.push(moment(index), removed());
    }
    assert_eq!(history.records.len(), WEIGHT_MAX);
    assert_eq!(cursors(&history, "1").unwrap_err(), CursorExpired);
    assert_eq!(cursors(&history, "2").unwrap().len(), WEIGHT_MAX);
}

/// A replica that starts from a snapshot has no events from before it.
#[test]
fn history_restarts_after_a_snapshot() {
    let mut history = History::from_snapshot();
    assert_eq!(cursors(&history, "0").unwrap_err(), CursorExpired);
    history.record(&State::default(), moment(8), &[]);
    assert_eq!(cursors(&history, "6").unwrap_err(), CursorExpired);
    assert!(cursors(&history, "7").unwrap().is_empty());
}
