//! The summary of a cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::inventory::VolumeUsage;
use crate::servers::Member;

/// A summary whose size does not grow with the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Overview {
    /// The Raft term.
    pub term: u64,
    /// The last log index included.
    pub applied: u64,
    /// The masters.
    pub members: Vec<Member>,
    /// The number of agents in each state.
    pub agents: AgentCounts,
    /// Operations finished under this leader since its process started. Two samples give a rate.
    pub operations_ended: u64,
    /// Orders that their agents have not confirmed.
    pub orders_pending: usize,
    /// The roles with the largest reservations.
    pub roles: Vec<RoleReservations>,
    /// The number of roles with reservations.
    pub roles_all: usize,
    /// The fullest volumes, fullest first.
    #[serde(default)]
    pub volumes: Vec<VolumeSummary>,
    /// The latest events, oldest first.
    pub events: Vec<EventSummary>,
}

/// Agent counts by state. Each agent counts once.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AgentCounts {
    /// Connected and offered.
    pub active: usize,
    /// Connected but deactivated, draining or drained.
    pub deactivated: usize,
    /// Disconnected, and not yet unreachable.
    pub away: usize,
    /// Unreachable or unregistered.
    pub unreachable: usize,
}

/// The total reserved for one role on all agents.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RoleReservations {
    /// The role.
    pub role: String,
    /// Amounts by resource name.
    pub reserved: BTreeMap<String, f64>,
}

/// The size and usage of one volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VolumeSummary {
    /// Its persistence id.
    pub id: String,
    /// Its role.
    pub role: String,
    /// Its agent.
    pub agent_id: String,
    /// The size in MB.
    pub size: f64,
    /// The measured usage.
    #[serde(flatten)]
    pub usage: VolumeUsage,
}

/// A one-line summary of an event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EventSummary {
    /// Its cursor in the event stream.
    pub place: String,
    /// Unix time in seconds.
    pub time: u64,
    /// The event's type, such as `TASK_ADDED`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The id of the affected object.
    pub about: String,
    /// A short description.
    pub detail: String,
}
