//! Integration tests of the public API, with clusters on real sockets and files. Each module covers
//! one topic; `harness.rs` starts the clusters and `raft_test_support` has the test machine and
//! faulty disks.
#![allow(clippy::unwrap_used, reason = "a failed unwrap should fail the test")]

mod backups;
mod cluster;
mod damage;
mod divergence;
mod failover;
mod faults;
mod field_reports;
mod fitness;
mod full_disks;
mod harness;
mod membership;
mod recovery;
mod removal;
mod stalls;
mod startup_errors;
mod wiped;
