//! Long-running jobs: moves, drains and purges.
//!
//! - `backups.rs`: backups, and the jobs that write and read them

mod backups;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::backups::*;
use crate::resource::Resource;

versioned! {
    mod released_jobs {}

    /// Moves a volume, an instance or a reservation to another agent.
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
    } + {
        /// In place of `volume` or `instance`, the id of a labelled reservation that moves whole.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reservation_id: Option<String>,
    }

    /// The status of a move.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct MoveStatus {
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
    } + {
        /// The reservation that moves whole, by its id on the source.
        pub reservation_id: Option<String>,
        /// While a single volume moves, the rest of its labelled reservation, which stays behind.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub warnings: Vec<String>,
    }

    /// Drains an agent within the disruption budgets of its services.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(deny_unknown_fields)]
    pub struct StartDrain {
        /// The agent.
        pub agent_id: String,
        /// Whether its instances first move to other agents with their volumes. The default is
        /// true.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub move_volumes: Option<bool>,
        /// A limit on the rate of each copy.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(minimum = 65536)]
        pub bytes_per_second: Option<u64>,
        /// The time for which the agent's copies stay in the trash. The default is one day.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("30s"))]
        pub grace: Option<String>,
        /// An upper limit on the kill grace period of the tasks that do not move.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(examples("30s"))]
        pub max_grace_period: Option<String>,
        /// Whether to remove the agent permanently once it is drained.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub mark_gone: bool,
        /// Whether to override the disruption budgets.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub force: bool,
    } + {
        /// Whether the labelled reservations outside services move too, which kills their tasks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub move_reservations: bool,
        /// The agent that takes all moves. By default, the masters choose one for each.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub to: Option<String>,
    }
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
    /// The ports that would get other numbers, and the parts of a reservation that would stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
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
    } else Preparing
}

/// The dry run of a drain that would be accepted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DrainPreview {
    /// Always true.
    pub dry_run: bool,
    /// The target agent of each instance or volume that would move, for the first 64.
    pub targets: BTreeMap<String, String>,
    /// The ports that would get other numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The latest drain of each agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DrainList {
    /// The drains.
    pub drains: Vec<DrainStatus>,
}

/// The status of a drain.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DrainStatus {
    /// The agent.
    pub agent_id: String,
    /// The drain's phase.
    pub state: DrainState,
    /// What it waits for, or the cause of its failure.
    pub reason: Option<String>,
    /// Whether it waits for something other than its own copy or its own tasks.
    pub blocked: bool,
    /// The ids of the moves that it has started.
    pub moves: Vec<u64>,
    /// The instances, volumes and reservations that have yet to move or stop.
    pub remaining: Vec<String>,
    /// The start, in Unix seconds.
    pub started_at: f64,
}

string_enum! {
    /// The phases of a drain in order, and its three possible ends.
    DrainState {
        Moving = "MOVING",
        Stopping = "STOPPING",
        Finished = "FINISHED",
        Cancelled = "CANCELLED",
        Failed = "FAILED",
    } else Moving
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
    } else Running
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
    } else Destroy
}
