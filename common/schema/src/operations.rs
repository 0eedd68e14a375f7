//! Operations on resources, and transactions of several.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::resource::{Resource, Scalar};

/// Operations that are committed together or not at all.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionRequest {
    /// Later operations see the results of earlier ones.
    #[schema(min_items = 1, max_items = 1024)]
    pub operations: Vec<AgentOperation>,
    /// The `resource_version` that each of these agents must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub if_versions: BTreeMap<String, u64>,
}

/// An operation with its agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AgentOperation {
    /// The agent's full id.
    pub agent_id: String,
    /// The operation.
    #[serde(flatten)]
    pub operation: Operation,
}

/// A Mesos `Offer.Operation` on reservations or volumes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Operation {
    /// Reserves resources.
    Reserve {
        /// The arguments.
        reserve: ResourceList,
    },
    /// Releases reserved resources.
    Unreserve {
        /// The arguments.
        unreserve: ResourceList,
    },
    /// Creates volumes on reserved disk.
    Create {
        /// The arguments.
        create: VolumeList,
    },
    /// Destroys volumes and their data.
    Destroy {
        /// The arguments.
        destroy: VolumeList,
    },
    /// Enlarges a volume.
    GrowVolume {
        /// The arguments.
        grow_volume: Box<GrowVolume>,
    },
    /// Shrinks a volume.
    ShrinkVolume {
        /// The arguments.
        shrink_volume: Box<ShrinkVolume>,
    },
}

/// The arguments of RESERVE and UNRESERVE.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ResourceList {
    /// The resources in their reserved form.
    pub resources: Vec<Resource>,
}

/// The arguments of CREATE and DESTROY.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VolumeList {
    /// The volumes.
    pub volumes: Vec<Resource>,
}

/// The arguments of GROW_VOLUME.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct GrowVolume {
    /// The volume at its current size.
    pub volume: Resource,
    /// Free disk of the same reservation.
    pub addition: Resource,
}

/// The arguments of SHRINK_VOLUME.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ShrinkVolume {
    /// The volume at its current size.
    pub volume: Resource,
    /// The MB to return to the reservation.
    pub subtract: Scalar,
}

/// A committed transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TransactionResponse {
    /// The id for looking up its status.
    pub transaction_id: String,
    /// The ids of its operations, in the order of the request.
    pub operation_ids: Vec<String>,
    /// The new `resource_version` of each agent.
    pub resource_versions: BTreeMap<String, u64>,
}

/// The status of a transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TransactionStatus {
    /// The transaction's id.
    pub transaction_id: String,
    /// Its progress on the agents.
    pub state: TransactionState,
    /// The caller.
    pub principal: Option<String>,
    /// The Unix time of the commit.
    pub submitted_at: f64,
    /// The Unix time at which its last operation ended.
    pub settled_at: Option<f64>,
    /// The number of operations that their agents have not confirmed.
    pub pending: u64,
    /// The operations that failed on their agents.
    pub failed: Vec<String>,
    /// The ids of its operations.
    pub operation_ids: Vec<String>,
    /// The operations whose records are still retained.
    pub operations: Vec<OperationStatus>,
}

string_enum! {
    /// A transaction is partial if only some of its operations failed on their agents.
    TransactionState {
        Committed = "TRANSACTION_COMMITTED",
        Finished = "TRANSACTION_FINISHED",
        Partial = "TRANSACTION_PARTIAL",
        Failed = "TRANSACTION_FAILED",
    } else Committed
}

/// The status of an operation on resources or of a membership change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OperationStatus {
    /// The operation's id.
    pub operation_id: String,
    /// Null for a membership change.
    pub agent_id: Option<String>,
    /// The sequence number of the order on its agent.
    pub seq: Option<u64>,
    /// The kind of operation, such as `RESERVE` or `ADD_SERVER`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its progress.
    pub state: OperationState,
    /// The cause of a failure, or a description of a membership change.
    pub message: Option<String>,
    /// The caller.
    pub principal: Option<String>,
    /// The Unix time of the commit.
    pub submitted_at: f64,
    /// The Unix time at which it ended.
    pub settled_at: Option<f64>,
    /// The transaction that it is part of.
    pub transaction_id: Option<String>,
    /// The requesting framework.
    pub framework_id: Option<String>,
    /// The id that the framework chose.
    pub framework_operation_id: Option<String>,
    /// The resources that it produces.
    pub resources: Vec<Resource>,
}

string_enum! {
    /// An operation is pending until its agent reports the result or is marked gone.
    OperationState {
        Pending = "OPERATION_PENDING",
        Finished = "OPERATION_FINISHED",
        Failed = "OPERATION_FAILED",
        GoneByOperator = "OPERATION_GONE_BY_OPERATOR",
    } else Pending
}

impl TransactionRequest {
    /// Appends operations on one agent.
    #[must_use]
    pub fn on(mut self, agent_id: &str, operations: impl IntoIterator<Item = Operation>) -> Self {
        let on_agent = |operation| AgentOperation { agent_id: agent_id.to_owned(), operation };
        self.operations.extend(operations.into_iter().map(on_agent));
        self
    }
}

impl Operation {
    /// Returns a RESERVE.
    #[must_use]
    pub fn reserve(resources: impl Into<Vec<Resource>>) -> Self {
        Self::Reserve { reserve: ResourceList { resources: resources.into() } }
    }

    /// Returns an UNRESERVE.
    #[must_use]
    pub fn unreserve(resources: impl Into<Vec<Resource>>) -> Self {
        Self::Unreserve { unreserve: ResourceList { resources: resources.into() } }
    }

    /// Returns a CREATE.
    #[must_use]
    pub fn create(volumes: impl Into<Vec<Resource>>) -> Self {
        Self::Create { create: VolumeList { volumes: volumes.into() } }
    }

    /// Returns a DESTROY.
    #[must_use]
    pub fn destroy(volumes: impl Into<Vec<Resource>>) -> Self {
        Self::Destroy { destroy: VolumeList { volumes: volumes.into() } }
    }

    /// Returns a GROW_VOLUME.
    #[must_use]
    pub fn grow(volume: Resource, addition: Resource) -> Self {
        Self::GrowVolume { grow_volume: Box::new(GrowVolume { volume, addition }) }
    }

    /// Returns a SHRINK_VOLUME.
    #[must_use]
    pub fn shrink(volume: Resource, megabytes: f64) -> Self {
        let subtract = Scalar { value: megabytes };
        Self::ShrinkVolume { shrink_volume: Box::new(ShrinkVolume { volume, subtract }) }
    }
}
