//! Tests of the wire formats through the crate's public API.
#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod arbitrary;
mod binary;
mod bodies;
mod convert;
mod damaged;
mod golden;
mod laws;
mod mesos_checkpoint;
mod operator;
mod recorded;
mod render;
mod samples;
mod session;
mod tasks;
mod v0;
