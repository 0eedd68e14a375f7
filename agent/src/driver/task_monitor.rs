//! Periodically measures the CPU and memory use of the instances of services, for the leader.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self as thread_channel, RecvTimeoutError};
use std::time::{Duration, Instant};

use agent_protocol::usage::TaskUsage;
use procfs::FromRead as _;
use procfs::process::Status;
use resources::task::ExecutorName;
use tokio::sync::{mpsc, watch};

use super::event_loop::EventLoop;
use super::handle::Input;
use crate::exec::isolation::usage::Usage;
use crate::exec::run_dir::Claim;
use crate::exec::runner::volume_plan::is_of_service;
use crate::exec::system::process::{self, Entry};

/// Time between measurements.
const INTERVAL: Duration = Duration::from_secs(5);
/// The same after a start, since a rate needs two measurements.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);

/// The run directories of the executors to measure.
type Runs = BTreeMap<ExecutorName, PathBuf>;

/// A handle to the thread, which exits when the handle is dropped.
pub(super) struct TaskMonitor {
    runs: thread_channel::Sender<Runs>,
    pub(super) usage: watch::Receiver<BTreeMap<ExecutorName, TaskUsage>>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    cpu_time: Duration,
    memory_bytes: u64,
}

impl Sample {
    fn since(self, earlier: Self) -> TaskUsage {
        let used = self.cpu_time.saturating_sub(earlier.cpu_time).as_micros();
        let rate = used / self.at.duration_since(earlier.at).as_millis().max(1);
        let milli_cpus = rate.try_into().unwrap_or(u64::MAX);
        TaskUsage { milli_cpus, memory_bytes: self.memory_bytes }
    }
}

impl EventLoop {
    /// Sends the current instances to the thread.
    pub(super) fn update_task_monitor(&self) {
        let own =
            self.core.tasks().filter(|(_, it, _)| it.info.resources.iter().any(is_of_service));
        let runs = own.filter_map(|(task, row, _)| {
            let (framework_id, executor_id) = (task.framework_id.clone(), row.executor_id.clone());
            let name = ExecutorName { framework_id, executor_id };
            let run_dir = self.runner.run_directory(self.core.executor_row(&name)?);
            Some((name, run_dir))
        });
        let runs: Runs = runs.collect();
        self.watchdog.set_instances(runs.keys().cloned().collect());
        drop(self.task_monitor.runs.send(runs));
    }
}

pub(super) fn start(inputs: mpsc::Sender<Input>) -> std::io::Result<TaskMonitor> {
    let (sender, updates) = thread_channel::channel();
    let (published, usage) = watch::channel(BTreeMap::new());
    super::spawn("agent-tasks", move || {
        let (mut runs, mut last) = (Runs::new(), BTreeMap::new());
        let mut next_at = Instant::now() + INTERVAL;
        loop {
            match updates.recv_timeout(next_at.saturating_duration_since(Instant::now())) {
                Ok(next) if next == runs => {}
                Ok(next) => (runs, next_at) = (next, next_at.min(Instant::now() + FIRST_INTERVAL)),
                Err(RecvTimeoutError::Timeout) => {
                    let samples = measure(&runs);
                    let rates = runs.iter().filter_map(|(name, run)| {
                        Some((name.clone(), samples.get(run)?.since(*last.get(run)?)))
                    });
                    let rates: BTreeMap<_, _> = rates.collect();
                    let pause = if rates.len() < samples.len() { FIRST_INTERVAL } else { INTERVAL };
                    (last, next_at) = (samples, Instant::now() + pause);
                    if published.send_replace(rates.clone()) != rates {
                        drop(inputs.blocking_send(Input::UsageChanged));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    })?;
    Ok(TaskMonitor { runs: sender, usage })
}

/// Measures each run by its cgroup, or else by the descendants of its supervisor.
fn measure(runs: &Runs) -> BTreeMap<PathBuf, Sample> {
    let table = LazyCell::new(process::table);
    let sample = |run_dir: &Path| {
        let supervisor = Claim::running(run_dir)?.pid;
        let Usage { cpu, memory, .. } = Usage::of(run_dir);
        let summed = LazyCell::new(|| sum_descendants(&table, supervisor));
        Some(Sample {
            cpu_time: cpu.map_or_else(|| summed.cpu_time, |it| it.user + it.system),
            memory_bytes: memory.map_or_else(|| summed.memory_bytes, |it| it.anonymous + it.shared),
            at: Instant::now(),
        })
    };
    runs.values().filter_map(|run| Some((run.clone(), sample(run)?))).collect()
}

fn sum_descendants(table: &[Entry], supervisor: u32) -> Sample {
    let (mut ticks, mut private_kib, mut shared_kib) = (0_u64, 0_u64, 0_u64);
    for pid in process::with_descendants(table, vec![supervisor]) {
        let Some(stat) = process::stat(pid) else { continue };
        // The time of a process that has exited is added to the one that waited for it.
        ticks += u64::try_from(stat.cutime + stat.cstime).unwrap_or_default();
        if pid == supervisor {
            continue;
        }
        ticks += stat.utime + stat.stime;
        let Ok(status) = Status::from_file(format!("/proc/{pid}/status")) else { continue };
        private_kib += status.rssanon.or(status.vmrss).unwrap_or_default();
        // All processes of a database map the same buffers, which must count once.
        shared_kib = shared_kib.max(status.rssshmem.unwrap_or_default());
    }
    let cpu_time = Duration::from_millis(ticks * 1000 / procfs::ticks_per_second().max(1));
    Sample { at: Instant::now(), cpu_time, memory_bytes: (private_kib + shared_kib) * 1024 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_cpu_time_over_elapsed_time_and_never_negative() {
        let start = Instant::now();
        let sample = |at, used| Sample {
            at: start + Duration::from_secs(at),
            cpu_time: Duration::from_secs(used),
            memory_bytes: at,
        };
        let expected = TaskUsage { milli_cpus: 1_500, memory_bytes: 4 };
        assert_eq!(sample(4, 16).since(sample(0, 10)), expected);
        assert_eq!(sample(4, 9).since(sample(0, 10)).milli_cpus, 0);
    }
}
