//! The subset of ZooKeeper's client protocol that is needed to read and watch a small tree, written
//! from public documentation.
//!
//! - `jute.rs`: the encoding of numbers, strings and lists
//! - `request.rs`: client messages
//! - `reply.rs`: server messages
//!
//! Each frame is an `i32` length followed by that many bytes; all numbers are big-endian. The first
//! frames are [`Connect`] and [`Connected`]. After that, a client frame is
//!
//! ```text
//! xid i32 · operation i32 · request record
//! ```
//!
//! and a server frame is
//!
//! ```text
//! xid i32 · zxid i64 · error i32 · response record, if the error is 0
//! ```
//!
//! Responses arrive in request order and repeat the `xid`, which the client counts from 1. Fixed
//! xids are −1 for watch events, −2 for pings, −4 for authentication and −8 for restoring watches.
//! The `zxid` is the last change that the server has seen; the client sends it back on
//! reconnecting.

mod jute;
mod reply;
mod request;

pub use jute::Malformed;
pub use reply::{Body, Change, Connected, ErrorCode, Event, PASSWORD_BYTES, Reply, Stat};
pub use request::{Call, Connect, Request, Watches, xid};

#[cfg(test)]
mod tests;
