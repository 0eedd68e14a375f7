//! Defines the master's metrics: their Mesos names, Prometheus names, help texts and values. Each
//! name appears only in the file of its group, and nothing here depends on HTTP.
//!
//! - `inputs.rs`, `totals.rs`: the values that metrics are computed from
//! - `counters.rs`: counters that the API increments
//! - `process.rs`, `consensus.rs`: process and Raft metrics
//! - `agents.rs`, `frameworks.rs`, `operations.rs`: metrics of agents, frameworks and operations
//! - `amounts.rs`, `roles.rs`, `quota.rs`: resources for the cluster, per role and per quota
//! - `event_loop.rs`: the leader's messages, queues and allocation cycles
//! - `usage.rs`: the usage of each volume and of each instance of a service
//! - `services.rs`: services, their instances and their backups
//! - `diagnostics.rs`: fitness, certificates, the agents' disks, crash loops and lost permissions
//! - `cluster.rs`: members, elections and drills
//! - `upgrade.rs`: an unfinished upgrade, and agents on an earlier release
//! - `owners.rs`: the role and service of each fault and volume

pub(crate) mod agents;
mod amounts;
pub(crate) mod cluster;
mod consensus;
mod counters;
mod diagnostics;
mod event_loop;
mod frameworks;
mod inputs;
mod operations;
pub(crate) mod owners;
pub(crate) mod process;
mod quota;
mod roles;
mod services;
mod totals;
pub(crate) mod upgrade;
pub(crate) mod usage;

use std::time::Duration;

pub(crate) use edge::prometheus::{Sample, render as prometheus};

pub(crate) use counters::Counters;
pub(crate) use inputs::{MetricInputs, RaftStats, SnapshotReport};
pub(crate) use totals::StateTotals;
pub(crate) use usage::VOLUMES_MAX;

/// Returns the current value of every metric.
pub(crate) fn samples(inputs: &MetricInputs, counters: &Counters) -> Vec<Sample> {
    let mut samples = process::samples(inputs);
    samples.extend(agents::samples(inputs));
    samples.extend(amounts::samples(inputs));
    samples.extend(roles::samples(inputs));
    samples.extend(frameworks::samples(inputs));
    samples.extend(event_loop::samples(&inputs.counts));
    samples.extend(quota::samples(inputs));
    samples.extend(services::samples(&inputs.services));
    samples.extend(services::backups(&inputs.backups));
    samples.extend(operations::samples(inputs, counters));
    samples.extend(usage::volume_samples(inputs));
    samples.extend(diagnostics::samples(inputs));
    samples.extend(counters.samples());
    samples.extend(consensus::samples(&inputs.raft));
    samples
}

/// Returns the keys of a Mesos timer: the last duration and the statistics of all, in milliseconds.
fn timer<'a>(name: &'static str, times: impl IntoIterator<Item = &'a Duration>) -> Vec<Sample> {
    const QUANTILES: [(&str, usize); 8] = [
        ("min", 0),
        ("p50", 5_000),
        ("p90", 9_000),
        ("p95", 9_500),
        ("p99", 9_900),
        ("p999", 9_990),
        ("p9999", 9_999),
        ("max", 10_000),
    ];
    let mut times: Vec<f64> = times.into_iter().copied().map(milliseconds).collect();
    let Some(last) = times.last().copied() else { return Vec::new() };
    times.sort_by(f64::total_cmp);
    let quantiles = QUANTILES.map(|(key, rank)| (key, times[(times.len() - 1) * rank / 10_000]));
    let statistics = quantiles.into_iter().chain([("count", number(times.len()))]);
    let statistics =
        statistics.map(|(key, value)| Sample::only_mesos(format!("{name}/{key}"), value));
    statistics.chain([Sample::only_mesos(name, last)]).collect()
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Converts a count to `f64`, the type of all metric values.
#[expect(clippy::cast_precision_loss, reason = "no count comes near 2^53")]
pub(crate) const fn number(count: usize) -> f64 {
    count as f64
}

/// Converts a counter, index or term to `f64`.
#[expect(clippy::cast_precision_loss, reason = "none comes near 2^53")]
const fn count(value: u64) -> f64 {
    value as f64
}

fn flag(on: bool) -> f64 {
    if on { 1.0 } else { 0.0 }
}

#[cfg(test)]
mod tests;
