//! Runs executors and tasks. Each executor has a supervisor process that outlives the agent, so
//! tasks survive agent restarts and upgrades.
//!
//! - `runner/`: the agent's side, which starts, recovers and monitors supervisors
//! - `supervisor/`: the supervisor process
//! - `extras.rs`: the parts of a plan that only the instances of services have
//! - `isolation/`: cgroups, mounts and the container runtime
//! - `image/`: pulls, caches and collects images
//! - `fetch/`: downloads and extracts a task's URIs
//! - `logs/`: rotates `stdout` and `stderr`
//! - `nested/`: additional processes inside a running task
//! - `helper.rs`: processes that limit a freeze, or end a tool with the agent

pub(crate) mod extras;
pub(crate) mod fetch;
pub(crate) mod helper;
pub(crate) mod image;
pub(crate) mod isolation;
pub(crate) mod logs;
pub(crate) mod nested;
pub(crate) mod runner;
pub(crate) mod supervisor;
