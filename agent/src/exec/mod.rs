//! Runs executors and tasks. Each executor has a supervisor process that outlives the agent, so
//! tasks survive agent restarts and upgrades.
//!
//! Each part imports only those below it.
//!
//! - `supervisor/`: the supervisor process
//! - `runner/`: the agent's side, which starts, recovers and monitors supervisors
//! - `nested/`: additional processes inside a running task
//! - `records.rs`: the format of a supervisor's event log
//! - `protocol.rs`: the plans, orders and events between agent and supervisor
//! - `extras.rs`: the parts of a plan that only the instances of services have
//! - `volumes/`: gives a task's user access to its volumes
//! - `helper.rs`: processes that limit a freeze, or end a tool with the agent
//! - `isolation/`: cgroups, mounts and the container runtime
//! - `image/`: pulls, caches and collects images
//! - `fetch/`: downloads and extracts a task's URIs
//! - `logs/`: rotates `stdout` and `stderr`
//! - `script.rs`, `program.rs`: commands and their interpreters
//! - `run_dir.rs`, `frame.rs`: the files of a run, and the encoding of messages
//! - `system/`: the host's processes, users and files

pub(crate) mod extras;
pub(crate) mod fetch;
pub(crate) mod frame;
pub(crate) mod helper;
pub(crate) mod image;
pub(crate) mod isolation;
pub(crate) mod logs;
pub(crate) mod nested;
pub(crate) mod program;
pub(crate) mod protocol;
pub(crate) mod records;
pub(crate) mod run_dir;
pub(crate) mod runner;
mod script;
pub(crate) mod supervisor;
pub(crate) mod system;
mod volumes;
