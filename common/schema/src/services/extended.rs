//! Definitions and statuses with the keys that are newer than 0.3.0. Callers write literals of that
//! release's types, which therefore never get another field.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::{ReadyCheck, ServiceDefinition, ServiceStatus, ServiceStatusWith};

/// A service file in its canonical form, with all keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ExtendedDefinition {
    /// The keys of 0.3.0.
    #[serde(flatten)]
    pub base: ServiceDefinition,
    /// The consecutive failures that end readiness. A file writes `failures` under `ready`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_failures: Option<u32>,
    /// The time for which an updated instance must stay healthy before the next one stops.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("10s"))]
    pub min_ready: Option<String>,
    /// The check that only the primary passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub primary: Option<PrimaryCheck>,
    /// The commands that add and remove a member of the database.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub members: Option<MemberCommands>,
    /// The absolute paths of empty directories that all processes of an instance share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scratch: Vec<String>,
    /// The only hosts that may get instances. A file writes `hosts` under `placement`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement_hosts: Vec<String>,
    /// Whether an instance on empty volumes gets its data from the others.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicated: bool,
    /// The time between readings of all data of the newest backup. A file writes `verify_every`
    /// under `backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("168h"))]
    pub backup_verify_every: Option<String>,
}

impl ExtendedDefinition {
    /// Returns the definition as a file has it.
    #[must_use]
    pub fn to_file(&self) -> Value {
        let (base, ready_failures, placement_hosts, backup_verify_every) = Default::default();
        let newer = json!(Self {
            base,
            ready_failures,
            placement_hosts,
            backup_verify_every,
            ..self.clone()
        });
        let mut file = self.base.to_file();
        for (key, value) in newer.as_object().into_iter().flatten() {
            if file.get(key).is_none() {
                file[key] = value.clone();
            }
        }
        if let Some(failures) = self.ready_failures {
            file["ready"]["failures"] = json!(failures);
        }
        if !self.placement_hosts.is_empty() {
            file["placement"]["hosts"] = json!(self.placement_hosts);
        }
        if let Some(every) = &self.backup_verify_every {
            file["backup"]["verify_every"] = json!(every);
        }
        file
    }
}

/// A check with the keys of a readiness check.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PrimaryCheck {
    /// The test and its timing.
    #[serde(flatten)]
    pub check: ReadyCheck,
    /// The consecutive failures after which an instance is no longer the primary. The default is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

/// Shell commands that run on a healthy member, with their subject in `HOLDFAST_MEMBER`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MemberCommands {
    /// Adds a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<String>,
    /// Removes a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leave: Option<String>,
    /// The time limit of one attempt. The default is `1m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
}

/// A service with its instances, and with all keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ServiceReport {
    /// The service.
    #[serde(flatten)]
    #[schema(value_type = ServiceStatus)]
    pub status: ServiceStatusWith<ExtendedDefinition>,
    /// The instances that pass the `primary` check, if the service has one. The primary's name has
    /// an address only if there is exactly one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primaries: Option<Vec<String>>,
}

impl ServiceReport {
    /// Creates a report.
    #[must_use]
    pub const fn new(
        status: ServiceStatusWith<ExtendedDefinition>,
        primaries: Option<Vec<String>>,
    ) -> Self {
        Self { status, primaries }
    }

    /// Describes the primary, if the service has a check for it.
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

/// The services that the caller may view, with all keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceReportList {
    /// The services.
    pub services: Vec<ServiceReport>,
}
