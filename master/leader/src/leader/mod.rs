//! The pure part of the leader. `master_replica` runs it in an event loop.
//!
//! - `constraints.rs`: decodes offer constraints for the allocator
//! - `types/`: events, actions, requests and views
//! - `core/`: the decisions, as a function from state, event and time to actions

pub mod constraints;
pub mod core;
pub mod types;
