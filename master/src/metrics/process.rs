//! Metrics of this process and its host.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use edge::system;
use procfs::FromRead as _;
use procfs::process::{LimitValue, Limits, Stat, StatM};

use super::inputs::MetricInputs;
use super::{Sample, count, flag, number};

/// The log lines that did not reach standard error. The program's logger counts them here.
pub static DROPPED_LOG_LINES: AtomicU64 = AtomicU64::new(0);

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let uptime = inputs.uptime.as_secs_f64();
    let mut samples = vec![
        Sample::gauge("master_uptime_seconds", "Time since the process started.", uptime)
            .mesos("master/uptime_secs"),
        Sample::gauge("master_elected", "Whether this master leads.", flag(inputs.is_leader))
            .mesos("master/elected"),
        Sample::gauge("master_has_leader", "Whether a leader is known.", flag(inputs.has_leader)),
        Sample::gauge("master_alarms", "Number of stored alarms.", number(inputs.state.alarms)),
        Sample::counter("master_log_lines_dropped_total", "Log lines that were not written.", {
            DROPPED_LOG_LINES.load(Ordering::Relaxed)
        }),
    ];
    samples
        .extend(system::gauges().into_iter().map(|(name, value)| Sample::only_mesos(name, value)));
    samples.extend(process_samples());
    samples
}

/// Returns the standard Prometheus `process_*` metrics.
fn process_samples() -> Vec<Sample> {
    let mut samples = Vec::new();
    // Not `status`, which `procfs` cannot parse if the process name is not UTF-8.
    if let Ok(memory) = StatM::from_file("/proc/self/statm") {
        let help = "Resident memory.";
        let bytes = count(memory.resident.saturating_mul(procfs::page_size()));
        samples.push(Sample::gauge("process_resident_memory_bytes", help, bytes));
    }
    if let Ok(stat) = Stat::from_file("/proc/self/stat") {
        let help = "CPU time of this process.";
        let seconds = count(stat.utime + stat.stime) / count(procfs::ticks_per_second());
        samples.push(Sample::fractional_counter("process_cpu_seconds_total", help, seconds));
    }
    // Since Linux 6.2, the directory's size is the number of open files. Before that it is 0.
    let open = fs::metadata("/proc/self/fd").map_or(0, |folder| folder.len());
    if open > 0 {
        samples.push(Sample::gauge("process_open_fds", "Open files.", count(open)));
    }
    if let Ok(limits) = Limits::from_file("/proc/self/limits")
        && let LimitValue::Value(limit) = limits.max_open_files.soft_limit
    {
        samples.push(Sample::gauge("process_max_fds", "Limit on open files.", count(limit)));
    }
    samples
}

#[cfg(test)]
mod tests {
    use super::super::prometheus;
    use super::*;

    #[test]
    fn exports_process_metrics() {
        let text = prometheus(&process_samples());
        assert!(text.contains("# TYPE process_cpu_seconds_total counter"), "{text}");
        assert!(text.contains("process_resident_memory_bytes "), "{text}");
        assert!(text.contains("process_max_fds "), "{text}");
    }
}
