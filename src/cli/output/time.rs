//! Formats the masters' timestamps and durations. Dates are in UTC and contain no spaces, so that
//! columns can be counted.

use jiff::{SignedDuration, Timestamp};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Formats Unix seconds as `2026-11-30T18:29:19Z`. Returns an empty string for a missing value.
pub(crate) fn date(seconds: impl Into<Option<f64>>) -> String {
    seconds.into().and_then(timestamp).map(|time| time.to_string()).unwrap_or_default()
}

/// Formats Unix nanoseconds like [`date`].
pub(crate) fn date_of_nanos(nanos: i64) -> String {
    date(nanos.div_euclid(NANOS_PER_SECOND) as f64)
}

/// Formats Unix seconds as a time of day, `18:29:19`.
pub(crate) fn clock(seconds: u64) -> String {
    timestamp(seconds as f64).unwrap_or(Timestamp::UNIX_EPOCH).strftime("%H:%M:%S").to_string()
}

/// Formats nanoseconds as `1h 30m`.
pub(crate) fn duration(nanos: i64) -> String {
    format!("{:#}", SignedDuration::from_nanos(nanos))
}

/// Formats seconds as `444ms`.
pub(crate) fn millis(seconds: f64) -> String {
    format!("{:.0}ms", seconds * 1000.0)
}

/// Returns this machine's clock, in Unix time.
pub(crate) fn now() -> f64 {
    Timestamp::now().as_duration().as_secs_f64()
}

/// Formats the time since a Unix time as `1h 30m 5s`.
pub(crate) fn age(seconds: f64) -> String {
    let then = timestamp(seconds).unwrap_or_default().as_second();
    format!("{:#}", SignedDuration::from_secs((Timestamp::now().as_second() - then).max(0)))
}

/// Converts Unix seconds, dropping the fraction.
fn timestamp(seconds: f64) -> Option<Timestamp> {
    let since_epoch = SignedDuration::try_from_secs_f64(seconds).ok()?;
    Timestamp::from_second(since_epoch.as_secs()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_utc_to_the_second() {
        assert_eq!(date(1_700_000_000.75), "2023-11-14T22:13:20Z");
        assert_eq!(date_of_nanos(5_900_000_000), "1970-01-01T00:00:05Z");
        assert_eq!(date_of_nanos(-1), "1969-12-31T23:59:59Z");
        assert_eq!(clock(1_700_000_000), "22:13:20");
        assert_eq!(duration(5400 * NANOS_PER_SECOND), "1h 30m");
        for invalid in [None, Some(f64::NAN), Some(1e300)] {
            assert_eq!(date(invalid), "");
        }
    }
}
