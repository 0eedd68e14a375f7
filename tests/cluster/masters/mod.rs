//! End-to-end tests of masters.
//!
//! - `consensus.rs`, `servers.rs`: damaged files, peer authentication and membership changes
//! - `backups.rs`, `recovery.rs`: restoring a backup, and recovering from quorum loss
//! - `disk_full.rs`, `divergence.rs`, `power_cut.rs`: storage faults
//! - `fitness.rs`: masters that could not lead
//! - `live_drill.rs`: failovers that the masters inject themselves
//! - `mesos_flags.rs`: a cluster with the configuration of Mesos
//! - `rivals.rs`: masters that return after a recovery
//! - `release/`: compatibility with the data of an earlier release

mod backups;
mod consensus;
mod disk_full;
mod divergence;
mod fitness;
mod live_drill;
mod mesos_flags;
mod power_cut;
mod recovery;
mod release;
mod rivals;
mod servers;
