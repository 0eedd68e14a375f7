//! Services: the endpoints below `/api/v1/services`, and the shell around the scheduler in
//! `crate::services`. See docs/services.md.
//!
//! - `read.rs`, `write.rs`: the endpoints
//! - `drains.rs`: the endpoints of drains, and the leader's steps in them
//! - `driver.rs`: runs the scheduler's passes while this master leads
//! - `session.rs`: the subscription and calls of one service's framework
//! - `wire.rs`: builds the Mesos messages that an external framework would send

pub(super) mod drains;
pub(super) mod driver;
pub(super) mod read;
mod session;
mod wire;
pub(super) mod write;
