//! The `system/*` gauges in `/metrics/snapshot` of masters and agents.

use std::fs;

/// Returns the CPU, load and memory gauges. Omits any that cannot be read.
#[must_use]
pub fn gauges() -> Vec<(&'static str, f64)> {
    let mut gauges = Vec::new();
    let mut put = |name: &'static str, value: f64| gauges.push((name, value));
    if let Ok(cpus) = std::thread::available_parallelism() {
        put("system/cpus_total", cpus.get() as f64);
    }
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let names = ["system/load_1min", "system/load_5min", "system/load_15min"];
    for (name, word) in names.into_iter().zip(load.split_whitespace()) {
        if let Ok(load) = word.parse() {
            put(name, load);
        }
    }
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    for (key, name) in
        [("MemTotal:", "system/mem_total_bytes"), ("MemFree:", "system/mem_free_bytes")]
    {
        if let Some(kibibytes) = kibibytes(&memory, key) {
            put(name, kibibytes as f64 * 1024.0);
        }
    }
    gauges
}

/// Returns the value of a key in `/proc/meminfo`, in KiB.
#[must_use]
pub fn kibibytes(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_in_kibibytes() {
        let text = "MemTotal:       16384 kB\nMemFree:  1 kB\nHugePages_Total: 0\n";
        assert_eq!(kibibytes(text, "MemTotal:"), Some(16384));
        assert_eq!(kibibytes(text, "MemFree:"), Some(1));
        assert_eq!(kibibytes(text, "MemAvailable:"), None);
    }
}
