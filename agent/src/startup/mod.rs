//! Startup.

mod detect;
pub(crate) mod disks;
pub(crate) mod duplicate;
pub(crate) mod progress;
pub(crate) mod reconfiguration;
pub(crate) mod recovery;
