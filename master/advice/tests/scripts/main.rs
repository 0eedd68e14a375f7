//! Tests the advice on states that the real state machine and scheduler have produced.
//!
//! - `leader.rs`: the facts that a leader would have
//! - `lines.rs`: the commands of the golden scripts in `testscripts/`
//! - `records.rs`: their commands for files, and for the records of volumes
//! - `members.rs`: the steps after the loss of a member, and the way back from a replacement
//! - `reasons.rs`: the steps in the status of a service
//! - `absences.rs`: the kinds of absences, and the return of a gone agent
//! - `disks.rs`: read-only disks, deactivated agents, and the reports that jobs carry
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod absences;
mod disks;
#[path = "../../../state/tests/scripts/golden.rs"]
mod golden;
mod leader;
mod lines;
mod members;
mod reasons;
mod records;
#[path = "../../../services/src/tests/world/mod.rs"]
mod world;
