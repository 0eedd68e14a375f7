//! Tracks the disks that have failed, and the removals that wait for their repair.
//!
//! A DESTROY finishes even if its directory cannot be removed. Waiting would hold up the orders for
//! all other disks, and failing would bring back a volume that may be partly deleted or was
//! replaced long ago. Only the removal waits, in the checkpoint.

use agent_protocol::disk::FailedDisk;
use agent_protocol::heartbeat::Disk;
use resources::resource::Resource;

use super::Core;
use super::event::{Action, Removal, UnavailableVolume, VolumeKey, VolumeStep, Write};

/// Maximum number of waiting removals. The directories of older ones stay for an operator.
const REMOVALS_MAX: usize = 1_024;

/// The faults of an agent's disks.
#[derive(Debug)]
pub(super) struct Disks {
    /// Sorted by root, so that equal states give equal registrations.
    pub(super) failed: Vec<FailedDisk>,
    removals: Vec<Removal>,
}

impl Disks {
    pub(super) const fn new(removals: Vec<Removal>) -> Self {
        Self { failed: Vec::new(), removals }
    }

    /// Describes the failure of a volume's disk, if it has failed.
    pub(super) fn failure(&self, volume: &Resource) -> Option<String> {
        let FailedDisk { path, error, .. } = self.failed.iter().find(|it| it.holds(volume))?;
        Some(format!("the disk of {path} has failed: {error}"))
    }

    /// Records a removal for later. A replayed DESTROY may report it again.
    pub(super) fn defer(&mut self, removal: Removal) -> Action {
        self.removals.retain(|it| *it != removal);
        self.removals.push(removal);
        self.removals.drain(..self.removals.len().saturating_sub(REMOVALS_MAX));
        self.checkpoint()
    }

    fn checkpoint(&self) -> Action {
        Action::Checkpoint(vec![Write::Removals(self.removals.clone())])
    }
}

impl Core {
    /// The volumes of a repaired disk return only with their next check, because it may be empty.
    pub(super) fn on_disk_changed(
        &mut self,
        Disk { root, path }: Disk,
        error: Option<String>,
        actions: &mut Vec<Action>,
    ) {
        self.disks.failed.retain(|it| it.root != root);
        match error {
            Some(error) => self.disks.failed.push(FailedDisk { root, path, error }),
            None => actions.push(Action::EmptyTrash(self.applied_seq)),
        }
        self.disks.failed.sort_by(|left, right| left.root.cmp(&right.root));
        for volume in self.total.volumes() {
            if let Some((key, reason)) = VolumeKey::of(volume).zip(self.disks.failure(volume)) {
                self.unavailable.insert(key, UnavailableVolume { volume: volume.clone(), reason });
            }
        }
        self.report_volumes(actions);
    }

    /// Schedules a retry for each unavailable volume whose files a DESTROY removes. The first try
    /// takes a missing directory for a removed one, although it may come back with its disk.
    pub(super) fn defer_unavailable(&mut self, step: &VolumeStep, actions: &mut Vec<Action>) {
        let VolumeStep::Destroy { seq, volumes } = step else { return };
        for (volume, record) in volumes {
            if let Some((key, record)) = VolumeKey::of(volume).zip(*record)
                && self.unavailable.contains_key(&key)
            {
                let removal = Removal { seq: *seq, volume: volume.clone(), record };
                actions.push(self.disks.defer(removal));
            }
        }
    }

    /// Returns the steps that repeat the removals on working disks.
    pub(super) fn retry_removals(&self) -> impl Iterator<Item = Action> {
        let due = self.disks.removals.iter().filter(|it| {
            // An old copy of the checkpoint may have the removal without the end of its batch.
            let is_destroyed = self.record_of(&it.volume).is_none_or(|now| now.create_seq > it.seq);
            is_destroyed && self.disks.failure(&it.volume).is_none()
        });
        due.map(|it| Action::Volumes(VolumeStep::Retry(Box::new(it.clone()))))
    }

    pub(super) fn on_removal_ended(&mut self, removal: &Removal, actions: &mut Vec<Action>) {
        self.disks.removals.retain(|it| it != removal);
        actions.extend([self.disks.checkpoint(), Action::EmptyTrash(self.applied_seq)]);
    }
}
