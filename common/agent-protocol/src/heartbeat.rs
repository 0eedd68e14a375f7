//! The heartbeat with which an agent confirms that the reported health of its instances is current.
//!
//! Statuses report only changes, and each passes the agent's disk and the log. Their absence
//! therefore proves nothing. A heartbeat passes neither, and names whatever could hold one up.

use std::collections::BTreeSet;
use std::time::Duration;

use resources::task::ExecutorName;

/// Time between heartbeats. An agent that has no instance and nothing to report sends none.
pub const INTERVAL: Duration = Duration::from_secs(2);
/// Time after which the leader no longer relies on a heartbeat.
pub const VALID_FOR: Duration = Duration::from_secs(10);
/// Time without progress after which an agent reports a disk or a process.
pub const STALLED_AFTER: Duration = Duration::from_secs(8);

/// The parts of an agent that make no progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// At most [`REPORTED_DISKS_MAX`](crate::usage::REPORTED_DISKS_MAX).
    pub hung_disks: BTreeSet<Disk>,
    /// Whether the agent's event loop is blocked, so that no status is sent.
    pub is_stalled: bool,
    /// The instances whose supervisor is blocked, so that their checks do not run. At most
    /// [`REPORTED_TASKS_MAX`](crate::usage::REPORTED_TASKS_MAX).
    pub stalled_instances: BTreeSet<ExecutorName>,
    /// The agent's Unix time when it sent the heartbeat.
    pub sent_at_ms: Option<u64>,
}

/// A directory whose file system an agent tests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Disk {
    /// The root of a PATH or MOUNT disk, as its resources give it. `None` is the work directory.
    pub root: Option<String>,
    /// The path on the host.
    pub path: String,
}
