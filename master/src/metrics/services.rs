//! Totals of services and their instances.

use schema::BackupHealth;

use super::usage::INSTANCES_MAX;
use super::{Sample, number};
use crate::services::instance::Phase;
use crate::services::status::{Condition, ServiceCounts};

const CONDITIONS: [(Condition, &str); 6] = [
    (Condition::Ready, "ready"),
    (Condition::Deploying, "deploying"),
    (Condition::Updating, "updating"),
    (Condition::Halted, "halted"),
    (Condition::Degraded, "degraded"),
    (Condition::Deleting, "deleting"),
];
const PHASES: [(Phase, &str); 6] = [
    (Phase::Pending, "pending"),
    (Phase::Starting, "starting"),
    (Phase::Running, "running"),
    (Phase::Stopping, "stopping"),
    (Phase::Backoff, "backoff"),
    (Phase::Waiting, "waiting"),
];

pub(super) fn samples(counts: &ServiceCounts) -> Vec<Sample> {
    let gauge = |family, help, count: Option<&usize>| {
        Sample::gauge(family, help, number(count.copied().unwrap_or_default()))
    };
    let services = CONDITIONS.iter().map(|(it, name)| (counts.services.get(it), *name));
    let services =
        services.chain([(Some(&counts.stopped_services), "stopped")]).map(|(count, name)| {
            gauge("master_services", "Services by state.", count).label("state", name)
        });
    let instances = PHASES.iter().map(|(it, name)| (counts.instances.get(it), *name));
    let instances =
        instances.chain([(Some(&counts.stopped_instances), "stopped")]).map(|(count, name)| {
            let help = "Instances of services by state.";
            gauge("master_service_instances", help, count).label("state", name)
        });
    let help = "Instances of services that are healthy.";
    let healthy = gauge("master_service_instances_healthy", help, Some(&counts.healthy));
    let help = "Tasks of instances that ended without being asked to.";
    let failures = Sample::counter("master_service_failures_total", help, counts.failures);
    let help = "Services that should run and have no healthy instance.";
    let down = gauge("master_services_down", help, Some(&counts.down));
    services.chain(instances).chain([healthy, failures, down]).collect()
}

pub(super) fn has_failed(it: &BackupHealth) -> bool {
    it.error.is_some() || it.target_error.is_some() || it.unreadable || !it.unverifiable.is_empty()
}

pub(super) fn backups(instances: &[BackupHealth]) -> Vec<Sample> {
    let count = |family, help, counts: fn(&BackupHealth) -> bool| {
        Sample::gauge(family, help, number(instances.iter().filter(|it| counts(it)).count()))
    };
    let help = "Instances whose last backup, a verification or the probe of their target failed.";
    let failed = count("master_backups_failed", help, has_failed);
    let help = "Instances whose scheduled backup is overdue.";
    let overdue = count("master_backups_overdue", help, |it| it.overdue);
    let help = "The capture time of the newest backup, for the instance where that is earliest.";
    let oldest = instances.iter().filter_map(|it| it.captured_at).min_by(f64::total_cmp);
    let oldest = oldest.map(|at| Sample::gauge("master_backup_oldest_timestamp_seconds", help, at));
    let help = "The capture time of an instance's newest backup that another agent has read, or 0.";
    let proven = instances.iter().filter(|it| it.expects_proof).take(INSTANCES_MAX).map(|it| {
        let at = it.proven_captured_at.unwrap_or_default();
        Sample::gauge("master_instance_proven_backup_timestamp_seconds", help, at)
            .label("service", it.service.clone())
            .label("service_instance", it.instance.clone())
    });
    [failed, overdue].into_iter().chain(oldest).chain(proven).collect()
}
