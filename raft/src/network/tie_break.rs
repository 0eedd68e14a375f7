//! Prevents split votes. Two candidates whose pre-votes overlap grant each other's request, and
//! then each votes for itself. Random timeouts make that rare only while a round trip is much
//! shorter than their range. So the higher id yields: it discards the grants for the requests that
//! it had in flight when it granted the other's. That is as safe as losing those responses.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Remembers when this node granted pre-votes to lower ids.
#[derive(Debug, Default)]
pub(crate) struct TieBreak(Mutex<Option<Grants>>);

#[derive(Debug)]
struct Grants {
    term: u64,
    first_at: Instant,
    last_at: Instant,
}

impl TieBreak {
    /// Records a grant to a lower id. Grants count only for `limit` after the first of their term,
    /// because a candidate that reaches no majority asks forever.
    pub(super) fn record_grant(&self, term: u64, limit: Duration) {
        let now = Instant::now();
        match &mut *self.0.lock() {
            Some(grants) if grants.term == term => {
                grants.last_at = now.min(grants.first_at + limit);
            }
            other => *other = Some(Grants { term, first_at: now, last_at: now }),
        }
    }

    /// Returns whether this node's own pre-vote request for `term` has lost a tie.
    pub(super) fn has_yielded(&self, term: u64, sent_at: Instant) -> bool {
        self.0.lock().as_ref().is_some_and(|it| it.term == term && it.last_at >= sent_at)
    }
}
