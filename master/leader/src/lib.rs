//! Owns the leader's decisions, as pure functions of the replicated state. Nothing here is
//! replicated, and the tests build neither Raft nor the server.
//!
//! Of the workspace, it may import `master_state`, `resources`, `agent_protocol` and `proto`.
//!
//! - [`state`]: the replicated state, from the `master_state` crate
//! - `hooks.rs`: the only way from the allocator and the core to the add-ons of the state
//! - [`jobs`]: the leader's part in moves, backups and restores
//! - [`allocator`]: decides which resources are offered to which framework
//! - [`leader`]: sessions, offers and proposals
//! - `addon_views.rs`: the view of services and backup jobs

mod addon_views;
pub mod allocator;
mod hooks;
pub mod jobs;
pub mod leader;

pub use master_state as state;
