//! The latencies, errors and CPU costs of a run, as a table row and as JSON.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cli::Listing;

/// The columns.
const HEADERS: [&str; 9] = [
    "CLIENTS",
    "OPS/S",
    "P50 MS",
    "P99 MS",
    "P99.9 MS",
    "WORST MS",
    "ERRORS",
    "SERVER US/OP",
    "CLIENT US/OP",
];

/// The latencies and errors that clients observed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Samples {
    /// Latencies of the successful calls.
    pub(super) latencies: Vec<Duration>,
    /// Number of failed calls.
    pub(super) errors: u64,
    /// The first error message.
    pub(super) first_error: Option<String>,
}

impl Samples {
    /// Records a failed call.
    pub(super) fn fail(&mut self, error: impl FnOnce() -> String) {
        self.errors += 1;
        self.first_error.get_or_insert_with(error);
    }

    /// Merges another client's samples.
    pub(super) fn add(&mut self, other: Self) {
        self.latencies.extend(other.latencies);
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

/// The result of one run.
#[derive(Debug, Clone)]
pub(super) struct RunResult {
    /// Number of concurrent clients.
    pub(super) clients: usize,
    /// Operations in one call.
    pub(super) batch: usize,
    /// Duration of the run.
    pub(super) elapsed: Duration,
    /// The clients' samples, with latencies sorted.
    pub(super) samples: Samples,
    /// CPU time of all masters; `None` if they are remote.
    pub(super) server_cpu: Option<Duration>,
    /// CPU time of this process.
    pub(super) client_cpu: Option<Duration>,
}

impl RunResult {
    fn operations(&self) -> usize {
        self.samples.latencies.len() * self.batch
    }

    /// Returns operations per second.
    fn rate(&self) -> f64 {
        as_float(self.operations()) / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// Returns CPU microseconds per operation.
    fn cpu_per_operation(&self, cpu: Option<Duration>) -> Option<f64> {
        let operations = self.operations();
        (operations > 0).then(|| Some(cpu?.as_secs_f64() * 1e6 / as_float(operations))).flatten()
    }

    fn row(&self) -> Vec<String> {
        let times = &self.samples.latencies;
        let cost =
            |micros: Option<f64>| micros.map(|micros| format!("{micros:.1}")).unwrap_or_default();
        let time =
            |permille| quantile(times, permille).map(|time| format!("{:.2}", milliseconds(time)));
        let mut row = vec![self.clients.to_string(), format!("{:.0}", self.rate())];
        row.extend([500, 990, 999, 1000].map(|permille| time(permille).unwrap_or_default()));
        row.push(self.samples.errors.to_string());
        row.extend([self.server_cpu, self.client_cpu].map(|cpu| cost(self.cpu_per_operation(cpu))));
        row
    }

    fn json(&self) -> Value {
        let times = &self.samples.latencies;
        let time = |permille| quantile(times, permille).map(milliseconds);
        json!({
            "clients": self.clients,
            "batch": self.batch,
            "seconds": self.elapsed.as_secs_f64(),
            "calls": times.len(),
            "operations": self.operations(),
            "operations_per_second": self.rate(),
            "p50_ms": time(500),
            "p99_ms": time(990),
            "p999_ms": time(999),
            "worst_ms": time(1000),
            "errors": self.samples.errors,
            "first_error": self.samples.first_error,
            "server_cpu_us": self.cpu_per_operation(self.server_cpu),
            "client_cpu_us": self.cpu_per_operation(self.client_cpu),
        })
    }
}

/// All runs as a table.
pub(super) fn listing(runs: &[RunResult]) -> Listing {
    Listing {
        headers: HEADERS.to_vec(),
        default_columns: HEADERS.len(),
        rows: runs.iter().map(RunResult::row).collect(),
        json: runs.iter().map(RunResult::json).collect(),
    }
}

/// Returns a quantile, given in thousandths, of sorted durations.
pub(super) fn quantile(sorted: &[Duration], permille: usize) -> Option<Duration> {
    let index = (sorted.len() * permille).div_ceil(1000).saturating_sub(1);
    sorted.get(index).copied()
}

/// Converts a duration to fractional milliseconds.
pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[expect(clippy::cast_precision_loss, reason = "the value is only displayed")]
fn as_float(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn quantiles() {
        let times: Vec<Duration> = (1..=200).map(ms).collect();
        for (permille, expected) in [(0, 1), (500, 100), (990, 198), (999, 200), (1000, 200)] {
            assert_eq!(quantile(&times, permille), Some(ms(expected)), "{permille}");
        }
        assert_eq!(quantile(&[], 500), None);
        assert_eq!(quantile(&[ms(7)], 500), Some(ms(7)));
    }

    #[test]
    fn rates_and_costs_count_operations() {
        let samples =
            Samples { latencies: vec![ms(1); 50], errors: 2, first_error: Some("409".to_owned()) };
        let result = RunResult {
            clients: 4,
            batch: 10,
            elapsed: Duration::from_secs(2),
            samples,
            server_cpu: Some(ms(5)),
            client_cpu: None,
        };
        let json = result.json();
        assert_eq!(json["operations_per_second"], 250.0);
        assert_eq!(json["server_cpu_us"], 10.0);
        assert_eq!(json["client_cpu_us"], Value::Null);
        assert_eq!(result.row()[1..], ["250", "1.00", "1.00", "1.00", "1.00", "2", "10.0", ""]);
    }

    #[test]
    fn first_error_is_kept() {
        let mut all = Samples::default();
        for text in ["a", "b"] {
            let mut one = Samples::default();
            one.fail(|| text.to_owned());
            all.add(one);
        }
        assert_eq!((all.errors, all.first_error.as_deref()), (2, Some("a")));
    }
}
