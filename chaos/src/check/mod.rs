//! Pure checkers, which compare what a drill requested with what it observed.
//!
//! - `history.rs`, `invariants.rs`: independent objects, for the drills on masters
//! - `slots/`: sequences of dependent operations, for the drills on agents
//!
//! The crate `linearizability` checks concurrent calls on shared objects, for the storm.

pub mod history;
pub mod invariants;
pub mod slots;
