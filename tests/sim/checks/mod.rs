//! The invariants of the simulation, one function each.
//!
//! - `always.rs`: invariants that must hold after every step
//! - `quiescent.rs`: invariants that must hold once faults and load have stopped
//! - `moves.rs`: invariants of moves
//! - `services.rs`: invariants of services
//!
//! Invariants on a single event or response are checked where it arrives: in `observations.rs`,
//! `clients/` and `nodes/processes.rs`.

mod always;
pub(crate) mod moves;
mod quiescent;
pub(crate) mod services;

pub(crate) use always::InvariantChecker;
pub(crate) use quiescent::{
    FinalState, are_all_resources_free, check_final_state, is_quiescent, masters_are_equal,
};

/// The description of an invariant violation.
pub(crate) type Violation = String;
