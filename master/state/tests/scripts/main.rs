//! The tests of the replicated state. They link the library, so that it is compiled only once.
//!
//! - `golden.rs`, `state.rs`: run the golden scripts
//! - `lines/`: parses script lines into commands
//! - `rig.rs`, `corrupt.rs`: build states without a script
//! - `model.rs`, `machine/`, `sums.rs`, `task_records.rs`: property tests
//! - `field_reports.rs`, `limits.rs`, `keys.rs`, `tokens.rs`, `clients.rs`, `retention.rs`: cases
//!   that do not suit a script
//! - `compat.rs`, `messages.rs`, `damaged.rs`: old and corrupt log entries and snapshots
#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod clients;
mod compat;
mod corrupt;
mod damaged;
mod field_reports;
mod golden;
mod keys;
mod limits;
mod lines;
mod machine;
mod messages;
mod model;
mod retention;
mod rig;
mod state;
mod sums;
mod task_records;
mod tokens;
