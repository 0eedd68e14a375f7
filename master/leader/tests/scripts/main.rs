//! Golden-script and property tests of the leader core and the allocator. They share the format and
//! the commands of the state's scripts.
//!
//! - `leader/`, `allocator.rs`: the script runners
//! - `allocator_laws.rs`: property tests against a reference model
//! - `arrival_order.rs`: failover with messages in random order
//! - `broken_invariant.rs`: a call on a corrupt state
#![allow(clippy::unwrap_used, reason = "a test panics where it fails")]

mod allocator;
mod allocator_laws;
mod arrival_order;
mod broken_invariant;
#[path = "../../../state/tests/scripts/corrupt.rs"]
mod corrupt;
#[path = "../../../state/tests/scripts/golden.rs"]
mod golden;
mod leader;
#[path = "../../../state/tests/scripts/lines/mod.rs"]
#[expect(dead_code, reason = "only the state's scripts list the state")]
mod lines;
#[path = "../../../state/tests/scripts/rig.rs"]
mod rig;
