//! Measurements of the log's writes.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const SAMPLES_MAX: usize = 512;
/// Older samples count in no quantile. A quiet cluster would otherwise keep them for days.
const AGE_MAX: Duration = Duration::from_secs(120);
/// A quantile is a time that at least this many writes have taken.
const SAMPLES_MIN: usize = 3;

/// Durations of the recent group commits.
#[derive(Debug, Default)]
pub(crate) struct CommitTimes {
    /// The end and the duration of each, oldest first.
    pub(crate) recent: VecDeque<(Instant, Duration)>,
    pub(crate) first: Option<Duration>,
    /// Number of commits since the log was opened.
    pub(crate) count: u64,
    /// Number of times that the writer has taken changes from its queue.
    pub(crate) steps: u64,
}

impl CommitTimes {
    pub(super) fn record(&mut self, time: Duration) {
        self.count += 1;
        self.first.get_or_insert(time);
        if self.recent.len() == SAMPLES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((Instant::now(), time));
    }

    pub(crate) fn quantile(&self, percent: usize) -> Option<Duration> {
        let now = Instant::now();
        let fresh = self.recent.iter().filter(|(at, _)| now - *at < AGE_MAX);
        let mut times: Vec<Duration> = fresh.map(|(_, time)| *time).collect();
        times.sort_unstable();
        let highest = times.len().checked_sub(SAMPLES_MIN)?;
        Some(times[highest.min((times.len() - 1) * percent / 100)])
    }
}

/// The votes that this process has stored.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Votes {
    /// The terms that it has entered since it last saw a leader commit an entry of its own term.
    pub(crate) terms_without_commit: u32,
    pub(crate) is_saving: bool,
    pub(crate) saved_at: Option<Instant>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_quantile_needs_enough_recent_samples() {
        let (ms, mut times) = (Duration::from_millis, CommitTimes::default());
        let found = [88, 88, 1, 1, 88].map(|time| {
            times.record(ms(time));
            times.quantile(99)
        });
        assert_eq!(found, [None, None, Some(ms(1)), Some(ms(1)), Some(ms(88))]);
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(times.quantile(99), None);
    }
}
