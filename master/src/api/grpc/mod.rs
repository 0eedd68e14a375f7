//! The gRPC services on the public port.
//!
//! - `agent/`: agent sessions
//! - `operator/`: a bidirectional stream for operator calls in bulk

pub mod agent;
pub(super) mod operator;
