//! Processor time of processes on this machine, as the kernel counts it. Must not know whose they
//! are. Next: `figures.rs`.

use std::fs;
use std::time::Duration;

/// What the kernel counts in, whatever its own clock does (`USER_HZ` of Linux).
const TICK: Duration = Duration::from_millis(10);

/// Time that a process has spent so far, in user mode and in the kernel; none of one that is gone.
pub(super) fn spent(pid: u32) -> Option<Duration> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name stands in parentheses and may hold anything, so fields count from the last one.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u32 = fields.next()?.parse().ok()?;
    let kernel: u32 = fields.next()?.parse().ok()?;
    Some(TICK * (user + kernel))
}

/// What several processes have spent together; none when one of them is gone.
pub(super) fn spent_by(pids: &[u32]) -> Option<Duration> {
    pids.iter().map(|pid| spent(*pid)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_time_grows_and_nobody_has_none() {
        let own = std::process::id();
        let before = spent_by(&[own]).unwrap();
        let mut sum = 0_u64;
        while spent_by(&[own]).unwrap() == before {
            sum = std::hint::black_box(sum + 1);
        }
        assert_eq!(spent_by(&[own, u32::MAX]), None);
    }
}
