//! The usage of single volumes and of the instances of services.

use std::collections::BTreeSet;

use agent_protocol::usage::{bytes_of, size_bytes};
use resources::resource::value::Scalar;
use schema::InstanceUsage;

use super::inputs::MetricInputs;
use super::{Sample, count, flag};
use crate::leader::types::confirmation::Lapse;
use crate::leader::{MeasuredVolume, View};
use crate::state::Task;
use crate::state::jobs::backups::Purpose;
use crate::state::services::Service;
use crate::state::services::holdings::Holdings;

/// Only this many of the fullest volumes get series, which bounds the size of a scrape.
pub(crate) const VOLUMES_MAX: usize = 1_000;

type VolumeValue = fn(&MeasuredVolume) -> f64;

const VOLUME_GAUGES: [(&str, &str, VolumeValue); 4] = [
    ("master_volume_size_bytes", "The size of a volume.", |it| count(it.size_bytes)),
    ("master_volume_used_bytes", "Disk space used by a volume.", |it| count(it.usage.bytes)),
    ("master_volume_used_inodes", "Inodes used by a volume.", |it| count(it.usage.inodes)),
    ("master_volume_used_ratio", "How full a volume is, by bytes or by inodes.", |it| {
        count(it.usage.percent(it.size_bytes)) / 100.0
    }),
];

pub(super) fn volume_samples(inputs: &MetricInputs) -> Vec<Sample> {
    let samples = VOLUME_GAUGES.into_iter().flat_map(|(family, help, value)| {
        inputs.volumes.iter().map(move |volume| {
            Sample::gauge(family, help, value(volume))
                .label("agent", volume.key.agent_id.to_string())
                .label("role", volume.key.role.to_string())
                .label("volume", volume.key.volume_id.to_string())
        })
    });
    samples.collect()
}

/// Only this many instances get series, which bounds the size of a scrape.
pub(super) const INSTANCES_MAX: usize = 10_000;

type InstanceValue = fn(&InstanceUsage) -> Option<f64>;

const INSTANCE_GAUGES: [(&str, &str, InstanceValue); 8] = [
    ("master_instance_healthy", "Whether an instance runs and passes its checks.", |it| {
        Some(flag(it.healthy))
    }),
    ("master_instance_cpus", "The CPUs in an instance's definition.", |it| Some(it.cpus)),
    ("master_instance_cpus_used", "The CPUs that an instance uses.", |it| it.cpus_used),
    ("master_instance_memory_bytes", "The memory in an instance's definition.", |it| {
        Some(count(it.mem_bytes))
    }),
    ("master_instance_memory_used_bytes", "An instance's memory without page cache.", |it| {
        it.mem_used_bytes.map(count)
    }),
    ("master_instance_disk_bytes", "The size of an instance's volumes.", |it| {
        Some(count(it.disk_bytes))
    }),
    ("master_instance_disk_used_bytes", "The space used in an instance's volumes.", |it| {
        it.disk_used_bytes.map(count)
    }),
    (
        "master_instance_last_backup_timestamp_seconds",
        "The capture time of an instance's newest backup.",
        |it| it.last_backup_at,
    ),
];

/// Returns the usage of the desired instances of the services that `is_selected` accepts.
pub(crate) fn of_instances(
    view: &View,
    is_selected: impl Fn(&Service) -> bool,
) -> Vec<InstanceUsage> {
    let mut all = Vec::new();
    for service in view.state.services().filter(|it| is_selected(it)) {
        let holdings = Holdings::of(&view.state, service.name());
        let tasks = view.state.live_tasks(service);
        for index in 0..service.desired() {
            all.push(measure(view, &holdings, (service, index), tasks.get(&index).copied()));
        }
    }
    all
}

/// Returns the usage of as many instances as get series. Those with a task or a reservation come
/// first, so that no number of pending ones can displace them.
pub(crate) fn for_metrics(
    view: &View,
    is_selected: impl Fn(&Service) -> bool,
) -> Vec<InstanceUsage> {
    let mut all = Vec::new();
    for wants_placed in [true, false] {
        for service in view.state.services().filter(|it| is_selected(it)) {
            let Some(room @ 1..) = INSTANCES_MAX.checked_sub(all.len()) else { return all };
            let holdings = Holdings::of(&view.state, service.name());
            let tasks = view.state.live_tasks(service);
            let sites = service.all_sites(&holdings).into_iter().map(|it| it.index);
            let placed: BTreeSet<u32> = sites.chain(tasks.keys().copied()).collect();
            let indexes = (0..service.desired()).filter(|it| placed.contains(it) == wants_placed);
            all.extend(indexes.take(room).map(|index| {
                measure(view, &holdings, (service, index), tasks.get(&index).copied())
            }));
        }
    }
    all
}

fn measure(
    view: &View,
    holdings: &Holdings,
    (service, index): (&Service, u32),
    task: Option<&Task>,
) -> InstanceUsage {
    let (state, role) = (&**view.state, &service.definition.role);
    let amount = |name: &str| service.target(index).1.resources.get(name).copied();
    let processes =
        task.and_then(|it| view.usage.get(&it.agent_id)?.tasks.get(&it.executor_name()));
    let home = service.home(state, holdings, index).site();
    let volumes = home.map(|site| service.volumes(state, site)).unwrap_or_default();
    let disk_used_bytes = home.filter(|_| !volumes.is_empty()).and_then(|site| {
        let report = view.usage.get(&site.agent_id)?;
        volumes.iter().try_fold(0_u64, |sum, (_, volume)| {
            let used = report.volumes.get(&(site.role.clone(), volume.volume_id()?.clone()))?;
            Some(sum.saturating_add(used.bytes))
        })
    });
    let agent = task.and_then(|it| state.agent(&it.agent_id));
    let backup =
        state.catalog(role, service.name(), index).and_then(|it| it.choose(Purpose::Latest));
    InstanceUsage {
        name: service.definition.instance_name(index),
        service: service.name().to_owned(),
        role: role.to_string(),
        healthy: task.is_some_and(|it| {
            service.is_passing(it) && view.lapse(it).is_none_or(|it| it == Lapse::Awaited)
        }) && agent.is_some_and(|it| it.presence.is_present()),
        cpus_used: processes.map(|it| count(it.milli_cpus) / 1_000.0),
        cpus: amount("cpus").map_or(0.0, Scalar::to_f64),
        mem_used_bytes: processes.map(|it| it.memory_bytes),
        mem_bytes: amount("mem").map_or(0, bytes_of),
        disk_used_bytes,
        disk_bytes: volumes.iter().map(|(_, it)| size_bytes(it)).fold(0, u64::saturating_add),
        restarts: state.restarts_of(service, index),
        last_backup_at: backup.map(|it| count(it.snapshot.captured_at_ms) / 1_000.0),
    }
}

/// Prometheus gives the label `instance` to the scraped process, so these use `service_instance`.
pub(crate) fn instance_samples(instances: &[InstanceUsage]) -> Vec<Sample> {
    let mut samples = Vec::new();
    for it in instances {
        let help = "Starts of an instance after a failure.";
        let restarts = Sample::counter("master_instance_restarts_total", help, it.restarts);
        let gauges =
            INSTANCE_GAUGES.map(|(name, help, value)| Some(Sample::gauge(name, help, value(it)?)));
        samples.extend(gauges.into_iter().flatten().chain([restarts]).map(|sample| {
            sample
                .label("role", it.role.clone())
                .label("service", it.service.clone())
                .label("service_instance", it.name.clone())
        }));
    }
    samples
}
