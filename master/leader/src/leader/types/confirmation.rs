//! Whether the leader may rely on the last status of an instance; see `agent_protocol::heartbeat`.

use std::sync::Arc;

use agent_protocol::heartbeat::{Disk, Heartbeat};

use crate::state::Task;

/// The heartbeats of an agent that has registered with this leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Confirmation {
    /// Its release sends none, so its session is the only evidence.
    #[default]
    Unsupported,
    /// The first one of its session is about to arrive.
    Awaited,
    /// The last one is recent.
    Current(Arc<Heartbeat>),
    /// The last one is too old. It stays because a hung disk also ends its agent's session.
    Lapsed(Arc<Heartbeat>),
}

/// The reason that the last status of an instance may be outdated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lapse {
    /// Its agent has only just registered.
    Awaited,
    /// Its agent has stopped sending heartbeats.
    Silent,
    /// The disk with this path has one of its volumes, or its agent's work directory.
    HungDisk(String),
    /// The disk with this path has one of its volumes, and returns errors.
    FailedDisk(String),
    /// Its agent or its supervisor is blocked.
    Stalled,
}

impl Confirmation {
    /// Returns the disks that hung at the last heartbeat.
    pub fn hung_disks(&self) -> impl Iterator<Item = &Disk> {
        let last = match self {
            Self::Current(it) | Self::Lapsed(it) => Some(it),
            Self::Unsupported | Self::Awaited => None,
        };
        last.into_iter().flat_map(|it| &it.hung_disks)
    }

    /// Returns why a task on this agent is not confirmed.
    #[must_use]
    pub fn lapse(&self, task: &Task) -> Option<Lapse> {
        let is_used = |disk: &&Disk| {
            let mut sources = task.resources.iter().filter_map(|it| it.disk_source());
            disk.root.is_none() || sources.any(|it| it.root == disk.root)
        };
        if let Some(disk) = self.hung_disks().find(is_used) {
            return Some(Lapse::HungDisk(disk.path.clone()));
        }
        match self {
            Self::Unsupported => None,
            Self::Awaited => Some(Lapse::Awaited),
            Self::Lapsed(_) => Some(Lapse::Silent),
            Self::Current(it) => {
                let is_stalled =
                    it.is_stalled || it.stalled_instances.contains(&task.executor_name());
                is_stalled.then_some(Lapse::Stalled)
            }
        }
    }
}
