//! The invariants of the simulation, one function each.
//!
//! - `always.rs`: invariants that must hold after every step
//! - `quiescent.rs`: invariants that must hold once faults and load have stopped
//!
//! Invariants on a single event or response are checked where it arrives: in `observations.rs`,
//! `clients/` and `nodes/processes.rs`.

mod always;
mod quiescent;

pub(crate) use always::Watch;
pub(crate) use quiescent::{Rest, hold, is_all_free, is_quiet, masters_are_equal};

/// The description of an invariant violation.
pub(crate) type Broken = String;
