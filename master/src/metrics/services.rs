//! Metrics of services and their instances. They have no label per service, to bound cardinality.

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
    let services = CONDITIONS.map(|(condition, name)| {
        let count = counts.services.get(&condition);
        gauge("master_services", "Services by state.", count).label("state", name)
    });
    let instances = PHASES.map(|(phase, name)| {
        let (help, count) = ("Instances of services by state.", counts.instances.get(&phase));
        gauge("master_service_instances", help, count).label("state", name)
    });
    let help = "Instances of services that are healthy.";
    let healthy = gauge("master_service_instances_healthy", help, Some(&counts.healthy));
    let help = "Tasks of instances that ended without being asked to.";
    let failures = Sample::counter("master_service_failures_total", help, counts.failures);
    let help = "Services that should run and have no healthy instance.";
    let down = gauge("master_services_down", help, Some(&counts.down));
    services.into_iter().chain(instances).chain([healthy, failures, down]).collect()
}
