//! Measures the memory and CPU time that a benchmark step costs a local process.

use std::time::Duration;

use crate::bench::cpu_time;
use crate::huge_pages::Memory;

/// A process's usage before a step.
pub(crate) struct Meter {
    pid: u32,
    /// Its resident memory.
    pub(super) resident_kib: u64,
    cpu: Duration,
}

impl Meter {
    pub(crate) fn start(pid: u32) -> Result<Self, String> {
        let resident_kib = Memory::of_process(pid)?.resident_kib;
        let cpu = cpu_time::of_process(pid).ok_or_else(|| format!("process {pid} has ended"))?;
        Ok(Self { pid, resident_kib, cpu })
    }

    /// Returns the memory growth in KiB and the CPU time since the start.
    pub(crate) fn read(&self) -> Result<(u64, Duration), String> {
        let now = Self::start(self.pid)?;
        Ok((now.resident_kib.saturating_sub(self.resident_kib), now.cpu.saturating_sub(self.cpu)))
    }

    /// Formats the cost per item, or returns `None` if `count` is zero.
    pub(super) fn per_item(&self, count: usize, noun: &str) -> Result<Option<String>, String> {
        let (growth_kib, cpu) = self.read()?;
        Ok((growth_kib * 1024).checked_div(count as u64).map(|bytes| {
            let micros = cpu.as_micros() / count as u128;
            format!("{bytes} B and {micros} µs per {noun}")
        }))
    }
}
