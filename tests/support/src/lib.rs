//! Helpers shared by the tests of several crates. Helpers that need the `raft` crate are in
//! `tests/support/raft`.
//!
//! - `authority`: a certificate authority
//! - `damage`: corrupted input for decoders
//! - `ports`: unused addresses
//! - `require`: the rights and programs that a test needs
//! - `restic`: repositories for backups

pub mod authority;
pub mod damage;
pub mod ports;
pub mod require;
pub mod restic;
