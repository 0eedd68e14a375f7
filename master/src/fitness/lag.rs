//! Decides when a follower is too far behind to be a spare. Pure.
//!
//! The leader measures this, because a follower that has just started does not know what it lacks.
//! A number of entries is not enough: on a quiet cluster, a follower can be stuck behind a few.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of entries, and their age, that a follower may lack. Both allow for a busy log.
const ENTRIES_MAX: u64 = 1_000;
const AGE_MAX: Duration = Duration::from_secs(5);

/// The index that this master had applied at the end of its recent rounds.
#[derive(Debug, Default)]
pub(super) struct LogHistory {
    /// The rounds of the last `AGE_MAX` with their ages, oldest first.
    recent: VecDeque<(Duration, u64)>,
    /// The index that every follower should have by now.
    due: u64,
}

impl LogHistory {
    /// Takes a round that ended `gap` after the previous one.
    pub(super) fn record(&mut self, applied: u64, gap: Duration) {
        self.recent.iter_mut().for_each(|(age, _)| *age += gap);
        while let Some((_, index)) = self.recent.pop_front_if(|(age, _)| *age >= AGE_MAX) {
            self.due = index;
        }
        self.recent.push_back((Duration::ZERO, applied));
    }

    /// Judges a follower that has the entries up to `matched`, and lacks `lag` more.
    pub(super) fn is_behind(&self, matched: u64, lag: u64) -> bool {
        lag > ENTRIES_MAX || matched < self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_may_lack_only_a_limited_number_of_recent_entries() {
        let mut history = LogHistory::default();
        let found = [10, 20, 30, 40, 50].map(|applied| {
            history.record(applied, Duration::from_secs(2));
            [9, 10].map(|matched| history.is_behind(matched, applied - matched))
        });
        assert_eq!(found, [[false; 2], [false; 2], [false; 2], [true, false], [true; 2]]);
        assert_eq!([1_000, 1_001].map(|lag| history.is_behind(50, lag)), [false, true]);
    }
}
