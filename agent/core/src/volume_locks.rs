//! Locks on volumes whose data the agent is copying. While a volume is locked, a launch on it and
//! its DESTROY fail, as they do for a volume that a task uses. Locks are not checkpointed: the
//! copies end with the process.

use std::fmt;

use resources::operation::Operation;
use resources::resource::Resource;

use super::Core;
use super::event::{VolumeKey, VolumeRecord};

/// The reason for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Export,
    Import,
    Move,
    /// An import has left a part of its data. The volume can only be destroyed.
    FailedImport,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Export => "is being exported; try again when that has ended",
            Self::Import => "is being imported into; try again when that has ended",
            Self::Move => "is being moved; try again when that has ended",
            Self::FailedImport => {
                "holds a failed import that could not be removed; destroy the volume, or repair \
                 its disk and restart the agent"
            }
        })
    }
}

/// A volume at the moment when it was locked.
#[derive(Debug, Clone)]
pub struct LockedVolume {
    pub volume: Resource,
    pub record: VolumeRecord,
    /// A task or executor that was already using it.
    pub user: Option<String>,
}

impl Core {
    /// Locks a volume, or returns the reason why that is not possible now.
    pub fn lock_volume(
        &mut self,
        key: &VolumeKey,
        activity: Activity,
    ) -> Result<LockedVolume, String> {
        let found = self.total.find_volume(&key.role, &key.id).zip(self.volumes.get(key));
        let Some((volume, record)) = found.map(|(volume, record)| (volume.clone(), *record)) else {
            return Err(format!("volume {key} does not exist on this agent"));
        };
        if let Some(other) = self.activity_on(key) {
            return Err(format!("volume {key} {other}"));
        }
        if let Some(entry) = self.unavailable.get(key) {
            return Err(format!("volume {key} is unavailable: {}", entry.reason));
        }
        // An order that has been examined already would not notice the lock.
        let is_volume = |resource: Resource| VolumeKey::of(&resource).as_ref() == Some(key);
        if self.pending().flat_map(|order| order.operation.consumed()).any(is_volume) {
            return Err(format!("an operation on volume {key} is in progress; try again"));
        }
        self.set_volume_lock(key, Some(activity));
        Ok(LockedVolume { volume, record, user: self.tasks.user_of(key) })
    }

    /// Replaces or releases the lock on a volume.
    pub fn set_volume_lock(&mut self, key: &VolumeKey, activity: Option<Activity>) {
        self.locks.remove(key);
        if let Some((record, activity)) = self.volumes.get(key).zip(activity) {
            self.locks.insert(key.clone(), (record.create_seq, activity));
        }
    }

    /// Returns the reason why a lock makes an operation fail, if one does.
    pub(super) fn lock_conflict(&self, operation: &Operation) -> Option<String> {
        let keys: Vec<VolumeKey> = match operation {
            _ if self.locks.is_empty() => return None,
            Operation::Launch(launch) => {
                launch.needed().volumes().filter_map(VolumeKey::of).collect()
            }
            Operation::Destroy { volumes } => volumes
                .iter()
                .filter_map(VolumeKey::of)
                .filter(|key| self.activity_on(key) != Some(Activity::FailedImport))
                .collect(),
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => return None,
        };
        keys.iter().find_map(|key| Some(format!("volume {key} {}", self.activity_on(key)?)))
    }

    /// Ignores the lock of an earlier volume with the same name.
    pub(super) fn activity_on(&self, key: &VolumeKey) -> Option<Activity> {
        let (create_seq, activity) = self.locks.get(key)?;
        (self.volumes.get(key)?.create_seq == *create_seq).then_some(*activity)
    }
}
