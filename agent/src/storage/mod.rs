//! The agent's durable state.
//!
//! - `checkpoint/`: the database of orders, resources, volumes and tasks
//! - `volumes/`: the directories of persistent volumes
//! - `failpoint.rs`: crash injection for tests
//!
//! The two cannot be changed atomically. The core therefore checkpoints an intent before a
//! directory changes, and all directory operations are idempotent.

pub(crate) mod checkpoint;
pub(crate) mod failpoint;
pub(crate) mod volumes;
