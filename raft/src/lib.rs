//! Consensus as a library: one deterministic [`Machine`], replicated between masters.
//!
//! It knows no word of the domain: to it a command is a value that can be encoded. Nothing
//! outside this crate names the consensus library or the database below it.
//!
//! Reading order: [`machine`] (what a caller implements), [`node`] (what a caller uses),
//! [`membership`], [`config`], [`error`], [`status`], [`leadership`], [`env`] (clock, disk, sockets
//! and threads as traits, so that a simulation runs the same code), then the inside: `assembly` and
//! `self_test` and `bootstrap` (how a node starts), `members` and `formation` (whom it may trust),
//! `dismissal` (when it is no member any more), `supervisor`, `types`, `codec`, `levels`,
//! `database`, the log (`log_store`, `log_writer`, `journal`, `log_filler`, `log_rows`,
//! `log_files`), `snapshot`, `partial`, `archive` and `restore` (backups), `offline` and `recover`
//! (a directory that no master has open), `state_machine`, `trail` (what was applied, on record),
//! `quarantine` and `divergence` (masters whose states differ), `building`, `reads`, `failover`,
//! `registry`, `upkeep`, `quorum_loss`, `handover`, `room`, `watchdog`, `network`, and [`runtime`].

/// What of the consensus library's own lines is worth a reader's time, as a filter of `tracing`:
/// none. It calls a task an error that still talks to a core which was told to stop, and whatever
/// really breaks comes back to this crate, which ends the process with a line of its own.
pub const LOG_FILTER: &str = "openraft=off";

pub mod adapter;
mod apply;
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
pub mod status;

mod network;
mod offline;

#[cfg(test)]
mod damage_tests;

pub use adapter::env::Environment;
pub use apply::audit_log::{Recorded, Stretch, verify_trail};
pub use config::{Limits, NodeConfig};
pub use error::{ClusterIdError, FatalError, ProposeError, StartError, Wiped};
pub use health::divergence::Compared;
pub use health::quarantine::Diverged;
pub use leadership::Leadership;
pub use machine::{AppliedBatch, Batch, Chunk, Committed, CorruptSnapshot, Machine};
pub use membership::{Member, MemberChange, MembershipError, Role};
pub use node::Node;
pub use offline::recover::cut_journal;
pub use offline::restore::{Restoration, restore};
pub use offline::{
    Content, Facts, LogEntry, Offline, ReplayError, Salvage, Unappliable, is_initialised, salvage,
};
pub use snapshot::archive::{Archive, BadArchive, Export};
pub use status::{FailoverCounts, PeerStatus, Status, Timing};
