//! Tests of the operator API.
//!
//! - `reads.rs`, `large_responses.rs`, `events.rs`: reading the state and following its changes
//! - `safe_writes.rs`, `bulk.rs`: keys, versions, dry runs, transactions and the gRPC stream
//! - `agents.rs`, `frameworks.rs`, `maintenance.rs`: managing agents, frameworks and machines
//! - `rules.rs`: quota and weights
//! - `leases.rs`, `safeguards.rs`: TTLs, purges, volume protection and the trash
//! - `volume_records.rs`: uids, copies, losses and their events
//! - `desired.rs`: the reasons, preconditions and filters of `/api/v1/apply`
//! - `drills.rs`: the results of drills, and the causes of elections
//! - `explain.rs`: EXPLAIN
//! - `process.rs`: the master's log and log level

mod agents;
mod bulk;
mod desired;
mod drills;
pub(crate) mod events;
mod explain;
mod frameworks;
mod large_responses;
mod leases;
mod maintenance;
mod process;
mod reads;
mod rules;
mod safe_writes;
mod safeguards;
mod volume_records;
