//! Cluster-level types shared by the master, the agent and the CLI.
//!
//! - `account`: the principals that are created at run time
//! - `backup`: messages about the backups that agents store and restore
//! - `capability`: agent and framework capabilities
//! - `compatibility`: allowed changes to an agent's configuration
//! - `machine`: machines and maintenance schedules
//! - `members`: Raft membership changes and their errors
//! - `message`: messages between master and agent
//! - `quota`, `weight`: per-role allocation settings
//! - `transfer`: messages about the volumes that agents copy for a move
//! - `usage`: the measured usage of volumes

pub mod account;
pub mod backup;
pub mod capability;
pub mod compatibility;
pub mod machine;
pub mod members;
pub mod message;
pub mod quota;
pub mod transfer;
pub mod usage;
pub mod weight;
