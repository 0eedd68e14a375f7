//! Metrics of pending and completed operations.

use std::collections::BTreeMap;
use std::time::Duration;

use resources::types::time::Timestamp;

use super::inputs::{MetricInputs, OPERATIONS};
use super::{Counters, Sample, StateTotals, count, number};
use crate::leader::OperationCounts;

/// Mesos operations that need a resource provider, which is not supported.
const UNSUPPORTED_OPERATIONS: [&str; 2] = ["create_disk", "destroy_disk"];

pub(super) fn samples(inputs: &MetricInputs, counters: &Counters) -> Vec<Sample> {
    let mut samples = Vec::new();
    let mut all = OperationStats::default();
    for kind in OPERATIONS {
        let stats = OperationStats::for_kind(inputs, counters, kind);
        all.add(&stats);
        let help = "Operations that their agent has not confirmed.";
        samples.push(
            Sample::gauge("master_operations_pending", help, number(stats.pending))
                .label("operation", kind),
        );
        let help = "Pending operations on unreachable or unregistered agents.";
        samples.push(
            Sample::gauge("master_operations_unreachable", help, number(stats.unreachable))
                .label("operation", kind),
        );
        let help = "Operations that finished while this process was leader.";
        samples.push(
            Sample::counter("master_operations_finished_total", help, stats.outcomes.finished)
                .label("operation", kind),
        );
        let help = "Operations that failed on their agent.";
        samples.push(
            Sample::counter("master_operations_failed_total", help, stats.outcomes.failed)
                .label("operation", kind),
        );
        let help = "Operations that ended because their agents are gone.";
        samples.push(
            Sample::counter("master_operations_gone_total", help, stats.outcomes.gone)
                .label("operation", kind),
        );
        let help = "Operations of operators and frameworks that were rejected by validation.";
        let refused = stats.outcomes.rejected + stats.outcomes.error;
        samples.push(
            Sample::counter("master_operations_refused_total", help, refused)
                .label("operation", kind),
        );
        stats.samples(&format!("master/operations/{kind}"), &mut samples);
    }
    for kind in UNSUPPORTED_OPERATIONS {
        let stats = OperationStats::for_kind(inputs, counters, kind);
        all.add(&stats);
        stats.samples(&format!("master/operations/{kind}"), &mut samples);
    }
    all.samples("master/operations", &mut samples);
    let help = "All unconfirmed operations.";
    samples.push(Sample::gauge("master_operations_pending_all", help, number(all.pending)));
    samples.extend(inputs.state.oldest_pending.map(oldest));
    let StateTotals { finished, failed, gone, .. } = inputs.state;
    let retained = [("finished", finished), ("failed", failed), ("gone_by_operator", gone)];
    samples.extend(retained.map(|(state, count)| {
        let help = "Completed operations that are still retained.";
        Sample::gauge("master_operations_on_record", help, number(count)).label("state", state)
    }));
    samples
}

/// Exports a timestamp instead of an age, so that the reader computes the age with its own clock.
fn oldest(submitted_at: Timestamp) -> Sample {
    let help = "When the oldest unconfirmed operation was accepted, in Unix time.";
    let since = Duration::from_nanos(submitted_at.as_nanos());
    Sample::gauge("master_operations_oldest_pending_timestamp_seconds", help, since.as_secs_f64())
}

/// The counts for one operation type, or for all.
#[derive(Debug, Default)]
struct OperationStats {
    pending: usize,
    unreachable: usize,
    outcomes: OperationCounts,
}

impl OperationStats {
    fn for_kind(inputs: &MetricInputs, counters: &Counters, kind: &str) -> Self {
        let name = kind.to_uppercase();
        let count_in = |counts: &BTreeMap<_, usize>| counts.get(kind).copied().unwrap_or_default();
        let mut outcomes = inputs.counts.operations.get(name.as_str()).copied().unwrap_or_default();
        outcomes.error += counters.invalid.lock().get(name.as_str()).unwrap_or(&0);
        Self {
            pending: count_in(&inputs.state.pending),
            unreachable: count_in(&inputs.state.unreachable),
            outcomes,
        }
    }

    fn add(&mut self, other: &Self) {
        self.pending += other.pending;
        self.unreachable += other.unreachable;
        self.outcomes.finished += other.outcomes.finished;
        self.outcomes.failed += other.outcomes.failed;
        self.outcomes.gone += other.outcomes.gone;
        self.outcomes.error += other.outcomes.error;
        self.outcomes.dropped += other.outcomes.dropped;
    }

    /// Appends the samples under their Mesos names. Mesos does not count operators' rejected calls.
    fn samples(&self, prefix: &str, samples: &mut Vec<Sample>) {
        let OperationCounts { finished, failed, gone, error, dropped, rejected: _ } = self.outcomes;
        let (pending, unreachable) = (number(self.pending), number(self.unreachable));
        let mut put = |name: &str, value: f64| {
            samples.push(Sample::only_mesos(format!("{prefix}/{name}"), value));
        };
        put("total", pending + unreachable + count(finished + failed + gone + error + dropped));
        put("pending", pending);
        put("finished", count(finished));
        put("failed", count(failed));
        put("error", count(error));
        put("dropped", count(dropped));
        put("unreachable", unreachable);
        put("gone_by_operator", count(gone));
        // This state never occurs here, but Mesos dashboards expect it.
        put("recovering", 0.0);
    }
}
