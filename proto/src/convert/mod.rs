//! Converts between wire messages and domain types. Syntax is validated here, once; the semantics
//! of an operation are checked by `resources::operation::validate` and the state machine.
//!
//! - `resource`, `operation`, `attribute`: resources, operations and agent attributes
//! - `domain`: fault domains
//! - `framework`, `task`, `status`: frameworks, tasks and their statuses
//! - `offer`, `scheduler`: offers and the fields of scheduler calls
//! - `quota`, `maintenance`: quota, weights and maintenance schedules
//! - `agent`: the master-agent protocol
//! - `mesos_checkpoint`: the files in the work directory of a Mesos agent
//! - `render`: fast serialization of tasks and agents for large responses

pub mod agent;
pub mod attribute;
pub mod domain;
pub mod framework;
pub mod maintenance;
pub mod mesos_checkpoint;
pub mod offer;
pub mod operation;
pub mod quota;
pub mod render;
pub mod resource;
pub mod scheduler;
pub mod status;
pub mod task;

use thiserror::Error;

use resources::cluster::weight::InvalidWeight;
use resources::operation::validate::InvalidResource;
use resources::types::id::InvalidId;
use resources::types::truncate;

use crate::convert::attribute::InvalidAttribute;

/// An invalid message. Retrying cannot help. Errors that Mesos also has use its wording.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum InvalidWire {
    /// A required field is missing.
    #[error("Expecting '{0}' to be present")]
    Absent(&'static str),
    /// The agent id is malformed.
    #[error("No agent found with specified ID")]
    AgentId(#[source] InvalidId),
    /// An id is malformed.
    #[error("invalid '{field}': {source}")]
    Id {
        /// The field name.
        field: &'static str,
        /// The parse error.
        source: InvalidId,
    },
    /// A resource in a list is invalid.
    #[error("invalid '{field}[{index}]': {source}")]
    Element {
        /// The name of the list.
        field: &'static str,
        /// The resource's index.
        index: usize,
        /// The validation error.
        source: InvalidResource,
    },
    /// A single resource is invalid.
    #[error("invalid '{field}': {source}")]
    Resource {
        /// The field name.
        field: &'static str,
        /// The validation error.
        source: InvalidResource,
    },
    /// An attribute is invalid.
    #[error("invalid 'attributes[{index}]': {source}")]
    Attribute {
        /// The attribute's index.
        index: usize,
        /// The validation error.
        source: InvalidAttribute,
    },
    /// An amount is not finite or exceeds `Scalar::MAX`.
    #[error("'{field}' is {}, which is no amount", truncate::number(*value))]
    Amount {
        /// The field name.
        field: &'static str,
        /// The rejected value.
        value: f64,
    },
    /// An amount in a map is negative, not finite or too large.
    #[error(
        "'{field}' of '{}' is {}, which is no amount",
        truncate::text(name),
        truncate::number(*value)
    )]
    AmountOf {
        /// The field name.
        field: &'static str,
        /// The resource name.
        name: String,
        /// The rejected value.
        value: f64,
    },
    /// A resource is not valid as a guarantee.
    #[error("invalid 'guarantee[{index}]': {reason}")]
    Guarantee {
        /// The resource's index.
        index: usize,
        /// The violated rule.
        reason: &'static str,
    },
    /// A weight is invalid.
    #[error("{0}")]
    Weight(#[source] InvalidWeight),
    /// The operation type is not supported here.
    #[error("operation type {kind} is not supported")]
    OperationType {
        /// The type's name.
        kind: &'static str,
    },
    /// The peer uses another protocol version.
    #[error("protocol version {found}, this side speaks {}", agent::PROTOCOL_VERSION)]
    ProtocolVersion {
        /// The peer's version.
        found: u32,
    },
    /// An enum number is unknown.
    #[error("'{field}' is {found}, which is no value of it")]
    Enumerator {
        /// The field name.
        field: &'static str,
        /// The unknown number.
        found: i32,
    },
    /// A status UUID does not have 16 bytes.
    #[error("'uuid' has {bytes} bytes, not 16")]
    Uuid {
        /// Its length.
        bytes: usize,
    },
    /// An embedded message cannot be decoded.
    #[error("'{field}' holds no message: {reason}")]
    Undecodable {
        /// The field name.
        field: &'static str,
        /// The decoding error.
        reason: String,
    },
    /// A role is invalid.
    #[error("invalid '{field}': {source}")]
    Role {
        /// The field name.
        field: &'static str,
        /// The parse error.
        source: resources::types::role::InvalidRole,
    },
    /// A digest of the wrong length.
    #[error("'resources_digest' has {bytes} bytes, not 16")]
    Digest {
        /// Its length.
        bytes: usize,
    },
    /// A port beyond 65535.
    #[error("'port' is {found}, more than 65535")]
    Port {
        /// The rejected port.
        found: u32,
    },
}
