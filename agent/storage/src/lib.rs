//! Owns the agent's durable state: the checkpoint and the directories of volumes. It executes what
//! the agent's core decides, and knows no network, task or flag.
//!
//! Of the workspace, it may import `agent_core`, `agent_protocol`, `resources`, `msgpack` and
//! `durable`.
//!
//! - `checkpoint/`: the database of orders, resources, volumes and tasks
//! - `volumes/`: the directories of persistent volumes
//! - `limits/`: images and project quotas, which enforce the sizes of volumes
//! - `usage/`: measures how full the volumes are
//! - `health.rs`: tests whether a disk has failed
//! - `mounts.rs`: the mount table
//! - `failpoint.rs`: crash injection for tests
//!
//! The checkpoint and a directory cannot be changed atomically. The core therefore checkpoints an
//! intent before a directory changes, and all directory operations are idempotent.

pub mod checkpoint;
pub mod failpoint;
pub mod health;
pub mod limits;
pub mod mounts;
pub mod usage;
pub mod volumes;
