//! The two fields of otherwise opaque messages that decide how a task ends: its grace period, and
//! whether the agent or a custom executor supervises it.

use std::time::Duration;

use crate::task::protobuf::{Field, last_field};
use crate::types::raw_message::RawMessage;

/// `TaskInfo.kill_policy.grace_period.nanoseconds`.
const PATH: [u64; 3] = [12, 1, 1];

/// Returns the grace period of a task's kill policy, or `None` if it is unset or the message is
/// malformed.
#[must_use]
pub fn grace_period(info: &RawMessage) -> Option<Duration> {
    let [policy, grace, nanoseconds] = PATH;
    let policy = last_field(info.as_bytes(), policy)?.message()?;
    let grace = last_field(policy, grace)?.message()?;
    let nanoseconds = last_field(grace, nanoseconds)?.number()?;
    // A negative value decodes as a huge `u64`, and means no grace period.
    Some(i64::try_from(nanoseconds).map_or(Duration::ZERO, |_| Duration::from_nanos(nanoseconds)))
}

/// Whether a `mesos.v1.ExecutorInfo` has the type `DEFAULT`.
#[must_use]
pub fn is_default_executor(info: &RawMessage) -> bool {
    const TYPE: u64 = 15;
    const DEFAULT: u64 = 1;
    last_field(info.as_bytes(), TYPE).and_then(Field::number) == Some(DEFAULT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grace(bytes: &[u8]) -> Option<Duration> {
        grace_period(&bytes.to_vec().into())
    }

    #[test]
    fn the_grace_period_is_found_among_other_fields() {
        // name "t", kill_policy { grace_period { nanoseconds: 5000000000 } }, a fixed64.
        let five = [0x08, 0x80, 0xe4, 0x97, 0xd0, 0x12];
        let mut bytes = vec![0x0a, 1, b't', 0x62, 8, 0x0a, 6];
        bytes.extend(five);
        bytes.extend([0x79, 1, 2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(grace(&bytes), Some(Duration::from_secs(5)));
        // The last one counts.
        bytes.extend([0x62, 4, 0x0a, 2, 0x08, 7]);
        assert_eq!(grace(&bytes), Some(Duration::from_nanos(7)));
    }

    #[test]
    fn negative_grace_period_is_zero() {
        let minus_one = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
        let mut bytes = vec![0x62, 13, 0x0a, 11, 0x08];
        bytes.extend(minus_one);
        assert_eq!(grace(&bytes), Some(Duration::ZERO));
    }

    #[test]
    fn malformed_message_has_no_grace_period() {
        for bytes in [
            &b""[..],
            b"wire",
            &[0x62],
            &[0x62, 9, 0x0a],
            &[0x62, 0],
            &[0x60, 1],
            &[0xff; 11],
            &[0x62, 3, 0x0d, 1, 2],
        ] {
            assert_eq!(grace(bytes), None, "{bytes:?}");
        }
    }
}
