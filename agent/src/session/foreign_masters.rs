//! Tracks which masters lead to another cluster. One such master is no reason to exit: it may
//! have lost its disk while the others still serve this agent's cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Address;

/// How long every master must keep leading to another cluster. A follower of the right cluster
/// may briefly redirect to its former leader after that one was wiped.
pub(super) const CONFIRMATION_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct ForeignMasters {
    /// The first and the latest time at which each one led to another cluster, without a break.
    seen: BTreeMap<Address, (Instant, Instant)>,
    /// The masters whose redirects led to the current attempt.
    referrers: Vec<Address>,
}

impl ForeignMasters {
    /// Records that the next attempt follows a redirect from `master`.
    pub(super) fn redirected_by(&mut self, master: &Address) {
        self.referrers.push(master.clone());
    }

    /// Records the result of an attempt, also for the masters that redirected to `target`.
    pub(super) fn record(&mut self, target: &Address, is_foreign: bool, now: Instant) {
        for master in self.referrers.drain(..).chain([target.clone()]) {
            if is_foreign {
                self.seen.entry(master).or_insert((now, now)).1 = now;
            } else {
                self.seen.remove(&master);
            }
        }
    }

    /// Returns whether all of `masters` are confirmed to belong to another cluster.
    pub(super) fn are_all_foreign(&self, masters: &[Address]) -> bool {
        masters.iter().all(|master| {
            self.seen.get(master).is_some_and(|(first, last)| *last - *first >= CONFIRMATION_TIME)
        })
    }
}
