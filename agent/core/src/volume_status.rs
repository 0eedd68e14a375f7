//! Tracks volumes that become unavailable or return. The agent reports a change by registering
//! again, because the registration lists the unavailable volumes and the flaws of stamps.

use agent_protocol::copy::Contents;
use resources::resource::Resource;

use super::event::{
    Action, Pause, RecordedVolumes, UnavailableVolume, VolumeCheck, VolumeKey, VolumeRecord,
};
use super::{Core, Session};

impl Core {
    /// Returns the volumes with their checkpoint records, except abandoned ones.
    pub fn recorded_volumes(&self) -> RecordedVolumes {
        self.recorded.clone()
    }

    /// Brings a volume's entry in `recorded` up to date.
    pub(super) fn index_volume(&mut self, key: VolumeKey) {
        let found = self.total.find_volume(&key.role, &key.id).zip(self.volumes.get(&key));
        if let Some((volume, record)) = found
            && self.copies.contents(&key) != Contents::Abandoned
        {
            self.recorded.insert_mut(key, (volume.clone(), *record));
        } else {
            self.recorded.remove_mut(&key);
        }
    }

    /// Returns the checkpoint record of a volume.
    pub fn record_of(&self, volume: &Resource) -> Option<&VolumeRecord> {
        self.volumes.get(&VolumeKey::of(volume)?)
    }

    /// Returns the volumes that no task or executor holds.
    pub fn unused_volumes(&self) -> Vec<Resource> {
        let used = self.tasks.used_volumes();
        let is_unused =
            |volume: &&Resource| VolumeKey::of(volume).is_some_and(|key| !used.contains(&key));
        self.total.volumes().filter(is_unused).cloned().collect()
    }

    /// Applies the result of a volume check. Ignores volumes destroyed or recreated since the
    /// check, and the whole result while a batch is moving directories.
    pub(super) fn on_volumes_checked(
        &mut self,
        checks: Vec<VolumeCheck>,
        actions: &mut Vec<Action>,
    ) {
        if self.batch.is_some() {
            return;
        }
        actions.extend(self.copies.on_use(self.tasks.used_volumes(), self.tasks.wall_time()));
        actions.extend(self.retry_removals());
        let mut has_changed = false;
        for VolumeCheck { key, record, problem, flaw } in checks {
            if self.volumes.get(&key) != Some(&record)
                || self.copies.contents(&key) == Contents::Abandoned
            {
                continue;
            }
            let Some(volume) = self.total.find_volume(&key.role, &key.id).cloned() else {
                continue;
            };
            // Reads of a failed disk prove nothing, whether they succeed or not.
            let (problem, flaw) =
                self.disks.failure(&volume).map_or((problem, flaw), |it| (Some(it), None));
            if let Some(checkpoint) = flaw.and_then(|flaw| self.copies.on_flaw(&key, flaw)) {
                actions.push(checkpoint);
                has_changed = true;
            }
            let previous = match problem {
                Some(reason) => self.unavailable.insert(key, UnavailableVolume { volume, reason }),
                None if self.unavailable.remove(&key).is_none() => continue,
                None => None,
            };
            has_changed |= previous.is_none();
        }
        if has_changed {
            self.report_volumes(actions);
        }
    }

    /// The masters may be withholding the volume until a registration shows it as complete.
    pub(super) fn on_volume_imported(&mut self, key: VolumeKey, actions: &mut Vec<Action>) {
        let was_incomplete = self.copies.contents(&key) != Contents::Complete;
        actions.extend(self.copies.on_import(key, self.applied_seq.next()));
        if was_incomplete {
            self.report_volumes(actions);
        }
    }

    pub(super) fn report_volumes(&mut self, actions: &mut Vec<Action>) {
        if matches!(self.session, Session::Registering(_) | Session::Registered(_)) {
            let reason = "reregistering to report a change in volume availability".to_owned();
            self.close(reason, Pause::Short, actions);
        }
    }
}
