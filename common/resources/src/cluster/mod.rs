//! Cluster-level types shared by the master, the agent and the CLI.
//!
//! - `attribute`: the attributes of agents
//! - `capability`: agent and framework capabilities
//! - `compatibility`: allowed changes to an agent's configuration
//! - `machine`: machines and maintenance schedules
//! - `members`: Raft membership changes and their errors
//! - `quota`, `weight`: per-role allocation settings

pub mod attribute;
pub mod capability;
pub mod compatibility;
pub mod machine;
pub mod members;
pub mod quota;
pub mod weight;
