//! Nodes through the public interface of the crate: clusters on real sockets and files, leaders
//! that die, failing disks, directories that must be refused.
#![allow(clippy::unwrap_used, reason = "an assumption that fails ends the test")]

mod backups;
mod cluster;
mod divergence;
mod failover;
mod faults;
mod field_reports;
mod harness;
mod levels;
mod membership;
mod recovery;
mod removal;
mod stalls;
mod startup_errors;
#[allow(dead_code, reason = "each test binary uses a part")]
#[path = "../support/mod.rs"]
mod support;
mod wiped;
