//! Tests the HTTP API of a real in-process master from the client side. A test for a field report
//! starts with the report's id (`tests/field-reports.md`).
//!
//! - `basics.rs`, `framing.rs`: routing, content negotiation and HTTP framing
//! - `clients.rs`: requests as existing Mesos clients send them
//! - `forwarding.rs`: requests that a follower sends on to the leader
//! - `old_clients.rs`: requests as the client of release 0.2.0 sends them
//! - `operator/`, `scheduler/`: the two APIs
//! - `security/`: authorization, auditing and invalid input
//! - `support/`: the test master and call builders
#![expect(clippy::unwrap_used, reason = "a failure in a helper must fail the test")]

mod basics;
mod clients;
mod forwarding;
mod framing;
mod old_clients;
mod operator;
mod scheduler;
mod security;
mod support;
