//! Metrics of this process and its host.

use std::fs;

use edge::system::{self, kibibytes};

use super::inputs::MetricInputs;
use super::{Sample, count, flag, number};

/// Clock ticks per second in `/proc/PID/stat`, the same on all supported Linux platforms.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn samples(facts: &MetricInputs) -> Vec<Sample> {
    let uptime = facts.uptime.as_secs_f64();
    let mut samples = vec![
        Sample::gauge("master_uptime_seconds", "Time since the process started.", uptime)
            .mesos("master/uptime_secs"),
        Sample::gauge("master_elected", "Whether this master leads.", flag(facts.is_leader))
            .mesos("master/elected"),
        Sample::gauge("master_alarms", "Number of stored alarms.", number(facts.state.alarms)),
    ];
    samples
        .extend(system::gauges().into_iter().map(|(name, value)| Sample::only_mesos(name, value)));
    samples.extend(process_samples());
    samples
}

/// Returns the standard Prometheus `process_*` metrics.
fn process_samples() -> Vec<Sample> {
    let mut samples = Vec::new();
    let status = read("status");
    if let Some(kibibytes) = kibibytes(&status, "VmRSS:") {
        let help = "Resident memory.";
        let bytes = count(kibibytes.saturating_mul(1024));
        samples.push(Sample::gauge("process_resident_memory_bytes", help, bytes));
    }
    if let Some(ticks) = ticks(&read("stat")) {
        let help = "CPU time of this process.";
        let seconds = count(ticks) / TICKS_PER_SECOND;
        samples.push(Sample::fractional_counter("process_cpu_seconds_total", help, seconds));
    }
    // Since Linux 6.2, the directory's size is the number of open files. Before that it is 0.
    let open = fs::metadata("/proc/self/fd").map_or(0, |folder| folder.len());
    if open > 0 {
        samples.push(Sample::gauge("process_open_fds", "Open files.", count(open)));
    }
    let limits = read("limits");
    if let Some(limit) = open_files_max(&limits) {
        samples.push(Sample::gauge("process_max_fds", "Limit on open files.", count(limit)));
    }
    samples
}

/// Reads a file in `/proc/self`. The process name in it need not be UTF-8.
fn read(file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/self/{file}")).unwrap_or_default()).into()
}

/// Parses user plus system time from `/proc/PID/stat`. The preceding process name may contain any
/// character.
fn ticks(text: &str) -> Option<u64> {
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11).map(str::parse::<u64>);
    Some(fields.next()?.ok()? + fields.next()?.ok()?)
}

/// Parses the soft limit on open files from `/proc/PID/limits`.
fn open_files_max(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::prometheus;
    use super::*;

    #[test]
    fn parses_and_exports_process_metrics() {
        let text = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 25 17 0 0 20 0 1 0 5 9 9";
        assert_eq!(ticks(text), Some(42));
        let text = "Limit  Soft Limit  Hard Limit  Units\nMax open files  1024  4096  files\n";
        assert_eq!(open_files_max(text), Some(1024));
        let text = prometheus(&process_samples());
        assert!(text.contains("# TYPE process_cpu_seconds_total counter"), "{text}");
        assert!(text.contains("process_resident_memory_bytes "), "{text}");
    }
}
