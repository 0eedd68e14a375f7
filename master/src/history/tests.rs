//! Tests cursors and retention of the event history.

use resources::types::id::AgentId;

use super::*;

fn moment(index: u64) -> Moment {
    Moment { index: LogIndex(index), clock: Timestamp::default(), wall: Timestamp::default() }
}

fn removed() -> Event {
    Event::AgentRemoved(AgentId::parse("a").unwrap())
}

fn places(history: &History, after: &str) -> Result<Vec<String>, Forgotten> {
    let after = after.parse().unwrap();
    history.after(after).map(|records| records.map(|record| record.place.to_string()).collect())
}

#[test]
fn places_have_a_text() {
    for text in ["57", "57-3", "0", "0-1"] {
        assert_eq!(text.parse::<Place>().unwrap().to_string(), text);
    }
    assert!("57-3".parse::<Place>().unwrap() < "57".parse().unwrap(), "the end of an entry");
    for text in ["", "-", "57-", "-3", "+1", "57-+3", "57-3-1", "a", "99999999999999999999"] {
        assert_eq!(text.parse::<Place>(), Err(InvalidPlace), "{text}");
    }
}

#[test]
fn events_are_numbered_by_entry() {
    let mut history = History::default();
    for index in [3, 3, 5] {
        history.push(moment(index), removed());
    }
    assert_eq!(places(&history, "0").unwrap(), ["3-1", "3-2", "5-1"]);
    assert_eq!(places(&history, "3-1").unwrap(), ["3-2", "5-1"]);
    assert_eq!(places(&history, "3").unwrap(), ["5-1"]);
    assert_eq!(places(&history, "9").unwrap(), [""; 0]);
}

#[test]
fn the_oldest_make_room_and_are_told_of() {
    let mut history = History::default();
    let kept = u64::try_from(WEIGHT_MAX).unwrap();
    for index in 1..=kept + 2 {
        history.push(moment(index), removed());
    }
    assert_eq!(history.records.len(), WEIGHT_MAX);
    assert_eq!(places(&history, "1").unwrap_err(), Forgotten);
    assert_eq!(places(&history, "2").unwrap().len(), WEIGHT_MAX);
}

/// A replica that starts from a snapshot has no events from before it.
#[test]
fn a_snapshot_begins_anew() {
    let mut history = History::anew();
    assert_eq!(places(&history, "0").unwrap_err(), Forgotten);
    history.follow(&State::default(), moment(8), &[]);
    assert_eq!(places(&history, "6").unwrap_err(), Forgotten);
    assert!(places(&history, "7").unwrap().is_empty());
}
