//! The series that give alerts their role, service or framework. They name only what the caller may
//! view.

use std::collections::BTreeMap;

use edge::address::Address;
use resources::resource::Resource;
use resources::types::truncate;

use super::inputs::MetricInputs;
use super::services::has_failed;
use super::{Sample, VOLUMES_MAX, number};
use crate::advice::Memories;
use crate::advice::schedulers::{self, Refusals};
use crate::auth::Viewer;
use crate::leader::View;
use crate::services::memory::Memory;
use crate::services::status::Condition;
use crate::state::services::holdings::service_label;
use crate::state::{Agent, Framework};

/// Only this many services are named for one fault, which bounds the size of a scrape.
const SERVICES_MAX: usize = 1_000;
const FRAMEWORKS_MAX: usize = 1_000;

/// Describes the frameworks with tasks or volumes that are down or refused. No viewer is needed:
/// the right to read this also covers `/metrics/snapshot`, which names every framework.
pub(crate) fn framework_faults(view: &View, refusals: &Refusals) -> Vec<Sample> {
    let gauge = |it: &Framework, family: &'static str, help: &'static str, value: f64| {
        Sample::gauge(family, help, value)
            .label("framework", it.id.to_string())
            .label("name", truncate::text(&it.info.name).to_string())
    };
    let mut down = schedulers::outages(&view.state, view.now);
    down.truncate(FRAMEWORKS_MAX);
    let mut samples = Vec::new();
    let mut add = |family, help, value: fn(&schema::FrameworkOutage) -> f64| {
        samples.extend(down.iter().map(|(it, outage)| gauge(it, family, help, value(outage))));
    };
    let help = "The time until the failover timeout of a framework that is down.";
    add("master_framework_down_remaining_seconds", help, |it| it.removed_in);
    let help = "The tasks of a framework that is down.";
    add("master_framework_down_tasks", help, |it| number(it.tasks));
    let help = "The volumes of a framework that is down.";
    add("master_framework_down_volumes", help, |it| number(it.volumes));

    let current = refusals.current(&view.state, view.now).into_iter();
    let mut refused: Vec<_> = current.filter_map(|(it, _)| it.framework(&view.state)).collect();
    refused.dedup_by(|a, b| a.id == b.id);
    let help = "A framework whose subscription or update is refused.";
    for (it, _) in schedulers::with_stakes(&view.state, &refused) {
        samples.push(gauge(it, "master_framework_refused", help, 1.0));
    }
    samples
}

/// Splits the totals of faults by service. `memories` is the scheduler's last pass.
pub(crate) fn service_faults(
    view: &View,
    viewer: &Viewer<'_>,
    inputs: &MetricInputs,
    memories: &Memories,
) -> Vec<Sample> {
    let is_failing = |it: &Memory| {
        let states = [Condition::Degraded, Condition::Halted];
        states.iter().any(|state| it.counts.services.get(state).is_some_and(|count| *count > 0))
    };
    let down = memories.iter().filter(|it| it.1.counts.down > 0);
    let failing = memories.iter().filter(|it| is_failing(it.1));
    let crashing = inputs.diagnostics.crashing_instances.iter();
    let unauthorized = inputs.diagnostics.unauthorized_services.iter();
    let failed = inputs.backups.iter().filter(|it| has_failed(it));
    let overdue = inputs.backups.iter().filter(|it| it.overdue);
    let faults: [(&'static str, Vec<&str>); 6] = [
        ("down", down.map(|it| it.0.as_str()).collect()),
        ("failing", failing.map(|it| it.0.as_str()).collect()),
        ("crashing", crashing.filter_map(|it| Some(it.rsplit_once('-')?.0)).collect()),
        ("unauthorized", unauthorized.map(|it| it.name.as_str()).collect()),
        ("backup_failed", failed.map(|it| it.service.as_str()).collect()),
        ("backup_overdue", overdue.map(|it| it.service.as_str()).collect()),
    ];
    let visible_role = |name: &str| {
        let role = view.state.service(name)?.definition.role.as_str();
        viewer.can_view_role(role).then(|| role.to_owned())
    };
    faults.into_iter().flat_map(|(fault, names)| by_service(fault, &names, visible_role)).collect()
}

/// Counts each service in `names`. A last series counts those that are hidden or exceed the limit,
/// so that every fault raises an alert.
fn by_service(
    fault: &'static str,
    names: &[&str],
    visible_role: impl Fn(&str) -> Option<String>,
) -> Vec<Sample> {
    let gauge = |count: usize| {
        let help = "Services, or instances of a service, that have a fault.";
        Sample::gauge("master_service_faults", help, number(count)).label("fault", fault)
    };
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for &name in names {
        *counts.entry(name).or_default() += 1;
    }
    let visible = counts.into_iter().filter_map(|it| Some((visible_role(it.0)?, it)));
    let (mut samples, mut unnamed) = (Vec::new(), names.len());
    for (role, (name, count)) in visible.take(SERVICES_MAX) {
        samples.push(gauge(count).label("role", role).label("service", name.to_owned()));
        unnamed -= count;
    }
    samples.push(gauge(unnamed));
    samples
}

/// Describes the fullest volumes, and the unavailable volumes of connected agents.
pub(crate) fn volumes(view: &View, viewer: &Viewer<'_>, inputs: &MetricInputs) -> Vec<Sample> {
    let fullest = inputs.volumes.iter().filter_map(|it| {
        let agent = view.state.agent(&it.key.agent_id)?;
        let volume = agent.total.find_volume(&it.key.role, &it.key.volume_id)?;
        let help = "The service of a volume, and the address of its agent.";
        describe(Sample::gauge("master_volume_info", help, 1.0), viewer, agent, volume)
    });
    let agents = view.state.agents().filter(|it| view.is_connected(&it.id));
    let listed = agents.flat_map(|agent| agent.unavailable.iter().map(move |it| (agent, it)));
    let unavailable = listed.filter_map(|(agent, it)| {
        let volume = agent.total.find_volume(it.reservation_role()?, it.volume_id()?)?;
        let help = "A volume whose directory cannot be used.";
        describe(Sample::gauge("master_volume_unavailable", help, 1.0), viewer, agent, volume)
    });
    fullest.chain(unavailable.take(VOLUMES_MAX)).collect()
}

fn describe(
    sample: Sample,
    viewer: &Viewer<'_>,
    agent: &Agent,
    volume: &Resource,
) -> Option<Sample> {
    let role = volume.reservation_role().filter(|_| viewer.can_view(volume))?;
    let address = Address { host: agent.info.host.clone(), port: agent.info.port };
    let sample = sample
        .label("address", address.to_string())
        .label("agent", agent.id.to_string())
        .label("role", role.to_string())
        .label("service", service_label(volume).unwrap_or_default().to_owned());
    Some(sample.label("volume", volume.volume_id()?.to_string()))
}

#[cfg(test)]
mod tests {
    use super::super::prometheus;
    use super::*;

    #[test]
    fn hidden_and_surplus_services_are_counted_without_a_name() {
        let many: Vec<String> = (0..SERVICES_MAX).map(|number| format!("s{number}")).collect();
        let mut names = vec!["db", "hidden", "db"];
        names.extend(many.iter().map(String::as_str));
        let samples = by_service("crashing", &names, |it| (it != "hidden").then(|| "ads".into()));
        assert_eq!(samples.len(), SERVICES_MAX + 1);
        let text = prometheus(&samples);
        assert!(text.contains("{fault=\"crashing\",role=\"ads\",service=\"db\"} 2\n"), "{text}");
        assert!(text.ends_with("{fault=\"crashing\"} 2\n") && !text.contains("hidden"), "{text}");
    }
}
