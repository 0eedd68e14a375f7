//! Holdfast's own endpoints and operator calls for agents, reservations and volumes. No Mesos
//! client needs them. See docs/api/http-api.md.
//!
//! - `agents.rs`: agents with their sequence numbers
//! - `inventory.rs`: reservations and volumes
//! - `volume_records.rs`: one volume's copies, its loss and its last backup
//! - `operations.rs`, `transaction.rs`: operation status and atomic transactions
//! - `desired/`: the desired state of volumes and reservations
//! - `explain/`: why a reservation, volume or offer is not possible
//! - `safeguard.rs`, `leases.rs`, `purges.rs`: volume protection, lease renewal, bulk release
//! - `reconcile.rs`: resolves differences between an agent's disk and the log
//! - `tasks.rs`: kills a task

pub(super) mod agents;
pub(super) mod desired;
pub(super) mod explain;
pub(super) mod inventory;
pub(super) mod leases;
pub(super) mod operations;
pub(super) mod purges;
pub(super) mod reconcile;
pub(super) mod safeguard;
pub(super) mod tasks;
pub(super) mod transaction;
pub(super) mod volume_records;
