//! Compares two definitions of a service.

use super::definition::{Definition, Volume};
use crate::command::{Code, Message};

impl Definition {
    /// Returns whether the instances have a health or readiness check.
    #[must_use]
    pub const fn has_check(&self) -> bool {
        self.health.is_some() || self.ready.is_some()
    }

    /// Warns of each volume that the new definition mounts elsewhere. A command that still uses the
    /// old path would start without its data.
    pub(super) fn path_changes(&self, new: &Self) -> Vec<Message> {
        let change = |old: &Volume| {
            let new = new.volume(&old.name).filter(|it| it.path != old.path)?;
            Some(Code::VolumePathChanged(old.name.clone(), old.path.clone(), new.path.clone()))
        };
        let kept = self.volumes.iter().filter(|_| self.role == new.role);
        kept.filter_map(change).map(Message::from).collect()
    }

    /// Describes the data that the new definition would lose, one line each.
    pub(super) fn losses(&self, new: &Self) -> Vec<Message> {
        if self.role != new.role && !self.volumes.is_empty() {
            return vec![Code::RoleChanged(self.role.clone(), new.role.clone()).into()];
        }
        let loss = |old: &Volume| match new.volume(&old.name) {
            None => Some(Code::VolumeRemoved(old.name.clone())),
            Some(Volume { name, size, .. }) if *size < old.size => {
                Some(Code::VolumeShrinks(name.clone(), old.size, *size))
            }
            Some(_) => None,
        };
        self.volumes.iter().filter_map(loss).map(Message::from).collect()
    }
}
