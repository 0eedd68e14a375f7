//! Reads the CPU time of local processes from `/proc`.

use std::fs;
use std::time::Duration;

/// The unit of CPU times in `/proc` (Linux's `USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// Returns a process's user and system time, or `None` if it has exited.
pub(super) fn spent(pid: u32) -> Option<Duration> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The parenthesized name may contain anything, so count fields from the last `)`.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u32 = fields.next()?.parse().ok()?;
    let kernel: u32 = fields.next()?.parse().ok()?;
    Some(TICK * (user + kernel))
}

/// Returns the total CPU time of several processes, or `None` if one has exited.
pub(super) fn spent_by(pids: &[u32]) -> Option<Duration> {
    pids.iter().map(|pid| spent(*pid)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_time_grows_and_missing_process_has_none() {
        let own = std::process::id();
        let before = spent_by(&[own]).unwrap();
        let mut sum = 0_u64;
        while spent_by(&[own]).unwrap() == before {
            sum = std::hint::black_box(sum + 1);
        }
        assert_eq!(spent_by(&[own, u32::MAX]), None);
    }
}
