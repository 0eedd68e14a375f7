//! The part of ZooKeeper's client protocol that a client uses to read a small tree and to watch
//! it, in both directions. Written from what is publicly known of the protocol. Must not know what
//! stands in the tree, or what a session is. Reading order: `zk/jute.rs` (numbers, texts, lists),
//! `zk/request.rs`, `zk/reply.rs`.
//!
//! A connection is a row of frames: `i32` length, then that many bytes; all numbers are
//! big-endian. The first frame either way is [`Connect`] and [`Connected`]. Then each frame of the
//! client is
//!
//! ```text
//! xid i32 · operation i32 · the request's record
//! ```
//!
//! and each of the server
//!
//! ```text
//! xid i32 · zxid i64 · error i32 · the answer's record, if the error is 0
//! ```
//!
//! Answers come in the order of their requests and repeat their `xid`, which the client counts
//! from 1. Some have fixed ones: an event that nobody asked for now −1, a ping −2, credentials −4,
//! watches set anew −8. The `zxid` names the last change that the server had seen. The client
//! remembers it and says it when it connects again.

mod jute;
mod reply;
mod request;

pub use jute::Malformed;
pub use reply::{Body, Change, Connected, ErrorCode, Event, PASSWORD_BYTES, Reply, Stat};
pub use request::{Call, Connect, Request, Watches, xid};

#[cfg(test)]
mod tests;
