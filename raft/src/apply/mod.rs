//! Apply.

pub(crate) mod audit_log;
pub(crate) mod levels;
pub(crate) mod reads;
pub(crate) mod state_machine;
