//! Reads the resource usage of an isolated executor from its cgroup and its run directory.

use std::path::Path;
use std::time::Duration;

use super::cgroup::Cgroup;
use super::disk;
use super::host::Isolation;

/// The usage of an executor and its tasks. Each part is missing without its isolator.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) processes: Option<Processes>,
    pub(crate) cpu: Option<Cpu>,
    pub(crate) memory: Option<Memory>,
    pub(crate) sandbox_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Processes {
    pub(crate) count: usize,
    pub(crate) threads: usize,
}

/// CPU time, including that of processes that have exited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cpu {
    pub(crate) user: Duration,
    pub(crate) system: Duration,
    /// In thousandths of a CPU.
    pub(crate) cap: Option<u64>,
    pub(crate) periods: u64,
    pub(crate) throttled_periods: u64,
    pub(crate) throttled: Duration,
}

/// Memory in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    /// All that counts against the limit, including the page cache.
    pub(crate) total: u64,
    pub(crate) anonymous: u64,
    pub(crate) cache: u64,
    /// Shared memory and tmpfs, which are part of `cache` but cannot be dropped.
    pub(crate) shared: u64,
    pub(crate) limit: Option<u64>,
}

impl Usage {
    pub(crate) fn of(run_dir: &Path) -> Self {
        let sandbox_bytes = disk::sandbox_bytes(run_dir);
        let Some(cgroup) = Isolation::recorded(run_dir).cgroup_of(run_dir) else {
            return Self { sandbox_bytes, ..Self::default() };
        };
        let leaves = cgroup.children();
        let threads =
            |leaf: &Cgroup| leaf.read(leaf.pick("tasks", "cgroup.threads")).lines().count();
        let processes = Processes {
            count: leaves.iter().map(|leaf| leaf.pids().len()).sum(),
            threads: leaves.iter().map(threads).sum(),
        };
        let (cpu, memory) = (cpu(&cgroup, &leaves), memory(&cgroup));
        Self { processes: Some(processes), cpu, memory, sandbox_bytes }
    }
}

fn cpu(cgroup: &Cgroup, leaves: &[Cgroup]) -> Option<Cpu> {
    let time = |name: &str| {
        if cgroup.is_unified {
            return cgroup.field("cpu.stat", &format!("{name}_usec")).map(Duration::from_micros);
        }
        let ticks = cgroup.field("cpuacct.stat", name)?;
        Some(Duration::from_millis(ticks * 1000 / procfs::ticks_per_second().max(1)))
    };
    // Throttling is counted only in the cgroup whose cap was reached.
    let highest = |key: &str| {
        let all = leaves.iter().chain([cgroup]);
        all.filter_map(|it| it.field("cpu.stat", key)).max().unwrap_or_default()
    };
    let throttled = highest(cgroup.pick("throttled_time", "throttled_usec"));
    Some(Cpu {
        user: time("user")?,
        system: time("system")?,
        cap: cgroup
            .cpu_cap()
            .or_else(|| leaves.iter().map(Cgroup::cpu_cap).sum())
            .filter(|cap| *cap > 0),
        periods: highest("nr_periods"),
        throttled_periods: highest("nr_throttled"),
        throttled: cgroup.pick(Duration::from_nanos(throttled), Duration::from_micros(throttled)),
    })
}

fn memory(cgroup: &Cgroup) -> Option<Memory> {
    Some(Memory {
        total: cgroup.number(cgroup.pick("memory.usage_in_bytes", "memory.current"))?,
        anonymous: cgroup.field("memory.stat", cgroup.pick("total_rss", "anon"))?,
        cache: cgroup.field("memory.stat", cgroup.pick("total_cache", "file"))?,
        shared: cgroup.field("memory.stat", cgroup.pick("total_shmem", "shmem")).unwrap_or(0),
        limit: cgroup.memory_limit(),
    })
}
