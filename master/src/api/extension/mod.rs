//! Extension.

pub(super) mod acls;
pub(super) mod agents;
pub(super) mod audit;
pub(super) mod explain;
pub(super) mod inventory;
pub(super) mod leases;
pub(super) mod operations;
pub(super) mod overview;
pub(super) mod purges;
pub(super) mod reconcile;
pub(super) mod safeguard;
pub(super) mod servers;
pub(super) mod snapshot;
pub(super) mod transaction;
