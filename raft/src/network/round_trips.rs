//! Measures round-trip times to peers, so that an operator can see a slow link.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Samples kept per peer.
const SAMPLES_MAX: usize = 5;
/// Samples needed for a result, since the first call includes the time to connect.
const SAMPLES_MIN: usize = 3;
/// Older samples do not count.
const AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct RoundTrips(Mutex<BTreeMap<u64, Samples>>);

/// Time and value of each sample, newest last.
type Samples = VecDeque<(Instant, Duration)>;

impl RoundTrips {
    /// Records a call to `peer` that started at `began` and was just answered without disk I/O.
    pub(super) fn record(&self, peer: u64, began: Instant) {
        let mut by_peer = self.0.lock();
        let samples = by_peer.entry(peer).or_default();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), began.elapsed()));
    }

    /// Returns the median round-trip time of the recent calls to `peer`.
    pub(crate) fn median_of(&self, peer: u64) -> Option<Duration> {
        self.0.lock().get(&peer).and_then(median)
    }
}

fn median(samples: &Samples) -> Option<Duration> {
    let recent = samples.iter().filter(|(at, _)| at.elapsed() < AGE_MAX);
    let mut times: Vec<Duration> = recent.map(|(_, time)| *time).collect();
    times.sort_unstable();
    (times.len() >= SAMPLES_MIN).then(|| times[times.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn median_of_enough_recent_samples() {
        let trips = RoundTrips::default();
        let mut found = Vec::new();
        for time in [750, 250, 240, 260, 10, 10, 10] {
            let began = Instant::now();
            tokio::time::advance(Duration::from_millis(time)).await;
            trips.record(2, began);
            found.push(trips.median_of(2).map_or(0, |trip| trip.as_millis()));
        }
        assert_eq!(found, [0, 0, 250, 260, 250, 240, 10]);
        assert_eq!(trips.median_of(3), None);
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(trips.median_of(2), None);
    }
}
