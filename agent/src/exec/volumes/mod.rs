//! Prepares a persistent volume for the user of a task.
//!
//! - `access.rs`: grants access, and links or mounts the volume
//! - `ownership.rs`: the owner and mode of a volume that is not shared

pub(super) mod access;
pub(super) mod ownership;
