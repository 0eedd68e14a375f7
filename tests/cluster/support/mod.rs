//! Helpers for the cluster tests.
//!
//! - `harness.rs`: starts and stops a local cluster
//! - `request.rs`: raw HTTP requests
//! - `scheduler.rs`: a test framework
//! - `load.rs`: background write load

pub(crate) mod harness;
pub(crate) mod load;
pub(crate) mod request;
pub(crate) mod scheduler;
