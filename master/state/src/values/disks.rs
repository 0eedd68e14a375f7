//! The real condition of an agent's disks. Only the leader knows it, so a command that places
//! volumes carries it. `placement/disks.rs` draws the conclusions.

use serde::{Deserialize, Serialize};

/// The disks of one agent. Nothing speaks against a disk that is not listed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks(pub Vec<DiskSpace>);

impl Disks {
    /// Returns whether no disk is listed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The condition of one disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The root of a PATH or MOUNT disk, as its resources give it. `None` is the work directory.
    pub root: Option<String>,
    /// The free space of its file system, if the agent has reported it.
    pub free_bytes: Option<u64>,
    /// The space that its volumes may still fill.
    pub promised_bytes: u64,
    pub fault: Option<DiskFault>,
}

/// A reason to expect that a CREATE fails, in ascending order of certainty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskFault {
    /// The last CREATE on the disk has failed.
    FailedCreate,
    /// Its file system has no free blocks or inodes.
    Full,
    /// Its file system is read-only.
    ReadOnly,
}
