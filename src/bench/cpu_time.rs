//! Reads the CPU time of local processes from `/proc`.

use std::time::Duration;

use procfs::process::Process;

/// Returns a process's user and system time, or `None` if it has exited.
pub(super) fn of_process(pid: u32) -> Option<Duration> {
    let stat = Process::new(pid.try_into().ok()?).ok()?.stat().ok()?;
    Some(Duration::from_millis((stat.utime + stat.stime) * 1000 / procfs::ticks_per_second()))
}

/// Returns the total CPU time of several processes, or `None` if one has exited.
pub(super) fn total(pids: &[u32]) -> Option<Duration> {
    pids.iter().map(|pid| of_process(*pid)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_time_grows_and_missing_process_has_none() {
        let pid = std::process::id();
        let before = total(&[pid]).unwrap();
        let mut sum = 0_u64;
        while total(&[pid]).unwrap() == before {
            sum = std::hint::black_box(sum + 1);
        }
        assert_eq!(total(&[pid, u32::MAX]), None);
    }
}
