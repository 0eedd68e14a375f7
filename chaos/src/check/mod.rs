//! Pure checkers, which compare what a drill requested with what it observed.
//!
//! - `history.rs`, `invariants.rs`: independent objects, for the drills on masters
//! - `slots/`: sequences of dependent operations, for the drills on agents
//! - `linearizability.rs`, `account.rs`: concurrent calls on shared objects, for the storm

pub mod account;
pub mod history;
pub mod invariants;
pub mod linearizability;
pub mod slots;
