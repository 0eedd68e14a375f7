//! Tests with state machines of their own. Each machine compiles the generic Raft library again,
//! so they are apart from `node/`, which the short run builds.
#![allow(clippy::unwrap_used, reason = "a failed unwrap should fail the test")]

#[path = "../node/harness.rs"]
#[expect(dead_code, reason = "its cluster runs only the register")]
mod harness;
mod levels;
mod panics;
mod slow_apply;
mod slow_snapshots;
