//! The kinds, rate and duration of the faults in a simulation.

use std::time::Duration;

/// The faults to inject.
#[derive(Debug, Clone)]
pub(crate) struct FaultProfile {
    /// Duration of the fault injection.
    pub(crate) duration: Duration,
    /// Interval between crashes or partitions.
    pub(crate) interval: Duration,
    /// Whether disks ignore fsync.
    pub(crate) ignores_fsync: bool,
    /// Whether connections are cut and probes get random false or late results, independently on
    /// each host.
    pub(crate) falsifies_probes: bool,
}

impl Default for FaultProfile {
    fn default() -> Self {
        Self {
            duration: Duration::from_secs(15),
            interval: Duration::from_millis(1500),
            ignores_fsync: false,
            falsifies_probes: false,
        }
    }
}
