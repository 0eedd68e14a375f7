//! Bodies with only the keys of release 0.2.0. The client crate exports these types under their
//! released names. Callers write literals of them, so they never get another field.
#![expect(missing_docs, reason = "the full types document the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    AgentState, Digest, DiskType, HealthCheck, InstanceExit, InstanceState, KeptVolume, Label,
    Leader, Member, Placement, Quarantine, RaftRole, Resource, ServiceResources, ServiceState,
    ServiceUri, ServiceVolume, VolumeUsage,
};

/// A part of the [full type](crate::ServiceDefinition).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceDefinition {
    pub name: String,
    pub role: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uris: Vec<ServiceUri>,
    pub resources: ServiceResources,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<ServiceVolume>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_peers: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_grace: Option<String>,
}

/// A part of the [full type](crate::ServiceList).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceList {
    pub services: Vec<ServiceStatus>,
}

/// A part of the [full type](crate::ServiceStatus).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceStatus {
    pub name: String,
    pub role: String,
    pub principal: Option<String>,
    pub revision: u64,
    pub framework_id: String,
    pub state: ServiceState,
    pub reason: Option<String>,
    pub desired: u32,
    pub running: usize,
    pub ready: usize,
    pub definition: ServiceDefinition,
    pub instances: Vec<InstanceStatus>,
    pub kept_volumes: Vec<KeptVolume>,
}

/// A part of the [full type](crate::InstanceStatus).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InstanceStatus {
    pub name: String,
    pub index: u32,
    pub state: InstanceState,
    pub healthy: bool,
    pub up_to_date: bool,
    pub agent_id: Option<String>,
    pub host: Option<String>,
    pub ports: BTreeMap<String, u64>,
    pub task_id: Option<String>,
    pub volumes: Vec<String>,
    pub reason: Option<String>,
    pub failures: u32,
    pub last_exit: Option<InstanceExit>,
}

/// A part of the [full type](crate::MovePreview).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MovePreview {
    pub dry_run: bool,
    pub from: String,
    pub to: String,
}

/// A part of the [full type](crate::Server).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Server {
    pub id: u64,
    pub role: RaftRole,
    pub term: u64,
    pub leader: Option<Leader>,
    pub members: Vec<Member>,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    pub digest: Digest,
    pub cluster_id: Option<String>,
    pub advertise: String,
    pub disk_stalled_seconds: Option<f64>,
    pub disk_full: bool,
    pub fsync_p99_seconds: Option<f64>,
    #[serde(default)]
    pub election_timeout_seconds: f64,
    pub time: f64,
    pub quarantine: Option<Quarantine>,
    pub compared: Option<u64>,
    pub divergences: u64,
    pub version: String,
    pub level: u32,
    pub level_known: u32,
}

/// A part of the [full type](crate::Volume).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Volume {
    pub volume: String,
    pub id: String,
    pub agent_id: String,
    pub hostname: String,
    pub agent_state: AgentState,
    pub role: String,
    pub reservation_id: String,
    pub creator: Option<String>,
    pub framework_id: Option<String>,
    pub labels: Vec<Label>,
    pub size: f64,
    #[serde(flatten)]
    pub usage: VolumeUsage,
    pub shared: bool,
    pub container_path: Option<String>,
    pub disk_type: DiskType,
    pub confirmed: bool,
    pub unavailable: bool,
    pub protected: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_id: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incoming: bool,
    pub restorable_for: Option<f64>,
    pub resource: Resource,
}
