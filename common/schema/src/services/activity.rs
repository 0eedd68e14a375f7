//! The usage and events of services, and their instances as targets for Prometheus.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The usage of the instances that the caller may view.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceUsage {
    /// By service and index, unless `top` is given.
    pub instances: Vec<InstanceUsage>,
}

/// The usage of one instance. A measurement is null until its agent has reported it to this leader.
/// Releases add keys, so end a Rust literal of it with `..Default::default()`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InstanceUsage {
    /// `<service>-<index>`.
    pub name: String,
    /// Its service.
    pub service: String,
    /// The service's role.
    pub role: String,
    /// Whether it runs and passes its health and readiness checks.
    pub healthy: bool,
    /// The CPUs that it used, on average between the last two measurements.
    pub cpus_used: Option<f64>,
    /// The CPUs in its definition.
    pub cpus: f64,
    /// The memory of its processes, without the page cache.
    pub mem_used_bytes: Option<u64>,
    /// The memory in its definition.
    pub mem_bytes: u64,
    /// The space used in its volumes.
    pub disk_used_bytes: Option<u64>,
    /// The size of its volumes.
    pub disk_bytes: u64,
    /// The number of times that it was started again after a failure.
    pub restarts: u64,
    /// The Unix time at which its newest backup was captured.
    pub last_backup_at: Option<f64>,
}

/// The recent events of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceEvents {
    /// From the oldest to the newest.
    pub events: Vec<ServiceEvent>,
}

/// A change to a service or to one of its instances.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceEvent {
    /// Its number within the service, from 1. Gaps are events that were dropped.
    pub number: u64,
    /// Its Unix time.
    pub at: f64,
    /// One word, such as `applied`, `started`, `crashed` or `backup`. Releases add kinds.
    pub kind: String,
    /// Whether it is a failure.
    pub warning: bool,
    /// The instance, unless it concerns the whole service.
    pub instance: Option<String>,
    /// The task that it concerns.
    pub task_id: Option<String>,
    /// The principal who requested it.
    pub principal: Option<String>,
    /// The change and its cause, in one line.
    pub message: String,
}

/// One port of an instance, in the format of Prometheus' HTTP service discovery.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TargetGroup {
    /// One `HOST:PORT`.
    pub targets: Vec<String>,
    /// `instance`, `role`, `service`, `service_address`, `service_instance`, `__meta_holdfast_*`.
    pub labels: BTreeMap<String, String>,
}

/// The targets that the caller may view.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TargetGroups(pub Vec<TargetGroup>);
