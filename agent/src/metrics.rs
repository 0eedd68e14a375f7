//! Defines all agent metrics with their Mesos and Prometheus names, and renders both formats.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use edge::prometheus::{Sample, render};
use serde_json::{Map, Value};

use resources::set::Resources;
use resources::task::TaskState;

use crate::core::tasks::Phase;
use crate::driver::{Counters, View};
use crate::exec::isolation::runtime::BUNDLES;
use crate::exec::isolation::usage::Usage as ContainerUsage;
use crate::exec::system::process::usage;
use crate::startup::progress::Progress;
use crate::storage::usage::VolumeUsage;

/// Resources whose totals are metrics.
const TOTALS: [&str; 4] = ["cpus", "gpus", "mem", "disk"];

/// The log lines that did not reach standard error. The program's logger counts them here.
pub static DROPPED_LOG_LINES: AtomicU64 = AtomicU64::new(0);

/// Collects the current values. `view` is `None` until recovery has finished.
fn samples(uptime: Duration, progress: &Progress, view: Option<&View>) -> Vec<Sample> {
    let is_registered = view.is_some_and(|view| view.is_registered);
    let unavailable = view.map_or(0, |view| view.unavailable.len());
    let mut samples = vec![
        Sample::gauge(
            "agent_uptime_seconds",
            "Time since the process started.",
            uptime.as_secs_f64(),
        )
        .mesos("slave/uptime_secs"),
        Sample::gauge(
            "agent_registered",
            "Whether the agent is registered with the leader.",
            flag(is_registered),
        )
        .mesos("slave/registered"),
        Sample::gauge("agent_recovering", "Whether recovery is in progress.", flag(view.is_none())),
        Sample::gauge(
            "agent_recovery_steps",
            "Recovery steps known so far.",
            number(progress.known()),
        ),
        Sample::gauge("agent_recovery_steps_done", "Recovery steps completed.", {
            // The last step is executor recovery, which is done once there is a view.
            number(if view.is_some() { progress.known() } else { progress.done() })
        }),
        Sample::gauge("agent_volumes_unavailable", "Volumes whose directory cannot be used.", {
            number(unavailable as u64)
        })
        .mesos("slave/recovery_errors"),
        Sample::counter("agent_log_lines_dropped_total", "Log lines that were not written.", {
            DROPPED_LOG_LINES.load(Ordering::Relaxed)
        }),
    ];
    samples.extend(usage(std::process::id()).into_iter().flat_map(|(_, process_usage)| {
        let help = "Processor time of this process, without its executors.";
        let seconds = (process_usage.user + process_usage.system).as_secs_f64();
        let seconds = Sample::fractional_counter("process_cpu_seconds_total", help, seconds);
        let help = "Resident memory of this process, without its executors.";
        let memory = Sample::gauge(
            "process_resident_memory_bytes",
            help,
            number(process_usage.resident_bytes),
        );
        [seconds, memory]
    }));
    if let Some(view) = view {
        samples.extend(totals(&view.total, &view.used()));
        samples.extend(orders(view));
        samples.extend(tasks(view));
        samples.extend(volumes(view));
    }
    samples
}

fn totals(total: &Resources, used: &Resources) -> impl Iterator<Item = Sample> {
    let help = "Resources of the agent; mem and disk in megabytes.";
    TOTALS.into_iter().flat_map(move |name| {
        let [amount, in_use, ratio] = utilization(name, total, used);
        [
            Sample::gauge("agent_resources_capacity", help, amount)
                .label("resource", name)
                .mesos(format!("slave/{name}_total")),
            Sample::gauge("agent_resources_used", "Resources used by tasks.", in_use)
                .label("resource", name)
                .mesos(format!("slave/{name}_used")),
            Sample::gauge("agent_resources_used_ratio", "Used share of the total.", ratio)
                .label("resource", name)
                .mesos(format!("slave/{name}_percent")),
        ]
    })
}

/// Returns the total, the used amount and their ratio.
fn utilization(name: &str, total: &Resources, used: &Resources) -> [f64; 3] {
    let [amount, in_use] = [total, used].map(|set| set.scalar(name).unwrap_or_default().to_f64());
    [amount, in_use, if amount > 0.0 { in_use / amount } else { 0.0 }]
}

fn orders(view: &View) -> Vec<Sample> {
    let Counters { orders_finished, orders_failed, checkpoints, .. } = view.counters;
    let ended = "Completed orders by outcome.";
    vec![
        Sample::counter("agent_orders_total", ended, orders_finished).label("outcome", "finished"),
        Sample::counter("agent_orders_total", ended, orders_failed).label("outcome", "failed"),
        Sample::gauge("agent_orders_pending", "Orders not executed yet.", {
            number(view.pending.len() as u64)
        }),
        Sample::gauge(
            "agent_orders_unacknowledged",
            "Orders whose outcome is not acknowledged.",
            number(view.completed.len() as u64),
        ),
        Sample::gauge(
            "agent_applied_seq",
            "Sequence number of the last executed order.",
            number(view.applied_seq.0),
        ),
        Sample::counter("agent_checkpoints_total", "Checkpoint transactions.", checkpoints),
        Sample::fractional_counter(
            "agent_checkpoint_seconds_total",
            "Time spent in checkpoint transactions.",
            view.counters.checkpoint_time.as_secs_f64(),
        ),
        Sample::counter("agent_registrations_total", "Registrations that a master answered.", {
            view.counters.registrations
        }),
        Sample::gauge("agent_volumes", "Persistent volumes.", {
            number(view.total.volumes().count() as u64)
        }),
    ]
}

/// Returns the task and executor metrics: live ones by state, ended ones by terminal state.
fn tasks(view: &View) -> Vec<Sample> {
    let mut samples = vec![
        Sample::counter("agent_tasks_launched_total", "Tasks that were launched.", {
            view.counters.tasks_launched
        }),
        Sample::gauge("agent_executors", "Executors that run, or are about to.", {
            number(view.executors.len() as u64)
        }),
        Sample::gauge("agent_frameworks", "Frameworks with a task or an executor here.", {
            number(view.frameworks.len() as u64)
        })
        .mesos("slave/frameworks_active"),
        Sample::gauge(
            "agent_statuses_unacknowledged",
            "Status updates awaiting acknowledgement.",
            number(view.tasks.iter().map(|task| task.status.queue.len() as u64).sum()),
        ),
    ];
    for (state, ended) in TaskState::ALL.iter().zip(view.counters.tasks_ended) {
        let name = state.as_str();
        let short = name.trim_start_matches("TASK_").to_lowercase();
        if state.is_terminal() {
            let help = "Tasks that ended, by their last state.";
            let sample = Sample::counter("agent_tasks_ended_total", help, ended);
            samples.push(sample.label("state", name).mesos(format!("slave/tasks_{short}")));
        } else if !matches!(state, TaskState::Unreachable | TaskState::Unknown) {
            let count = view.tasks.iter().filter(|task| task.status.state == *state).count();
            let sample = Sample::gauge("agent_tasks", "Tasks by state.", number(count as u64));
            samples.push(sample.label("state", name).mesos(format!("slave/tasks_{short}")));
        }
    }
    samples
}

/// Returns the volume usage metrics from the latest measurement.
fn volumes(view: &View) -> Vec<Sample> {
    let sum = |field: fn(&VolumeUsage) -> u64| number(view.disk_usage.values().map(field).sum());
    vec![
        Sample::gauge(
            "agent_volumes_used_bytes",
            "Disk space used by all measured volumes.",
            sum(|used| used.bytes),
        ),
        Sample::gauge("agent_volumes_size_bytes", "The sizes of all measured volumes.", {
            sum(|used| used.limit_bytes)
        }),
        Sample::gauge("agent_volumes_over_size", "Volumes that hold more than their size.", {
            number(view.disk_usage.values().filter(|used| used.is_over_limit()).count() as u64)
        }),
        Sample::gauge(
            "agent_volume_leftovers",
            "Directories of earlier volumes that were moved aside.",
            number(view.leftovers as u64),
        ),
        Sample::gauge("agent_disk_full", "Whether the work directory's disk is full.", {
            flag(view.is_disk_full)
        }),
    ]
}

/// Returns the usage of each isolated executor, in order of the metric names. Reads files.
fn containers(view: &View) -> Vec<Sample> {
    let mut samples = Vec::new();
    for executor in &view.executors {
        let ContainerUsage { cpu, memory, sandbox_bytes, .. } =
            ContainerUsage::of(&executor.run_dir);
        let seconds = |family, help, time: Option<Duration>| {
            Some(Sample::fractional_counter(family, help, time?.as_secs_f64()))
        };
        let bytes =
            |family, help, bytes: Option<u64>| Some(Sample::gauge(family, help, number(bytes?)));
        let found = [
            seconds("agent_container_cpu_seconds_total", "Processor time of an executor.", {
                cpu.map(|cpu| cpu.user + cpu.system)
            }),
            seconds("agent_container_cpu_throttled_seconds_total", "Time spent at the CPU cap.", {
                cpu.map(|cpu| cpu.throttled)
            }),
            bytes("agent_container_memory_bytes", "Memory of an executor, with its page cache.", {
                memory.map(|memory| memory.total)
            }),
            bytes("agent_container_memory_limit_bytes", "The memory limit of an executor.", {
                memory.and_then(|memory| memory.limit)
            }),
            bytes("agent_container_disk_bytes", "Disk space used by a sandbox.", sandbox_bytes),
        ];
        for sample in found.into_iter().flatten() {
            let sample = sample.label("framework_id", executor.name.framework_id.to_string());
            samples.push(sample.label("executor_id", executor.name.executor_id.to_string()));
        }
    }
    samples
}

/// Returns the metrics that have only a Mesos name. Reads directories.
fn only_mesos(view: &View) -> Vec<(String, f64)> {
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let cached = entries(&view.fetcher.cache_dir).filter_map(|it| Some(it.metadata().ok()?.len()));
    let bundles = view.executors.iter().flat_map(|it| entries(&it.run_dir.join(BUNDLES)));
    let in_phase =
        |phase| view.executors.iter().filter(|it| it.phase == Some(phase)).count() as u64;
    let registering = [Phase::Starting, Phase::Recovering, Phase::Reregistering].map(in_phase);
    let counters = &view.counters;
    let counts = [
        ("slave/executors_registering", registering.iter().sum::<u64>()),
        ("slave/executors_running", in_phase(Phase::Running)),
        ("slave/executors_terminating", in_phase(Phase::Terminating)),
        ("slave/executors_terminated", counters.executors_ended),
        ("slave/container_launch_errors", counters.launch_errors),
        ("slave/valid_status_updates", counters.statuses.succeeded),
        ("slave/invalid_status_updates", counters.statuses.failed),
        ("slave/valid_framework_messages", counters.messages.succeeded),
        ("slave/invalid_framework_messages", counters.messages.failed),
        ("slave/executor_directory_max_allowed_age_secs", view.gc_delay.as_secs()),
        ("gc/path_removals_succeeded", view.gc.removed),
        ("gc/path_removals_failed", view.gc.failed),
        ("gc/path_removals_pending", view.gc.pending),
        ("containerizer/fetcher/task_fetches_succeeded", counters.fetches.succeeded),
        ("containerizer/fetcher/task_fetches_failed", counters.fetches.failed),
        ("containerizer/fetcher/cache_size_total_bytes", view.fetcher.cache_size),
        ("containerizer/fetcher/cache_size_used_bytes", cached.sum()),
        ("containerizer/mesos/filesystem/containers_new_rootfs", bundles.count() as u64),
    ];
    let mut values = Vec::from(counts.map(|(name, count)| (name.to_owned(), number(count))));
    values.push(("slave/recovery_time_secs".to_owned(), counters.recovery_time.as_secs_f64()));
    let [total, used] = [&view.total, &view.used()].map(|set| set.filter(|it| it.revocable));
    for name in TOTALS {
        let keys = ["total", "used", "percent"].map(|it| format!("slave/{name}_revocable_{it}"));
        values.extend(keys.into_iter().zip(utilization(name, &total, &used)));
    }
    values
}

/// Renders the Mesos format: one JSON object of names and numbers.
pub(crate) fn snapshot(
    uptime: Duration,
    progress: &Progress,
    view: Option<&View>,
) -> Map<String, Value> {
    let named = |sample: Sample| Some((sample.mesos?.into_owned(), sample.value.into()));
    let system =
        edge::system::gauges().into_iter().map(|(name, value)| (name.into(), value.into()));
    let others = view.into_iter().flat_map(only_mesos).map(|(name, value)| (name, value.into()));
    samples(uptime, progress, view)
        .into_iter()
        .filter_map(named)
        .chain(system)
        .chain(others)
        .collect()
}

/// Renders the Prometheus text exposition format 0.0.4.
pub(crate) fn prometheus(uptime: Duration, progress: &Progress, view: Option<&View>) -> String {
    let mut samples = samples(uptime, progress, view);
    samples.extend(view.into_iter().flat_map(containers));
    samples.extend(edge::capacity::samples());
    render(&samples)
}

/// Converts a count to the `f64` that both formats use.
#[expect(clippy::cast_precision_loss, reason = "no count comes near 2^53")]
const fn number(count: u64) -> f64 {
    count as f64
}

fn flag(on: bool) -> f64 {
    if on { 1.0 } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn before_recovery() {
        let progress = Progress::default();
        let text = prometheus(Duration::from_millis(1500), &progress, None);
        assert!(text.contains("# TYPE agent_uptime_seconds gauge\nagent_uptime_seconds 1.5\n"));
        assert!(text.contains("agent_recovering 1\n"), "{text}");
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"), "{text}");
        let snapshot = snapshot(Duration::from_millis(1500), &progress, None);
        assert_eq!(snapshot["slave/registered"], 0.0);
        assert_eq!(snapshot["slave/uptime_secs"], 1.5);
        assert!(snapshot["system/cpus_total"].as_f64() >= Some(1.0));
    }
}
