//! End-to-end tests of the public API.
//!
//! - `bad_input.rs`, `errors.rs`, `request_limits.rs`: rejected requests
//! - `idempotency.rs`, `transactions.rs`: safe writes
//! - `events.rs`: the event stream across failovers
//! - `redirects.rs`, `zk.rs`: leader discovery
//! - `clients.rs`, `http2.rs`, `mesos_bugs.rs`: compatibility, and Mesos bugs that are not
//!   reproduced
//! - `typed_client.rs`: the `client` crate
//! - `security.rs`: TLS, authentication and ACLs
//! - `v0/`: the protocol of libmesos' drivers

mod bad_input;
mod clients;
mod errors;
mod events;
mod http2;
mod idempotency;
mod mesos_bugs;
mod redirects;
mod request_limits;
mod security;
mod transactions;
mod typed_client;
mod v0;
mod zk;
