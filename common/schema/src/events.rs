//! The lines of `GET /api/v1/events`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::resource::Resource;

/// One line of the event stream. Keys that do not apply to its type are absent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Event {
    /// The kind of change, such as `VOLUME_UPDATED`. New versions add kinds.
    #[serde(rename = "type")]
    #[schema(value_type = String)]
    pub kind: EventKind,
    /// The value of `after` that resumes the stream after this line.
    pub cursor: String,
    /// The Unix time of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<f64>,
    /// The agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent_id: Option<String>,
    /// The framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework_id: Option<String>,
    /// The task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<String>,
    /// The id for `/api/v1/operations`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation_id: Option<String>,
    /// The expiring reservation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservation_id: Option<String>,
    /// The role of the quota or the resources. Absent if they have several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The kind of operation or safeguard, such as `CREATE` or `TRASH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The state of the task or operation. Agents and frameworks are `ACTIVE` or `INACTIVE`.
    /// A removed agent is `UNREACHABLE`, `UNREGISTERED`, `GONE` or `SUPERSEDED` by a new id.
    /// A copy has its state in the volume's record, or `destroyed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// The explanation of the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The seconds until the reservation is released, or the trashed volumes are destroyed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<f64>,
    /// The ids of the volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The uid of the volume. Absent if there are several, and below feature level 18.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The uids of the volumes, each under its `ROLE/ID`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub uids: BTreeMap<String, String>,
    /// Whether the copy waits for an import.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits_import: Option<bool>,
    /// The cause of the loss, as in the volume's record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The resources that the agent no longer has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<Resource>,
    /// The resources that replace them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<Resource>,
    /// The keys of newer masters.
    #[serde(flatten)]
    pub other: BTreeMap<String, Value>,
}

open_enum! {
    /// The type of an event.
    EventKind {
        Subscribed = "SUBSCRIBED": "The first line of each stream.",
        Heartbeat = "HEARTBEAT": "The master is alive.",
        ReservationUpdated = "RESERVATION_UPDATED": "Resources were reserved or released.",
        ReservationExpiring = "RESERVATION_EXPIRING": "A lease will end unless it is renewed.",
        VolumeUpdated = "VOLUME_UPDATED":
            "Volumes were created, adopted, resized, destroyed or lost.",
        VolumesSafeguarded = "VOLUMES_SAFEGUARDED":
            "Volumes were protected, unprotected, trashed or restored.",
        OperationUpdated = "OPERATION_UPDATED": "An operation was accepted or has ended.",
        QuotaUpdated = "QUOTA_UPDATED": "A role's quota was set or removed.",
        TaskAdded = "TASK_ADDED": "A task was launched.",
        TaskUpdated = "TASK_UPDATED": "A task has a new status.",
        AgentAdded = "AGENT_ADDED": "An agent registered.",
        AgentUpdated = "AGENT_UPDATED": "An agent's connection, activation or information changed.",
        AgentRemoved = "AGENT_REMOVED":
            "An agent is unreachable, unregistered or gone, or has a new id.",
        FrameworkAdded = "FRAMEWORK_ADDED": "A framework subscribed for the first time.",
        FrameworkUpdated = "FRAMEWORK_UPDATED": "A framework's connection or information changed.",
        FrameworkRemoved = "FRAMEWORK_REMOVED": "A framework was removed.",
        VolumeCopyUpdated = "VOLUME_COPY_UPDATED":
            "A copy of a volume has another state, or is destroyed.",
        VolumeLossRecorded = "VOLUME_LOSS_RECORDED": "A volume has lost its current copy.",
        VolumeLossCleared = "VOLUME_LOSS_CLEARED": "A loss was confirmed, or the data is back.",
    }
}
