//! gRPC between masters. Every call and response carries a `Hello` that identifies the sender, and
//! each peer has separate connections for control messages, entries and snapshots.
//!
//! With TLS, a peer's certificate must be signed by the peer CA, and be valid for the host of a
//! current or recently removed member, or of a master found through `--peers` or `--join`. With a
//! separate peer CA, a certificate for any other host can read the member list, but cannot take
//! part in Raft. Removed and wiped masters need that access to learn that they must exit. Without
//! TLS, the port has no timeout for silent connections.
//!
//! - `hello.rs`: the identity check on every call
//! - `identify.rs`: asks which node listens at an address
//! - `client.rs`, `server.rs`: outgoing and incoming Raft calls
//! - `socket.rs`: the accept loop and disconnect detection
//! - `heartbeats.rs`: heartbeats over slow links
//! - `confirmations.rs`: proof of leadership for linearizable reads
//! - `acknowledged.rs`: detects followers that lost acknowledged entries
//! - `forks.rs`: detects a leader that lacks committed entries
//! - `round_trips.rs`: round-trip times
//! - `tie_break.rs`: lets only one of two simultaneous candidates pass the pre-vote
//! - `trials.rs`: tests whether a voter could carry a write, and finds lost large packets
//! - `commits.rs`: merges commit notifications into later appends
//! - `transfer.rs`: resumable snapshot transfer
//! - `digests.rs`: calls for divergence detection and repair
//! - `forward.rs`: forwards commands from followers to the leader
//! - `member_calls.rs`: the application's own calls between members

mod acknowledged;
mod client;
mod commits;
mod confirmations;
mod digests;
mod forks;
mod forward;
mod heartbeats;
mod hello;
mod identify;
mod member_calls;
mod round_trips;
mod server;
mod socket;
mod tie_break;
mod transfer;
mod trials;

use std::time::Duration;

pub(crate) use acknowledged::AckTracker;
pub(crate) use client::Dialer;
pub(crate) use confirmations::Confirmations;
pub(crate) use forward::Mailbox;
pub(crate) use hello::Handshake;
pub(crate) use identify::{IdentifyError, Occupant, greet, identify, occupant};
pub use member_calls::MemberCallHandler;
pub(crate) use round_trips::RoundTrips;
pub(crate) use server::{PeerService, serve};
pub(crate) use tie_break::TieBreak;
pub(crate) use trials::{Trial, Trials};

/// Connect timeout, which must cover two round trips with TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a response or for opening a stream, including the connect. openraft's own deadlines
/// derive from its timers and may be shorter than a round trip.
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout for a vote, which waits for the voter's disk. The keepalive detects a lost peer sooner.
const VOTE_TIMEOUT: Duration = Duration::from_secs(15);
/// Idle time before an HTTP/2 ping. A peer that vanished without a reset is detected after this
/// plus `KEEPALIVE_TIMEOUT`, instead of after TCP's timeout of many minutes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a keepalive ping.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Flow-control windows that hold a few full messages.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;
