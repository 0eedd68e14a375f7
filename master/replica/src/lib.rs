//! Owns one running replica: it joins the pure cores to Raft, and runs the leader's event loop. It
//! knows no HTTP route, flag or ACL; the crate `master` reaches it through [`leader::Handle`].
//!
//! Of the workspace, it may import `master_leader`, `raft`, `resources` and `agent_protocol`.
//!
//! - [`history`]: recent events for subscribers
//! - [`machine`]: adapts the state to the `raft` crate
//! - [`leader`]: sessions, offers, proposals and reads

pub mod history;
pub mod leader;
pub mod machine;

use master_leader::{allocator, state};
