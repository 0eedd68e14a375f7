//! Services with only the keys of release 0.2.0. The client crate exports these types under their
//! released names. Callers write literals of them, so they never get another field.
#![expect(missing_docs, reason = "the full types document the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    HealthCheck, InstanceStatus, KeptVolume, Placement, ServiceResources, ServiceState, ServiceUri,
    ServiceVolume,
};

/// A part of the [full type](super::ServiceDefinition).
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

/// A part of the [full type](super::ServiceList).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceList {
    pub services: Vec<ServiceStatus>,
}

/// A part of the [full type](super::ServiceStatus).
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
