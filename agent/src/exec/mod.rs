//! Runs executors and tasks. Each executor has a supervisor process that outlives the agent, so
//! tasks survive agent restarts and upgrades.
//!
//! - `runner/`: the agent's side, which starts, recovers and monitors supervisors
//! - `supervisor/`: the supervisor process
//!
//! Tasks are separated by user and file permissions only; there are no cgroups or images.

pub(crate) mod runner;
pub(crate) mod supervisor;
