//! Searches over flat summaries.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::security::AuditRecord;

string_enum! {
    /// The lists that can be searched.
    SearchKind {
        Agents = "agents",
        Roles = "roles",
        Reservations = "reservations",
        Volumes = "volumes",
        Operations = "operations",
        Frameworks = "frameworks",
        Tasks = "tasks",
        Audit = "audit",
    }
}

/// One page of search results.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SearchPage {
    /// The number of matches on all pages. Null for the audit log.
    pub total: Option<usize>,
    /// The matches on this page. Their fields depend on the kind.
    #[schema(value_type = Vec<Object>)]
    pub items: Vec<Value>,
    /// The fields named in `sum`, added up over all matches.
    pub sums: BTreeMap<String, f64>,
    /// For the audit log, the value of `from` that continues the search.
    pub next: Option<String>,
}

/// A [`SearchPage`] with typed items and sums.
#[derive(Debug, Default, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of `SearchPage`")]
pub struct Found<T, S = IgnoredAny> {
    pub total: Option<usize>,
    pub items: Vec<T>,
    pub sums: Option<S>,
    pub next: Option<String>,
}

/// An item of a search, with the fields that the web UI and the doctor read.
pub trait Row: DeserializeOwned {
    /// The list that has such items.
    const KIND: SearchKind;
}

views! {
    /// An agent, or the sums over agents.
    AgentRow in Agents {
        id: String, hostname: String, state: String, connected: bool, unavailable_volumes: usize,
        tasks: f64, cpus: f64, mem: f64, disk: f64, gpus: f64, #[serde(flatten)] shares: Shares,
    }
    /// A role. Each guarantee and limit has the form `cpus:2`.
    RoleRow in Roles {
        name: String, parent: Option<String>, weight: f64, guarded: bool,
        guarantees: Vec<String>, limits: Vec<String>,
        consumed_cpus: f64, consumed_mem: f64, consumed_disk: f64, #[serde(flatten)] shares: Shares,
    }
    /// The reserved and used amounts of an agent or a role.
    Shares {
        reserved_cpus: f64, reserved_mem: f64, reserved_disk: f64, reserved_gpus: f64,
        used_cpus: f64, used_mem: f64, used_disk: f64, used_gpus: f64,
    }
    /// A reservation.
    ReservationRow in Reservations {
        reservation_id: String, agent_id: String, hostname: String, role: String,
        principal: Option<String>, labels: Vec<String>, cpus: f64, mem: f64, disk: f64, ports: f64,
    }
    /// A volume.
    VolumeRow in Volumes {
        id: String, agent_id: String, hostname: String, role: String, state: String,
        labels: Vec<String>, size: f64, used_percent: Option<u64>,
    }
    /// An operation on an agent.
    OperationRow in Operations {
        id: String, r#type: String, state: String, agent_id: String, hostname: Option<String>,
        role: Option<String>, principal: Option<String>, submitted_at: f64,
        volumes: Vec<String>, resources: Vec<String>,
    }
    /// A framework.
    FrameworkRow in Frameworks {
        id: String, name: String, state: String, user: String, principal: Option<String>,
        hostname: String, roles: Vec<String>, suppressed_roles: Vec<String>,
        tasks: u64, subscribed_at: f64, failover_timeout: f64,
    }
    /// A task.
    TaskRow in Tasks {
        id: String, name: String, state: String, role: String, message: Option<String>,
        framework: String, framework_id: String, agent_id: String, hostname: Option<String>,
        launched_at: f64, volumes: Vec<String>, cpus: f64, mem: f64,
    }
}

/// An item of a search in the audit log.
#[derive(Debug, Deserialize)]
pub struct AuditRow {
    /// The value of `from` that finds it.
    pub id: String,
    /// Whether a list in the record was cut.
    pub truncated: bool,
    /// The record.
    #[serde(flatten)]
    pub record: AuditRecord,
}

impl Row for AuditRow {
    const KIND: SearchKind = SearchKind::Audit;
}
