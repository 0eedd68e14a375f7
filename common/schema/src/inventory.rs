//! Reservations and volumes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::resource::{Label, ReservationType, Resource};

/// Everything on an agent under one stack of reservations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Reservation {
    /// An id that stays the same when the amounts change.
    pub reservation_id: String,
    /// The agent.
    pub agent_id: String,
    /// The agent's host name.
    pub hostname: String,
    /// The agent's reachability.
    pub agent_state: AgentState,
    /// The owning role, at the top of the reservation stack.
    pub role: String,
    /// The kind of the top reservation.
    #[serde(rename = "type")]
    pub kind: ReservationType,
    /// The principal that reserved it.
    pub principal: Option<String>,
    /// The framework that made the whole reservation, if a single one did.
    pub framework_id: Option<String>,
    /// Seconds until the lease expires, if there is one.
    pub expires_in: Option<f64>,
    /// The labels of the top reservation.
    pub labels: Vec<Label>,
    /// Totals by resource name. Includes the disk of volumes; a shared volume counts once.
    pub quantities: BTreeMap<String, f64>,
    /// Whether the agent has checkpointed the reservation as shown.
    pub confirmed: bool,
    /// The names of the volumes in the reservation.
    pub volumes: Vec<String>,
    /// The resources, in the form that operations take.
    pub resources: Vec<Resource>,
}

string_enum! {
    /// The resources of an unreachable or unregistered agent are kept, and cannot be changed, until
    /// it returns.
    AgentState {
        Registered = "registered",
        Unreachable = "unreachable",
        Unregistered = "unregistered",
    } else Unreachable
}

/// A persistent volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Volume {
    /// Its full name, `<agent>/<role>/<id>`.
    pub volume: String,
    /// Its persistence id.
    pub id: String,
    /// The agent.
    pub agent_id: String,
    /// The agent's host name.
    pub hostname: String,
    /// The agent's reachability.
    pub agent_state: AgentState,
    /// The owning role.
    pub role: String,
    /// The reservation that contains it.
    pub reservation_id: String,
    /// The principal that created it.
    pub creator: Option<String>,
    /// The framework that created it.
    pub framework_id: Option<String>,
    /// The labels of the volume's reservation.
    pub labels: Vec<Label>,
    /// The size in MB.
    pub size: f64,
    /// The measured usage.
    #[serde(flatten)]
    pub usage: VolumeUsage,
    /// Whether several tasks may use it at once.
    pub shared: bool,
    /// The path at which tasks see it.
    pub container_path: Option<String>,
    /// The kind of its disk.
    pub disk_type: DiskType,
    /// Whether the agent has checkpointed the volume as shown.
    pub confirmed: bool,
    /// Whether the volume's directory is missing or was replaced.
    pub unavailable: bool,
    /// Whether the volume is protected from DESTROY.
    pub protected: bool,
    /// The move that has locked the volume or left it behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub move_id: Option<u64>,
    /// Whether it is the incomplete copy of a move or restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incoming: bool,
    /// Whether a recovery has replaced it. It is kept until an operator decides.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
    /// Seconds left to restore the volume, while it is in the trash.
    pub restorable_for: Option<f64>,
    /// The volume, in the form that operations take.
    pub resource: Resource,
}

string_enum! {
    /// The kind of a volume's disk. `ROOT` holds the agent's work directory.
    DiskType {
        Root = "ROOT",
        Path = "PATH",
        Mount = "MOUNT",
        Block = "BLOCK",
        Raw = "RAW",
    }
}

/// The usage of a volume. All fields are null until its agent has reported to this leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VolumeUsage {
    /// The space in use.
    pub used_mb: Option<f64>,
    /// The number of files and directories.
    pub used_inodes: Option<u64>,
    /// The space in use, relative to the size.
    pub used_percent: Option<u64>,
    /// The space that can still be written. Null without a hard limit.
    pub available_mb: Option<f64>,
    /// The number of files that can still be created.
    pub available_inodes: Option<u64>,
    /// The kind of hard limit: `none`, `image` or `quota`.
    pub enforcement: Option<String>,
    /// Whether the volume has too many files to count, so that the figures are lower bounds.
    pub usage_partial: Option<bool>,
}

string_enum! {
    /// The direction in which a volume's data is copied.
    VolumeAccess {
        Export = "export",
        Import = "import",
    }
}

/// The permission to export or import one volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VolumeTicket {
    /// The value of `Holdfast-Ticket` for the agent. It is valid once, for one minute.
    pub ticket: String,
}

views! {
    /// An agent's response to the import of a volume.
    ImportSummary { entries: u64, bytes: u64, unowned: u64, skipped_attributes: u64 }
}
