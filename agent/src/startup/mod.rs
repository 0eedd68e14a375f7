//! Prepares the agent at startup. It reads the checkpoint without modifying it, runs all checks,
//! and only then records the new start, so a refused start leaves the checkpoint unchanged.
//!
//! - `recovery.rs`: the startup sequence
//! - `rebuild.rs`: replaces a corrupt or missing checkpoint
//! - `reinstall.rs`: finds the agent of an empty work directory by the stamps on its disks
//! - `copies.rs`: stamps the volumes of older releases
//! - `detect.rs`: resource and boot id detection
//! - `disks.rs`: validation of PATH and MOUNT disks
//! - `hardware.rs`: more or less CPU, memory or disk than at the last start
//! - `reconfiguration.rs`: the flag changes allowed between starts
//! - `duplicate.rs`: blocks a cloned work directory
//! - `mesos/`: imports the work directory of a Mesos agent
//! - `literal.rs`: flags that the last start read literally
//! - `progress.rs`: progress for `/health` and the metrics
//!
//! A damaged checkpoint is replaced only with `--rebuild-checkpoint`.

mod copies;
mod detect;
pub(crate) mod disks;
pub(crate) mod duplicate;
pub(crate) mod hardware;
mod literal;
mod mesos;
pub(crate) mod progress;
pub(crate) mod rebuild;
pub(crate) mod reconfiguration;
pub(crate) mod recovery;
pub(crate) mod reinstall;
