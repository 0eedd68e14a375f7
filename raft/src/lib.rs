//! Raft consensus as a library: replicates one deterministic [`Machine`] between masters.
//!
//! Commands are opaque serializable values; the crate has no domain knowledge. It is built on
//! openraft and redb, and no other crate depends on either through it. A caller implements
//! [`Machine`] and drives it through [`Node`]. A proposed batch is appended to the log, replicated
//! to a quorum, applied on every replica, and then answered.
//!
//! Public modules:
//!
//! - `machine`, `node`: the state machine trait and the handle to the local replica
//! - `config`, `error`, `status`: settings and limits, error types, monitoring data
//! - `progress`: the stages of a write, and their stalls
//! - `membership`: cluster formation and membership changes
//! - `leadership`: leader tracking, fast failover and leadership transfer
//! - `adapter`: openraft types, encodings, and the disk, network and thread traits that let a
//!   simulation run the same code
//!
//! Internal modules:
//!
//! - `lifecycle`: startup, background tasks and shutdown
//! - `log`: the Raft log, a write-ahead journal in front of a database
//! - `apply`: applying committed entries, linearizable reads and the audit log
//! - `snapshot`: snapshot storage, transfer and backups
//! - `network`: gRPC between peers
//! - `health`: the rule of progress, full disks and detection of diverged replicas
//! - `hash`: SHA-256
//! - `offline`: inspection, recovery and restore of a stopped master's work directory

/// A `tracing` filter that disables openraft's own logging. openraft logs errors during a normal
/// shutdown, when a task still uses the stopped core. Real failures are returned to this crate,
/// which logs them and exits.
pub const LOG_FILTER: &str = "openraft=off";

pub mod adapter;
mod apply;
mod hash;
mod health;
mod lifecycle;
mod log;
pub mod machine;
pub mod node;
mod snapshot;

pub mod membership;

pub mod config;
pub mod error;
pub mod leadership;
pub mod progress;
pub mod status;

mod network;
mod offline;

#[cfg(test)]
mod damage_tests;

pub use adapter::env::Environment;
pub use apply::audit_log::{AuditEntry, AuditRange, EncodedAuditEntry, verify_audit_log};
pub use apply::levels::encode_command;
pub use config::{Limits, NodeConfig, PeerAddresses};
pub use error::{ClusterIdError, Damage, FatalError, ProposeError, StartError, Wiped};
pub use health::divergence::ComparisonStats;
pub use health::quarantine::Divergence;
pub use leadership::Leadership;
pub use log::damage::file_in_use;
pub use machine::{AppliedBatch, Batch, Chunk, Committed, CorruptSnapshot, Machine, Section};
pub use membership::{Member, MemberChange, MembershipError, PeerProbe, Role};
pub use network::MemberCallHandler;
pub use node::Node;
pub use offline::directory::WorkDir;
pub use offline::recover::truncate_journal;
pub use offline::restore::{RestoreTarget, restore};
pub use offline::{
    DirectorySummary, EntryContent, LogEntry, Offline, ReplayError, Salvage, UnappliableEntry,
    is_initialised, salvage,
};
pub use progress::{Progress, Pulse, Reason, Stage, Stall};
pub use snapshot::archive::{Archive, ArchiveError, Export};
pub use status::{FailoverCounts, PeerStatus, Status, Timing};
