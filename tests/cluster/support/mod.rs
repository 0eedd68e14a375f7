//! Helpers for the cluster tests.
//!
//! - `harness.rs`: starts and stops a local cluster
//! - `hosts.rs`: a secured cluster with an address for each process
//! - `request.rs`: raw HTTP requests
//! - `scheduler.rs`: a test framework
//! - `load.rs`: background write load
//! - `wait.rs`: polling

pub(crate) mod harness;
pub(crate) mod hosts;
pub(crate) mod load;
pub(crate) mod request;
pub(crate) mod scheduler;
pub(crate) mod wait;
