//! The `system/*` gauges in `/metrics/snapshot` of masters and agents.

use procfs::{Current as _, LoadAverage, Meminfo};

/// Returns the CPU, load and memory gauges. Omits any that cannot be read.
#[must_use]
pub fn gauges() -> Vec<(&'static str, f64)> {
    let mut gauges = Vec::new();
    if let Ok(cpus) = std::thread::available_parallelism() {
        gauges.push(("system/cpus_total", cpus.get() as f64));
    }
    if let Ok(load) = LoadAverage::current() {
        gauges.push(("system/load_1min", two_decimals(load.one)));
        gauges.push(("system/load_5min", two_decimals(load.five)));
        gauges.push(("system/load_15min", two_decimals(load.fifteen)));
    }
    if let Ok(memory) = Meminfo::current() {
        gauges.push(("system/mem_total_bytes", memory.mem_total as f64));
        gauges.push(("system/mem_free_bytes", memory.mem_free as f64));
    }
    gauges
}

/// Restores the two decimals that the kernel prints. A plain conversion turns 0.52 into 0.519999.
fn two_decimals(load: f32) -> f64 {
    (f64::from(load) * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_all_gauges() {
        assert_eq!(gauges().len(), 6, "{:?}", gauges());
        assert_eq!(two_decimals(0.52).to_string(), "0.52");
    }
}
