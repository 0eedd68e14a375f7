//! Measures the gaps between a leader's messages, and derives how long a silence must last before
//! it suggests a failure. Stalls of the network, of the leader and of this node all show as gaps.
//!
//! The election timeout grows by four times the larger of two delays: a round trip plus the 99th
//! percentile of this node's fsync time, and the worst recent lateness of a heartbeat. For example,
//! a round trip of 5 ms and fsyncs of 15 ms raise it from 300 to 380 ms.

use std::time::Duration;

use tokio::time::Instant;

/// A long gap is remembered for one to two of these periods.
const PERIOD: Duration = Duration::from_secs(120);
/// Safety factor on each measured delay.
const MARGIN: u32 = 4;
/// The time in which the connections of a returning node recover or are replaced by the keepalive.
const REJOIN_TIME: Duration = Duration::from_millis(1_500);

/// The longest recent gap between two messages of one leader.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Gaps {
    period_start: Option<Instant>,
    rejoined_at: Option<Instant>,
    current: Duration,
    previous: Duration,
}

impl Gaps {
    /// Ignores the gaps that begin soon after `now`. When a partition heals, each connection
    /// resumes at its own next TCP retransmission, which says nothing about later delays.
    pub(super) const fn rejoin(&mut self, now: Instant) {
        self.rejoined_at = Some(now);
    }

    pub(super) fn record(&mut self, gap: Duration, now: Instant) {
        if self.rejoined_at.is_some_and(|at| now < at + REJOIN_TIME + gap) {
            return;
        }
        if self.period_start.is_none_or(|start| now >= start + PERIOD) {
            self.period_start = Some(now);
            self.previous = std::mem::take(&mut self.current);
        }
        self.current = self.current.max(gap);
    }

    /// Returns the time to add to the shortest election timeout. `latency` is the sum of a round
    /// trip and an fsync.
    pub(super) fn allowance(&self, heartbeat: Duration, latency: Duration) -> Duration {
        // The leader's timer alone can delay a heartbeat by up to a quarter of the interval.
        let lateness = self.current.max(self.previous).saturating_sub(heartbeat * 5 / 4);
        lateness.max(latency) * MARGIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_while_rejoining_add_no_allowance() {
        let (ms, start, mut gaps) = (Duration::from_millis, Instant::now(), Gaps::default());
        gaps.rejoin(start);
        for (at, gap, expected) in [(800, 800, 0), (1_900, 700, 0), (2_075, 175, 200)] {
            gaps.record(ms(gap), start + ms(at));
            assert_eq!(gaps.allowance(ms(100), ms(0)), ms(expected), "at {at} ms");
        }
    }

    #[test]
    fn allowance_follows_the_longest_recent_delay() {
        let (ms, start, mut gaps) = (Duration::from_millis, Instant::now(), Gaps::default());
        // The time in seconds, then the gap, the latency and the allowance in milliseconds.
        let steps = [
            (0, 120, 0, 0),
            (1, 100, 30, 120),
            (2, 175, 1, 200),
            (121, 100, 1, 200),
            (242, 100, 1, 4),
        ];
        for (at, gap, latency, expected) in steps {
            gaps.record(ms(gap), start + Duration::from_secs(at));
            assert_eq!(gaps.allowance(ms(100), ms(latency)), ms(expected), "at {at} s");
        }
    }
}
