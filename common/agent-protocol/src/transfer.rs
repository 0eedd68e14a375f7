//! The messages with which the leader has two agents copy the volumes of a move. They are soft
//! state: the leader derives each agent's transfers from the replicated moves, and an agent repeats
//! its reports for as long as it has a transfer.

use std::fmt;

use resources::resource::Resource;
use serde::{Deserialize, Serialize};

/// The start of the ids of the operations that a job orders, apart from those with `FILL_PREFIX`.
pub const JOB_PREFIX: &str = "move-";

/// The id of a job, and of the backup that it stores, from 1. Moves and backup jobs share one
/// sequence, because both lock resources under their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobId(pub u64);

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The protocol of an agent's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scheme {
    /// Plain HTTP.
    Http,
    /// HTTP over TLS.
    Https,
}

/// The random text with which the target of a move authenticates to its source.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// One agent's part in one pass of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The move.
    pub move_id: JobId,
    /// Counts the passes of the move, from 1.
    pub pass: u32,
    /// Whether no task can change the source during this pass.
    pub is_final: bool,
    /// Whether this agent is the source of a final pass, and must record that in its stamps.
    pub stamps_source: bool,
    /// The move's secret.
    pub secret: Secret,
    /// This agent's copies of the volumes. Both agents get them in the same order.
    pub volumes: Vec<Resource>,
    /// The agent that serves the data. `None` on the source.
    pub source: Option<Source>,
}

/// The agent from which a target copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The protocol of its port.
    pub scheme: Scheme,
    /// Its `host:port`.
    pub address: String,
    /// The rate limit, if any.
    pub bytes_per_second: Option<u64>,
}

/// The progress of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferReport {
    /// The move.
    pub move_id: JobId,
    /// The pass that the agent works on.
    pub pass: u32,
    /// Bytes that the target has received in this pass.
    pub bytes: u64,
    /// The state of the pass.
    pub status: TransferStatus,
}

/// The state of a pass on one agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferStatus {
    /// The source is ready, or the target is copying.
    Running,
    /// The last attempt failed with this error, and the target tries again.
    Retrying(String),
    /// The target's copy is verified and durable.
    Done,
    /// The pass cannot succeed, for this reason.
    Failed(String),
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_final { "final pass" } else { "pass" };
        write!(f, "move {} {kind} {}", self.move_id, self.pass)?;
        self.source.as_ref().map_or(Ok(()), |source| write!(f, " from {}", source.address))
    }
}

impl fmt::Display for TransferReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "move {} pass {}: {:?}", self.move_id, self.pass, self.status)
    }
}
