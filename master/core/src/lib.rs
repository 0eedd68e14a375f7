//! The decisions of a master, as pure functions. Their tests build neither Raft nor the server.
//!
//! - [`state`]: the replicated state; commands in, responses and effects out
//! - [`jobs`]: the leader's part in moves, backups and restores
//! - [`allocator`]: decides which resources are offered to which framework
//! - [`leader`]: sessions, offers and proposals

// The test support code shared with the benchmarks refers to this crate by name.
#[cfg(test)]
extern crate self as master_core;

pub mod allocator;
pub mod jobs;
pub mod leader;
pub mod state;
