//! Long-running jobs: moves and purges.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::resource::Resource;

/// Moves either `volume` or `instance` to another agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartMove {
    /// A volume that belongs to no service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeName>,
    /// An instance of a service, such as `cache-0`, with all its volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The target agent. By default, the one with the most unreserved disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// A limit on the rate of the copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 65536)]
    pub bytes_per_second: Option<u64>,
    /// The time for which the source's copy stays in the trash. The default is one day.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(examples("30s"))]
    pub grace: Option<String>,
}

/// Identifies a volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VolumeName {
    /// Its agent.
    pub agent_id: String,
    /// Its role.
    pub role: String,
    /// Its persistence id.
    pub id: String,
}

/// The dry run of a move that would be accepted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MovePreview {
    /// Always true.
    pub dry_run: bool,
    /// The source agent.
    pub from: String,
    /// The target agent.
    pub to: String,
}

/// The status of a move.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MoveStatus {
    /// The move's id.
    pub move_id: u64,
    /// Its phase.
    pub state: MoveState,
    /// The role of the volumes.
    pub role: String,
    /// The instance of a service that moves.
    pub instance: Option<String>,
    /// The ids of the volumes.
    pub volumes: Vec<String>,
    /// The source agent.
    pub from: String,
    /// The target agent.
    pub to: String,
    /// The caller.
    pub principal: Option<String>,
    /// The rate limit.
    pub bytes_per_second: Option<u64>,
    /// The total over all passes.
    pub copied_bytes: u64,
    /// The cause of a failure or delay.
    pub reason: Option<String>,
    /// The start, in Unix seconds.
    pub started_at: f64,
    /// The Unix time at which the instance was stopped.
    pub stopped_at: Option<f64>,
    /// The end, in Unix seconds.
    pub ended_at: Option<f64>,
}

string_enum! {
    /// The phases of a move in order, and its three possible ends.
    MoveState {
        Preparing = "PREPARING",
        Copying = "COPYING",
        Stopping = "STOPPING",
        Syncing = "SYNCING",
        Finished = "FINISHED",
        Cancelled = "CANCELLED",
        Failed = "FAILED",
    }
}

/// The scope of a purge: an object with exactly one key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PurgeRequest {
    /// Everything reserved for a role.
    Role(String),
    /// Everything that a framework reserved or created.
    FrameworkId(String),
    /// The reservations that have all these labels.
    Labels(Vec<LabelSelector>),
}

/// Selects by label. Unknown fields are rejected, since a misspelt `value` would widen the scope.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelSelector {
    /// The label's key.
    pub key: String,
    /// The required value. By default any value matches.
    pub value: Option<String>,
}

/// A committed purge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PurgeStarted {
    /// The id for looking up its status.
    pub purge_id: u64,
}

/// The dry run of a purge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PurgePreview {
    /// Always true.
    pub dry_run: bool,
    /// Everything in its scope.
    pub objects: Vec<PurgeItem>,
}

/// The status of a purge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PurgeStatus {
    /// The purge's id.
    pub purge_id: u64,
    /// A description of its scope.
    pub scope: String,
    /// Its progress.
    pub state: PurgeState,
    /// The caller.
    pub principal: Option<String>,
    /// The start, in Unix seconds.
    pub started_at: f64,
    /// The number of volumes destroyed.
    pub destroyed: u64,
    /// The number of resources unreserved.
    pub unreserved: u64,
    /// The number of objects left in place.
    pub kept: u64,
    /// The agents on which the purge is unfinished.
    pub agents: Vec<String>,
    /// The resources for which no order has been issued yet.
    pub objects: Vec<PurgeItem>,
}

string_enum! {
    /// The progress of a purge.
    PurgeState {
        Running = "RUNNING",
        Finished = "FINISHED",
        Cancelled = "CANCELLED",
    }
}

/// A volume or a reserved resource, and what a purge does with it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PurgeItem {
    /// Its agent.
    pub agent_id: String,
    /// The action.
    pub action: PurgeAction,
    /// The reason why the resource is kept or the action is delayed.
    pub reason: Option<String>,
    /// The resource.
    pub resource: Resource,
}

string_enum! {
    /// The action of a purge on one object.
    PurgeAction {
        Destroy = "destroy",
        Unreserve = "unreserve",
        Keep = "keep",
    }
}
