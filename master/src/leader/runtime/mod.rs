//! Runtime.

pub(super) mod agent_outbox;
pub(super) mod agent_reader;
pub(super) mod clock;
pub(super) mod inbox;
pub(super) mod proposer;
pub(super) mod scheduler_streams;
mod step;
pub(super) mod term;
pub(super) mod waiters;
