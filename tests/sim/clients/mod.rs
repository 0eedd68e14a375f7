//! Simulated clients. They generate load over the public HTTP API and check every response.
//!
//! - `http.rs`: the HTTP client
//! - `leader.rs`: repeats a request until the leader answers
//! - `operator.rs`, `operator_model.rs`: an operator, and its model of the expected state
//! - `scheduler.rs`: a scheduler that runs short-lived frameworks
//! - `services.rs`: an operator of services
//! - `mover.rs`: an operator who moves volumes, reservations and instances
//! - `borrower.rs`: an operator who runs a service on declared volumes
//! - `declarer.rs`: operators who apply the same desired states
//! - `driller.rs`: runners of live drills
//! - `administrator.rs`: changes shared settings and a framework's principal
//! - `leadership_probe.rs`: looks for stale responses from a deposed leader
//! - `probe.rs`: checks that the cluster serves requests
//! - `steady.rs`: keeps writing on one connection

pub(crate) mod administrator;
pub(crate) mod borrower;
pub(crate) mod declarer;
pub(crate) mod driller;
pub(crate) mod http;
pub(crate) mod leader;
pub(crate) mod leadership_probe;
pub(crate) mod mover;
pub(crate) mod operator;
pub(crate) mod operator_model;
pub(crate) mod probe;
pub(crate) mod scheduler;
pub(crate) mod services;
pub(crate) mod steady;
