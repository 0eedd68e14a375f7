//! The gRPC services on the public port.
//!
//! - `agent/`: agent sessions
//! - `operator/`: a bidirectional stream for operator calls in bulk
//! - `principals.rs`: sends agents the principals, and audits the commands run in tasks
//! - `reflection.rs`: describes the operator stream to tools such as grpcurl
//! - `secrets.rs`: delivers the values of secrets to agents

pub mod agent;
pub(super) mod operator;
pub(super) mod principals;
pub(super) mod reflection;
pub(super) mod secrets;
