//! Endpoints and operator calls that Mesos does not have. No Mesos client needs them. See
//! docs/api/http-api.md.
//!
//! - `agents.rs`: this master's status, and agents with their sequence numbers
//! - `settings.rs`: the settings that all masters should share
//! - `overview.rs`: a fixed-size cluster summary
//! - `inventory.rs`: reservations and volumes
//! - `operations.rs`, `transaction.rs`: operation status and atomic transactions
//! - `desired/`: the desired state of volumes and reservations
//! - `explain/`: why a reservation, volume or offer is not possible
//! - `safeguard.rs`, `leases.rs`, `purges.rs`: volume protection, lease renewal, bulk release
//! - `reconcile.rs`: resolves differences between an agent's disk and the log
//! - `tasks.rs`: kills a task
//! - `acls/`, `audit.rs`: access control lists, principals and the audit log
//! - `servers.rs`, `snapshot.rs`: cluster membership and backups
//! - `upgrade.rs`: finishes an upgrade

pub(super) mod acls;
pub(super) mod agents;
pub(super) mod audit;
pub(super) mod desired;
pub(super) mod explain;
pub(super) mod inventory;
pub(super) mod leases;
pub(super) mod operations;
pub(super) mod overview;
pub(super) mod purges;
pub(super) mod reconcile;
pub(super) mod safeguard;
pub(super) mod servers;
pub(super) mod settings;
pub(super) mod snapshot;
pub(super) mod tasks;
pub(super) mod transaction;
pub(super) mod upgrade;
