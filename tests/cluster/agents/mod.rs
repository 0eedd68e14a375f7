//! End-to-end tests of agents.
//!
//! - `identity.rs`, `reconcile.rs`, `rebuild.rs`: restored, copied, lost and mismatched state
//! - `volumes.rs`, `volume_safety.rs`, `unavailable_volumes.rs`: the volume lifecycle and its
//!   failures
//! - `frameworks.rs`, `task_groups.rs`, `task_security.rs`: running tasks
//! - `resource_release.rs`: when resources become available again
//! - `mesos_import.rs`, `mesos_behaviour.rs`: the migration from Mesos, and details that its users
//!   rely on

mod frameworks;
mod identity;
mod mesos_behaviour;
mod mesos_import;
mod rebuild;
mod reconcile;
mod resource_release;
mod task_groups;
mod task_security;
mod unavailable_volumes;
mod volume_safety;
mod volumes;
