//! Prevents split votes. Two candidates whose pre-votes overlap grant each other's request, and
//! then each votes for itself. Random timeouts make that rare only while a round trip is much
//! shorter than their range. So the higher id yields: the requests that it had in flight when it
//! granted the other's count as rejected. A rejected pre-vote can only delay an election.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Remembers when this node granted pre-votes to lower ids.
#[derive(Debug, Default)]
pub(crate) struct TieBreak(Mutex<Option<Grants>>);

#[derive(Debug)]
struct Grants {
    term: u64,
    last_at: Instant,
    /// The time after which this node stops yielding.
    deadline: Instant,
}

impl TieBreak {
    /// Records a grant to a lower id. A series of grants counts only for `limit`, because a
    /// candidate that reaches no majority asks forever. A pause of `limit` ends the series.
    pub(super) fn record_grant(&self, term: u64, now: Instant, limit: Duration) {
        match &mut *self.0.lock() {
            Some(it) if it.term == term && now < it.last_at + limit => it.last_at = now,
            other => *other = Some(Grants { term, last_at: now, deadline: now + limit }),
        }
    }

    /// Returns whether this node's own pre-vote request for `term` has lost a tie.
    pub(super) fn has_yielded(&self, term: u64, sent_at: Instant) -> bool {
        let grants = self.0.lock();
        grants.as_ref().is_some_and(|it| it.term == term && sent_at <= it.last_at.min(it.deadline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_only_at_the_start_of_a_series_of_grants() {
        let (tie_break, start, seconds) =
            (TieBreak::default(), Instant::now(), Duration::from_secs);
        for (term, at, expected) in
            [(2, 0, true), (2, 2, true), (2, 4, false), (3, 5, true), (3, 60, true)]
        {
            let now = start + seconds(at);
            tie_break.record_grant(term, now, seconds(3));
            assert_eq!(tie_break.has_yielded(term, now), expected, "at {at} s");
            assert!(!tie_break.has_yielded(term, now + seconds(1)), "sent after the grant");
            assert!(!tie_break.has_yielded(term + 1, now), "another term");
        }
    }
}
