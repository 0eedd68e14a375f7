//! Support.

pub(crate) mod harness;
pub(crate) mod load;
pub(crate) mod request;
pub(crate) mod scheduler;
