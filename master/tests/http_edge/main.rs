//! The HTTP edge of a real master in this process, as clients see it. Tests that stand for a
//! field report begin with its number. Reading order: `support.rs`, `calls.rs`, `basics.rs`,
//! `authz.rs`, `matrix.rs`, `acls.rs`, `audit.rs`, `changes.rs`, `agents.rs`, `reads.rs`,
//! `large.rs`, `events.rs`, `scheduler.rs`, `frameworks.rs`, `rules.rs`, `maintenance.rs`,
//! `explain.rs`, `process.rs`, `bad_input.rs`, `fuzz.rs`, `bulk.rs`, `clients.rs`,
//! `dialects.rs`, `wire.rs`.
#![expect(clippy::unwrap_used, reason = "a helper that fails has to fail its test")]

mod basics;
mod clients;
mod framing;
mod operator;
mod scheduler;
mod security;
mod support;
