//! When a failed instance of a service starts again, and how long its start may take. The leader
//! applies these rules to the next task, and an agent without a leader to a restart in place.

use std::time::Duration;

/// An instance without a check is ready once it has run for this long. The state machine uses this
/// value, so a change needs a feature level.
pub const UNCHECKED_READY_AFTER: Duration = Duration::from_secs(1);
/// A healthy run of this length ends a series of failures.
pub const STABLE_AFTER: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const GROWN_GRACE_MIN: Duration = Duration::from_secs(1);
const GROWN_GRACE_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Returns whether the failures before this run no longer count. A run that its health check has
/// ended may have lasted only because of the grace period.
#[must_use]
pub fn was_stable(ran_for: Duration, was_unhealthy: bool) -> bool {
    ran_for >= STABLE_AFTER && !was_unhealthy
}

/// Returns the delay after this many consecutive failures. The first has none.
#[must_use]
pub fn backoff(failures: u32) -> Duration {
    failures.checked_sub(2).map_or(Duration::ZERO, |it| doubled(BACKOFF_MIN, it).min(BACKOFF_MAX))
}

/// Doubles the grace period of a health check for each start that it has cut short, so that a long
/// crash recovery finishes in the end.
#[must_use]
pub fn grown_grace(grace: Duration, slow_starts: u32) -> Duration {
    if slow_starts == 0 || grace >= GROWN_GRACE_MAX {
        return grace;
    }
    doubled(grace.max(GROWN_GRACE_MIN / 2), slow_starts).min(GROWN_GRACE_MAX)
}

const fn doubled(duration: Duration, times: u32) -> Duration {
    duration.saturating_mul(2_u32.saturating_pow(times))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_starts_at_zero_and_doubles_up_to_a_minute() {
        let delays = [0, 1, 2, 3, 4, 9, 10, u32::MAX].map(|it| backoff(it).as_millis());
        assert_eq!(delays, [0, 0, 250, 500, 1_000, 32_000, 60_000, 60_000]);
    }

    /// The leader grows the file's value at once, and a supervisor its plan's in single steps.
    #[test]
    fn grace_grows_alike_at_once_and_in_steps() {
        let cases = [(0, 0, 0), (0, 1, 1), (0, 3, 4), (60, 2, 240), (0, 99, 2_592_000)];
        for (grace, slow_starts, expected) in cases {
            let [grace, expected] = [grace, expected].map(Duration::from_secs);
            assert_eq!(grown_grace(grace, slow_starts), expected);
            assert_eq!((0..slow_starts).fold(grace, |it, _| grown_grace(it, 1)), expected);
        }
    }
}
