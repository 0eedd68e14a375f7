//! Limits the memory and the file descriptors that all clients of a server use together.
//!
//! A listener takes a [`Slot`] for each connection, and begins a [`Call`] for each request. Large
//! bodies wait for room in the server's [`Budget`], and small ones never wait. When a resource runs
//! out, the connections that hold it without progress are closed.
//!
//! The budget is divided into shares. A call takes them in one order (upload, decoding, response),
//! and takes all that it needs of a share at once, so holders cannot deadlock.
//!
//! While a share is full, the clients that hold it and are slow lose their connection. A client is
//! slow once it is 2 s behind 250 kB/s when sending, or 1 MB/s when reading. So is a large call
//! that has run for 30 s, and an agent that pauses for as long. A call that cannot get its share
//! gets 503, and a bulk stream ends with `UNAVAILABLE`. A bulk stream holds the size of its largest
//! message until it ends. The budget excludes each connection's own buffers, gRPC responses and
//! `/metrics`.
//!
//! - `shedding.rs`: metrics and warnings
//! - `slots.rs`: the limit on connections
//! - `share.rs`: one share of the budget, with its queue
//! - `call.rs`: what one request holds
//! - `upload.rs`, `response.rs`: count the bodies in each direction

mod call;
mod response;
mod share;
mod shedding;
mod slots;
mod upload;

pub use self::call::{Budget, Call, Client};
pub use self::response::Footprint;
pub use self::share::{Exhausted, Lease};
pub use self::shedding::samples;
pub use self::slots::{Slot, accept_failed, connections_max};
pub use self::upload::Upload;

/// Bodies up to this size never wait.
pub const SMALL_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests;
