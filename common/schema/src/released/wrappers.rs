//! The types and methods of release 0.4.0 that `versioned!` does not generate. Most wrap a type of
//! 0.3.0 to add keys to it.
#![expect(missing_docs, reason = "the current types document the fields and methods")]

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::{
    Backup, BackupHealth, Diagnostics, InstanceCause, InstanceStatus, KeptVolume, MemberCommands,
    PrimaryCheck, Remedy, RestoreStatus, ServiceDefinition, ServiceState, ServiceStatus, Step,
    Steps, VolumeCopies,
};

/// The value of a variable or an argument.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
#[non_exhaustive]
pub enum ServiceValue {
    /// Text that is used as written.
    Plain(String),
    /// Text that is rendered at each start.
    Template {
        /// The template's source.
        template: String,
    },
    /// The value of a secret. An argument cannot be one.
    Secret {
        /// The secret's name.
        secret: String,
    },
}

/// A service file in its canonical form, with the keys of 0.4.0.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ExtendedDefinition {
    #[serde(flatten)]
    pub base: ServiceDefinition,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("10s"))]
    pub min_ready: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub primary: Option<PrimaryCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub members: Option<MemberCommands>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scratch: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement_hosts: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("168h"))]
    pub backup_verify_every: Option<String>,
}

impl ExtendedDefinition {
    #[must_use]
    pub fn to_file(&self) -> Value {
        let current = serde_json::from_value::<crate::ServiceDefinition>(json!(self));
        current.expect("a released key keeps its type").to_file()
    }
}

impl ServiceDefinition {
    #[must_use]
    pub fn to_file(&self) -> Value {
        ExtendedDefinition { base: self.clone(), ..ExtendedDefinition::default() }.to_file()
    }
}

/// A service with its instances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ServiceStatus)]
pub struct ServiceStatusWith<D> {
    pub name: String,
    pub dns_name: Option<String>,
    pub role: String,
    pub principal: Option<String>,
    pub revision: u64,
    pub framework_id: String,
    pub state: ServiceState,
    pub reason: Option<String>,
    #[serde(default)]
    pub stopped: bool,
    #[serde(default)]
    pub settled: bool,
    pub desired: u32,
    pub running: usize,
    pub ready: usize,
    #[schema(value_type = ServiceDefinition)]
    pub definition: D,
    pub instances: Vec<InstanceStatus>,
    pub kept_volumes: Vec<KeptVolume>,
}

impl<D> ServiceStatusWith<D> {
    #[must_use]
    pub const fn shown_state(&self) -> &'static str {
        if self.stopped { "stopped" } else { self.state.as_str() }
    }
}

impl InstanceStatus {
    pub const RECONNECTING: &str = crate::InstanceStatus::RECONNECTING;

    #[must_use]
    pub const fn shown_state(&self) -> &'static str {
        if self.stopped { "stopped" } else { self.state.as_str() }
    }
}

/// A service with its instances, and with the keys of 0.4.0.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ServiceReport {
    #[serde(flatten)]
    #[schema(value_type = ServiceStatus)]
    pub status: ServiceStatusWith<ExtendedDefinition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primaries: Option<Vec<String>>,
}

impl ServiceReport {
    #[must_use]
    pub const fn new(
        status: ServiceStatusWith<ExtendedDefinition>,
        primaries: Option<Vec<String>>,
    ) -> Self {
        Self { status, primaries }
    }

    #[must_use]
    pub fn shown_primary(&self) -> Option<String> {
        Some(match &self.primaries.as_ref()?[..] {
            [] => "none passes the check".to_owned(),
            [one] => format!("{one}, as primary.{}.holdfast", self.status.name),
            all => format!("none, because several pass the check: {}", all.join(", ")),
        })
    }
}

impl From<ServiceReport> for ServiceStatus {
    #[rustfmt::skip]
    fn from(report: ServiceReport) -> Self {
        let ServiceStatusWith {
            name, dns_name, role, principal, revision, framework_id, state, reason, stopped,
            settled, desired, running, ready, definition, instances, kept_volumes,
        } = report.status;
        Self {
            name, dns_name, role, principal, revision, framework_id, state, reason, stopped,
            settled, desired, running, ready, definition: definition.base, instances, kept_volumes,
        }
    }
}

/// The services that the caller may view, with the keys of 0.4.0.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceReportList {
    pub services: Vec<ServiceReport>,
}

/// A complete backup of one instance, with the keys of 0.4.0.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BackupRecord {
    #[serde(flatten)]
    pub base: Backup,
    pub proven_at: Option<f64>,
    pub proof_error: Option<String>,
    pub health: Option<String>,
    pub cluster_id: Option<String>,
    #[serde(default)]
    pub foreign: bool,
}

impl From<Backup> for BackupRecord {
    fn from(base: Backup) -> Self {
        Self {
            base,
            proven_at: None,
            proof_error: None,
            health: None,
            cluster_id: None,
            foreign: false,
        }
    }
}

impl Deref for BackupRecord {
    type Target = Backup;

    fn deref(&self) -> &Backup {
        &self.base
    }
}

/// The state of the backups of one instance, with the keys of 0.4.0.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the findings are independent")]
pub struct BackupStatus {
    #[serde(flatten)]
    pub base: BackupHealth,
    pub expects_proof: bool,
    pub proven_captured_at: Option<f64>,
    pub unproven: Option<String>,
    pub unreadable: bool,
    pub target_error: Option<String>,
    pub probing: bool,
    pub paused: bool,
    pub rivals: Vec<u64>,
}

impl BackupStatus {
    #[must_use]
    pub const fn lacks_backup(&self) -> bool {
        self.expects_proof && self.base.captured_at.is_none()
    }
}

impl Deref for BackupStatus {
    type Target = BackupHealth;

    fn deref(&self) -> &BackupHealth {
        &self.base
    }
}

/// What waits after a restore of the masters, with evidence and advice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct RestoreReport {
    #[serde(flatten)]
    pub status: RestoreStatus,
    #[serde(default)]
    pub volumes: Vec<VolumeCopies>,
    #[serde(default)]
    #[schema(value_type = Vec<Step>)]
    pub steps: Steps,
}

impl RestoreReport {
    #[must_use]
    pub const fn new(status: RestoreStatus, volumes: Vec<VolumeCopies>, steps: Steps) -> Self {
        Self { status, volumes, steps }
    }
}

/// [`Diagnostics`] with the keys that were added after release 0.3.0.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DiagnosticsReport {
    #[serde(flatten)]
    pub basic: Diagnostics,
    pub remedies: Option<Vec<Remedy>>,
    #[serde(default)]
    pub causes: BTreeMap<String, InstanceCause>,
}
