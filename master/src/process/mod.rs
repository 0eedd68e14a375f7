//! Process-level wiring and background tasks of a master.
//!
//! - `assembly.rs`: connects the replica, the leader and the API
//! - `threads.rs`: the dedicated threads for consensus and the leader
//! - `snapshots.rs`: saves backups of the state on a schedule
//! - `hints.rs`: announces a new leader to the agents
//! - `join.rs`: joins an existing cluster
//! - `lookups.rs`: resolves the names of masters and agents ahead of a failover
//! - `acl_sync.rs`: applies the replicated ACLs locally

pub(crate) mod acl_sync;
pub(crate) mod assembly;
pub(crate) mod hints;
pub(crate) mod join;
pub(crate) mod lookups;
pub(crate) mod snapshots;
pub(crate) mod threads;
