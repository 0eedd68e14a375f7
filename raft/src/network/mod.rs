//! Peers talking to peers over gRPC streams. Must not know what entries mean.
//! Reading order: `hello.rs` (who speaks), `greeting.rs`, `client.rs`, `heartbeats.rs`,
//! `confirmations.rs`, `acknowledged.rs`, `round_trips.rs`, `commits.rs`, `audit.rs`, `relay.rs`,
//! `server.rs`, `transfer.rs`, `socket.rs`.

mod acknowledged;
mod client;
mod commits;
mod confirmations;
mod digests;
mod forward;
mod heartbeats;
mod hello;
mod identify;
mod round_trips;
mod server;
mod socket;
mod transfer;

use std::time::Duration;

pub(crate) use acknowledged::Acknowledged;
pub(crate) use client::Dialer;
pub(crate) use confirmations::Confirmations;
pub(crate) use forward::Mailbox;
pub(crate) use hello::Handshake;
pub(crate) use identify::{Unmet, greet, meet};
pub(crate) use round_trips::RoundTrips;
pub(crate) use server::{PeerService, serve};

/// Longest time to connect: two round trips with TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest time until a call is answered or a stream is open, the time to connect included. The
/// library's own deadlines follow from its timers, and may be shorter than a round trip.
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Idle time after which a connection is probed. A peer that vanished without a reset is
/// noticed after this and [`KEEPALIVE_TIMEOUT`]; without it a stream would hang until the
/// system gives up, many minutes later.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Time that a probe may take.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Flow-control windows that hold a few full messages.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;
