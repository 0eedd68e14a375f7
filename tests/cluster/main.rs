//! The product as its users meet it: real processes of the built program, the public API, the
//! files on disk. Each test owns a cluster, its ports and its folder.
//!
//! Reading order: [`harness`], [`ask`], [`scheduler`], [`load`], then the tests by what they are
//! about.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod agents;
mod api;
#[path = "../../common/tls/tests/handshakes/authority.rs"]
mod authority;
mod cli;
mod field_reports;
mod masters;
mod support;
