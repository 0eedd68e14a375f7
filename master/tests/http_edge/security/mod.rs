//! Tests of access control and input handling.
//!
//! - `authz.rs`, `permission_matrix.rs`: authorization of every call
//! - `acls.rs`: replacing ACLs at runtime
//! - `audit.rs`: the audit log
//! - `bad_input.rs`, `json_bodies.rs`, `fuzz.rs`: invalid and random requests

mod acls;
pub(crate) mod audit;
pub(crate) mod authz;
mod bad_input;
mod fuzz;
mod json_bodies;
mod permission_matrix;
