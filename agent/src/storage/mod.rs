//! The agent's durable state.
//!
//! - `checkpoint/`: the database of orders, resources, volumes and tasks
//! - `volumes/`: the directories of persistent volumes
//! - `limits/`: images and project quotas, which enforce the sizes of volumes
//! - `usage/`: measures how full the volumes are
//! - `archive/`: the contents of a volume as a stream, for backups and moves
//! - `health.rs`: tests whether a disk has failed
//! - `mounts.rs`: the mount table
//! - `failpoint.rs`: crash injection for tests
//!
//! The checkpoint and a directory cannot be changed atomically. The core therefore checkpoints an
//! intent before a directory changes, and all directory operations are idempotent.

pub(crate) mod archive;
pub(crate) mod checkpoint;
pub(crate) mod failpoint;
pub(crate) mod health;
pub(crate) mod limits;
pub(crate) mod mounts;
pub(crate) mod usage;
pub(crate) mod volumes;
