//! Metrics of fitness, certificates, the agents' disks, crash loops and lost permissions. Only the
//! agents that `/api/v1/diagnostics` lists get series, which bounds the size of a scrape.

use schema::Certificate;

use super::inputs::MetricInputs;
use super::{Sample, count, flag, number};

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let found = &inputs.diagnostics;
    let mut samples = vec![
        Sample::gauge(
            "master_service_instances_crashing",
            "Instances of services that keep exiting.",
            number(found.crashing_instances.len()),
        ),
        Sample::gauge(
            "master_services_unauthorized",
            "Services whose principal may no longer start their instances.",
            number(found.unauthorized_services.len()),
        ),
    ];
    samples.extend(["fit", "unknown", "unfit"].map(|state| {
        let value = flag(inputs.fitness.state(inputs.id).as_str() == state);
        Sample::gauge("master_fitness", "Whether this master could lead.", value)
            .label("state", state.to_owned())
    }));
    samples.extend(inputs.fitness.failures_tolerated.filter(|_| inputs.is_leader).map(|number| {
        let help = "The number of masters that the cluster can lose now.";
        Sample::gauge("master_failures_tolerated", help, f64::from(number))
    }));
    if let Some(report) = &inputs.snapshots {
        samples.extend([
            Sample::gauge(
                "master_scheduled_snapshot_timestamp_seconds",
                "When this master last saved a scheduled backup of the state.",
                count(report.saved_at),
            ),
            Sample::gauge(
                "master_scheduled_snapshot_failing",
                "Whether this master's last scheduled backup of the state failed.",
                flag(report.error.is_some()),
            ),
        ]);
    }
    let own = inputs.certificates.iter().map(|it| ("listener", it));
    let certificates = own.chain(found.certificates.iter().map(|it| ("agent", it)));
    let mut add = |family, help, value: fn(&Certificate) -> f64| {
        for (label, it) in certificates.clone() {
            samples.push(Sample::gauge(family, help, value(it)).label(label, it.name.clone()));
        }
    };
    let help = "When the certificate of a listener or an agent expires.";
    add("master_certificate_expiry_timestamp_seconds", help, |it| count(it.expires_at));
    let help = "Whether the certificate of a listener or an agent lacks its host.";
    add("master_certificate_wrong_host", help, |it| flag(it.uncertified_host.is_some()));
    samples.extend(found.disks.iter().filter_map(|disk| {
        let help = "How full a file system of an agent is, by bytes or by inodes.";
        let ratio = count(disk.used_percent?) / 100.0;
        let sample = Sample::gauge("master_agent_disk_used_ratio", help, ratio);
        Some(sample.label("agent", disk.agent_id.clone()).label("path", disk.path.clone()))
    }));
    samples.extend(faulty_disks(inputs));
    samples
}

fn faulty_disks(inputs: &MetricInputs) -> impl Iterator<Item = Sample> {
    let families = [
        ("master_agent_disk_hung", "A disk that completes no writes.", &inputs.hung_disks),
        ("master_agent_disk_failed", "A disk on which writes fail.", &inputs.failed_disks),
    ];
    families.into_iter().flat_map(|(family, help, disks)| {
        disks.iter().map(move |(agent, path)| {
            let sample = Sample::gauge(family, help, 1.0);
            sample.label("agent", agent.clone()).label("path", path.clone())
        })
    })
}
