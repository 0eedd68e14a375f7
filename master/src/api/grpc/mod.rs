//! Grpc.

pub mod agent;
pub(super) mod operator;
