//! Measures the memory and CPU time that a benchmark step costs a local process.

use std::time::Duration;

use crate::bench::cpu_time;
use crate::huge_pages::Memory;

/// A process's usage before a step.
pub(crate) struct Meter {
    pid: u32,
    /// Its resident memory.
    pub(super) kibibytes: u64,
    spent: Duration,
}

impl Meter {
    pub(crate) fn start(pid: u32) -> Result<Self, String> {
        let kibibytes = Memory::of(pid)?.resident_kib;
        let spent = cpu_time::spent(pid).ok_or_else(|| format!("process {pid} has ended"))?;
        Ok(Self { pid, kibibytes, spent })
    }

    /// Returns the memory growth in KiB and the CPU time since the start.
    pub(crate) fn read(&self) -> Result<(u64, Duration), String> {
        let now = Self::start(self.pid)?;
        Ok((now.kibibytes.saturating_sub(self.kibibytes), now.spent.saturating_sub(self.spent)))
    }

    /// Formats the cost per item, or returns `None` if `count` is zero.
    pub(super) fn per_item(&self, count: usize, noun: &str) -> Result<Option<String>, String> {
        let (grown, spent) = self.read()?;
        Ok((grown * 1024).checked_div(count as u64).map(|bytes| {
            let micros = spent.as_micros() / count as u128;
            format!("{bytes} B and {micros} µs per {noun}")
        }))
    }
}
