//! Check.

pub mod account;
pub mod history;
pub mod invariants;
pub mod linearizability;
pub mod slots;
