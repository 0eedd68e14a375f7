//! Health.

pub(crate) mod disk_reserve;
pub(crate) mod divergence;
pub(crate) mod quarantine;
pub(crate) mod self_test;
pub(crate) mod watchdog;
