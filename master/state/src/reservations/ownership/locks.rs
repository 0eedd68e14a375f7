//! The resources that jobs have locked on an agent. `addons/jobs/` takes and releases the locks.

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::types::id::CheckpointId;
use serde::{Deserialize, Serialize};

use crate::agents::Agent;
use crate::reservations::safeguards::{VolumeName, volume_name};

/// The resources of one job on one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) kind: LockKind,
    pub(crate) parts: Vec<Part>,
}

/// A locked volume or reserved amount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) resource: Resource,
    /// The number of reservations that the target had already. Releasing the part, on either
    /// agent, removes only those above.
    pub(crate) depth: usize,
}

/// The role of a locked copy. Only an `Original` is offered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LockKind {
    /// On the source, while tasks may still use it.
    Original,
    /// On the source, from the time that its tasks are stopped.
    Stopped,
    /// On the target, before the switch.
    Incoming,
    /// On the target of a job that was cancelled or failed, until it is released.
    Discarded,
    /// On the source after the switch, until it is released. Names the agent with the current copy.
    LeftBehind(CheckpointId),
    /// On the lost agent of a recovered instance, until an operator chooses a copy.
    Superseded,
}

impl Lock {
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.parts.iter().map(|part| &part.resource)
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = &Resource> {
        self.resources().filter(|resource| resource.is_persistent_volume())
    }

    pub(crate) fn has_volume(&self, name: &VolumeName) -> bool {
        self.volumes().any(|volume| volume_name(volume).as_ref() == Some(name))
    }

    /// Returns whether the lock has this volume, or an amount of the same kind and reservation.
    pub(crate) fn covers(&self, resource: &Resource) -> bool {
        match volume_name(resource) {
            Some(name) => self.has_volume(&name),
            None => self.resources().any(|own| {
                (&own.name, &own.reservations, &own.disk)
                    == (&resource.name, &resource.reservations, &resource.disk)
            }),
        }
    }

    /// Returns whether the lock's job has ended.
    pub(crate) const fn is_leftover(&self) -> bool {
        matches!(self.kind, LockKind::Discarded) || self.keeps_volumes()
    }

    /// Returns whether its copy is not the current one.
    pub(crate) const fn is_inactive(&self) -> bool {
        self.is_leftover() || matches!(self.kind, LockKind::Incoming)
    }

    /// Returns whether its volumes stay until the trash or an operator destroys them.
    pub(crate) const fn keeps_volumes(&self) -> bool {
        matches!(self.kind, LockKind::LeftBehind(_) | LockKind::Superseded)
    }

    /// Returns the agent with the current copy, if this one was left behind.
    pub(crate) const fn moved_to(&self) -> Option<&CheckpointId> {
        if let LockKind::LeftBehind(current) = &self.kind { Some(current) } else { None }
    }
}

impl Agent {
    /// Returns whether a resource is the target's copy before the switch of a job, or remains of
    /// an ended job.
    #[must_use]
    pub fn is_inactive_copy(&self, resource: &Resource) -> bool {
        self.ownership.locks.values().any(|lock| lock.is_inactive() && lock.covers(resource))
    }

    /// Returns the job that has locked a volume or left it behind.
    #[must_use]
    pub fn job_of(&self, volume: &Resource) -> Option<JobId> {
        self.ownership.locks.iter().find(|(_, lock)| lock.covers(volume)).map(|(id, _)| *id)
    }
}
