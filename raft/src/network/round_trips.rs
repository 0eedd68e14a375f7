//! Measures round-trip times to peers, so that an operator can see a slow or lossy link.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Samples kept per peer: 30 s of heartbeats at the default interval.
const SAMPLES_MAX: usize = 300;
/// The number of newest samples that give the median.
const MEDIAN_SAMPLES: usize = 5;
/// Samples needed for the share of late responses.
const SHARE_SAMPLES_MIN: usize = 50;
/// A response is late if it takes this much longer than the fastest. It is TCP's shortest
/// retransmission timeout.
const LATE_AFTER: Duration = Duration::from_millis(200);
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

    /// Returns the share of the recent calls to `peer` that were answered late.
    pub(crate) fn late_share_of(&self, peer: u64) -> Option<f64> {
        let times: Vec<Duration> = recent(self.0.lock().get(&peer)?).collect();
        let limit = *times.iter().min()? + LATE_AFTER;
        let late = times.iter().filter(|time| **time >= limit).count();
        (times.len() >= SHARE_SAMPLES_MIN).then(|| late as f64 / times.len() as f64)
    }
}

/// Returns the values that still count, newest first.
fn recent(samples: &Samples) -> impl Iterator<Item = Duration> {
    let now = Instant::now();
    samples.iter().rev().take_while(move |(at, _)| now - *at < AGE_MAX).map(|(_, time)| *time)
}

fn median(samples: &Samples) -> Option<Duration> {
    let mut times: Vec<Duration> = recent(samples).take(MEDIAN_SAMPLES).collect();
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

    #[tokio::test(start_paused = true)]
    async fn retransmissions_are_late_and_a_long_link_is_not() {
        for (times, count, expected) in [
            ([1, 1, 1, 201], 60, Some(0.25)),
            ([250, 260, 270, 400], 60, Some(0.0)),
            ([1, 1, 1, 201], 40, None),
        ] {
            let trips = RoundTrips::default();
            for time in times.into_iter().cycle().take(count) {
                let began = Instant::now();
                tokio::time::advance(Duration::from_millis(time)).await;
                trips.record(2, began);
            }
            assert_eq!(trips.late_share_of(2), expected, "{times:?}");
        }
    }
}
