//! Converts an agent's report on its volumes, its instances and its host.

use std::sync::Arc;

use agent_protocol::usage::{
    DiskCondition, Enforcement, HostCondition, Measurements, REPORTED_DISKS_MAX,
    REPORTED_TASKS_MAX, REPORTED_VOLUMES_MAX, TaskUsage, UsageReport, VolumeUsage,
};
use resources::task::ExecutorName;
use resources::types::id::{ExecutorId, FrameworkId, VolumeId};
use resources::types::role::Role;

use super::id;
use crate::convert::InvalidWire;
use crate::holdfast::agent as wire;
use crate::holdfast::agent::volume_usage::Enforcement as WireEnforcement;

pub(super) fn to_wire(report: &UsageReport) -> wire::Usage {
    let volumes =
        report.volumes.iter().take(REPORTED_VOLUMES_MAX).map(|((role, volume_id), usage)| {
            let enforcement = match usage.enforcement {
                Enforcement::None => WireEnforcement::None,
                Enforcement::Image => WireEnforcement::Image,
                Enforcement::Quota => WireEnforcement::Quota,
            };
            wire::VolumeUsage {
                role: role.to_string(),
                volume_id: volume_id.to_string(),
                bytes: usage.bytes,
                inodes: usage.inodes,
                available_bytes: usage.available_bytes,
                available_inodes: usage.available_inodes,
                enforcement: enforcement.into(),
                is_partial: usage.is_partial,
            }
        });
    let disk = |DiskCondition { path, used_percent, free_bytes, is_read_only }| wire::DiskUsage {
        path,
        used_percent,
        free_bytes,
        is_read_only,
    };
    let host = report.host.clone().map(|host| wire::HostCondition {
        disks: host.disks.into_iter().map(disk).collect(),
        certificate_expires_at: host.certificate_expires_at,
        uncertified_host: host.uncertified_host,
    });
    let tasks = report.tasks.iter().take(REPORTED_TASKS_MAX).map(|(name, usage)| wire::TaskUsage {
        framework_id: name.framework_id.to_string(),
        executor_id: name.executor_id.to_string(),
        milli_cpus: usage.milli_cpus,
        memory_bytes: usage.memory_bytes,
    });
    wire::Usage { volumes: volumes.collect(), host, tasks: tasks.collect() }
}

pub(super) fn from_wire(report: wire::Usage) -> Result<UsageReport, InvalidWire> {
    let volumes = report.volumes.into_iter().take(REPORTED_VOLUMES_MAX).map(|volume| {
        let usage = VolumeUsage {
            bytes: volume.bytes,
            inodes: volume.inodes,
            available_bytes: volume.available_bytes,
            available_inodes: volume.available_inodes,
            enforcement: match volume.enforcement() {
                WireEnforcement::None => Enforcement::None,
                WireEnforcement::Image => Enforcement::Image,
                WireEnforcement::Quota => Enforcement::Quota,
            },
            is_partial: volume.is_partial,
        };
        let role = Role::parse(volume.role.as_str())
            .map_err(|source| InvalidWire::Role { field: "role", source })?;
        Ok(((role, id("volume_id", VolumeId::parse(volume.volume_id))?), usage))
    });
    let disk = |wire::DiskUsage { path, used_percent, free_bytes, is_read_only }| DiskCondition {
        path,
        used_percent,
        free_bytes,
        is_read_only,
    };
    let host = report.host.map(|host| HostCondition {
        disks: host.disks.into_iter().take(REPORTED_DISKS_MAX).map(disk).collect(),
        certificate_expires_at: host.certificate_expires_at,
        uncertified_host: host.uncertified_host,
    });
    let tasks = report.tasks.into_iter().take(REPORTED_TASKS_MAX).map(|task| {
        let framework_id = id("framework_id", FrameworkId::parse(task.framework_id))?;
        let executor_id = id("executor_id", ExecutorId::parse(task.executor_id))?;
        let usage = TaskUsage { milli_cpus: task.milli_cpus, memory_bytes: task.memory_bytes };
        Ok((ExecutorName { framework_id, executor_id }, usage))
    });
    let volumes = volumes.collect::<Result<_, InvalidWire>>()?;
    let tasks = tasks.collect::<Result<_, InvalidWire>>()?;
    Ok(Arc::new(Measurements { volumes, host, tasks }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_survives_the_wire() {
        let usage = VolumeUsage {
            bytes: 1,
            inodes: 2,
            available_bytes: Some(0),
            available_inodes: None,
            enforcement: Enforcement::Quota,
            is_partial: true,
        };
        let name = (Role::parse("a/b").unwrap(), VolumeId::parse("v1").unwrap());
        let host = HostCondition {
            disks: vec![
                DiskCondition {
                    path: "/work".to_owned(),
                    used_percent: Some(0),
                    free_bytes: Some(0),
                    is_read_only: true,
                },
                DiskCondition { path: "/ssd".to_owned(), ..DiskCondition::default() },
            ],
            certificate_expires_at: Some(7),
            uncertified_host: Some("a1".to_owned()),
        };
        for host in [None, Some(host)] {
            let executor = ExecutorName {
                framework_id: FrameworkId::parse("f").unwrap(),
                executor_id: ExecutorId::parse("db-0.1.7").unwrap(),
            };
            let tasks = [(executor, TaskUsage { milli_cpus: 3, memory_bytes: 4 })].into();
            let report =
                Arc::new(Measurements { volumes: [(name.clone(), usage)].into(), host, tasks });
            assert_eq!(from_wire(to_wire(&report)), Ok(report));
        }
    }
}
