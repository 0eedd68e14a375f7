//! Metrics of the cluster's total, used, reserved and offered resources.

use resources::resource::value::Scalar;

use super::inputs::MetricInputs;
use super::totals::Revocability;
use super::{Sample, number};

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let mut samples = non_revocable(inputs);
    samples.extend(revocable(inputs));
    samples.extend(reserved(inputs));
    samples
}

fn non_revocable(inputs: &MetricInputs) -> Vec<Sample> {
    let [totals, used, offered] = [&inputs.state.totals, &inputs.state.used, &inputs.state.offered]
        .map(|a| a.iter(Revocability::NonRevocable));
    let rows = totals.zip(used).zip(offered);
    let samples = rows.flat_map(|(((name, total), (_, used)), (_, offered))| {
        let taken = used.saturating_add(offered);
        let allocator = |suffix: &str| format!("allocator/mesos/resources/{name}/{suffix}");
        let help = "Resources of all agents; mem and disk in megabytes.";
        let help_used = "Resources used by tasks and executors; mem and disk in megabytes.";
        let help_offered = "Resources that are offered now; mem and disk in megabytes.";
        let help_ratio = "Used share of the total.";
        [
            Sample::gauge("master_resources_capacity", help, total.to_f64())
                .label("resource", name)
                .mesos(format!("master/{name}_total")),
            Sample::gauge("master_resources_used", help_used, used.to_f64())
                .label("resource", name)
                .mesos(format!("master/{name}_used")),
            Sample::gauge("master_resources_used_ratio", help_ratio, ratio(used, total))
                .label("resource", name)
                .mesos(format!("master/{name}_percent")),
            Sample::gauge("master_resources_offered", help_offered, offered.to_f64())
                .label("resource", name),
            Sample::only_mesos(allocator("total"), total.to_f64()),
            Sample::only_mesos(allocator("offered_or_allocated"), taken.to_f64()),
        ]
    });
    samples.collect()
}

/// Returns the revocable metrics, which Mesos dashboards expect although agents declare no
/// revocable resources.
fn revocable(inputs: &MetricInputs) -> Vec<Sample> {
    let (totals, used) = (&inputs.state.totals, &inputs.state.used);
    let rows = totals.iter(Revocability::Revocable).zip(used.iter(Revocability::Revocable));
    let samples = rows.flat_map(|((name, total), (_, used))| {
        let named = |suffix: &str| format!("master/{name}_revocable_{suffix}");
        [
            Sample::only_mesos(named("total"), total.to_f64()),
            Sample::only_mesos(named("used"), used.to_f64()),
            Sample::only_mesos(named("percent"), ratio(used, total)),
        ]
    });
    samples.collect()
}

fn reserved(inputs: &MetricInputs) -> Vec<Sample> {
    let reserved = inputs.state.reserved.iter(Revocability::NonRevocable).map(|(name, sum)| {
        let help = "Reserved resources of all agents; mem and disk in megabytes.";
        Sample::gauge("master_resources_reserved", help, sum.to_f64()).label("resource", name)
    });
    let disk = inputs.state.volumes_disk.to_f64();
    let help = "Disk of all persistent volumes, in megabytes.";
    let volumes = [
        Sample::gauge("master_volumes", "Persistent volumes.", number(inputs.state.volumes)),
        Sample::gauge("master_volumes_disk_megabytes", help, disk),
    ];
    reserved.chain(volumes).collect()
}

/// Returns `part / whole`, or 0 if `whole` is zero.
fn ratio(part: Scalar, whole: Scalar) -> f64 {
    if whole.is_positive() { part.to_f64() / whole.to_f64() } else { 0.0 }
}
