//! The kinds, rate and duration of the faults in a simulation.

use std::time::Duration;

/// The faults to inject.
#[derive(Debug, Clone)]
pub(crate) struct Storm {
    /// Duration of the fault injection.
    pub(crate) lasts: Duration,
    /// Interval between crashes or partitions.
    pub(crate) every: Duration,
    /// Whether disks ignore fsync.
    pub(crate) disks_lie: bool,
    /// Whether connections are cut and probes get random false or late results, independently on
    /// each host.
    pub(crate) knocks_lie: bool,
}

impl Default for Storm {
    fn default() -> Self {
        Self {
            lasts: Duration::from_secs(15),
            every: Duration::from_millis(1500),
            disks_lie: false,
            knocks_lie: false,
        }
    }
}
