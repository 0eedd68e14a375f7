//! Tracks volumes that become unavailable or return. The agent reports a change by registering
//! again, because the registration lists the unavailable volumes.

use resources::resource::Resource;

use super::event::{Action, Look, Pause, Unavailable, VolumeRecord};
use super::{Core, Session};

impl Core {
    /// Returns all volumes with their checkpoint records.
    pub(crate) fn made_volumes(&self) -> Vec<(Resource, VolumeRecord)> {
        let made = self.volumes.iter().filter_map(|(key, record)| {
            let volume = self.total.find_volume(&key.role, &key.id)?;
            Some((volume.clone(), *record))
        });
        made.collect()
    }

    /// Applies the result of a volume check. Ignores volumes destroyed or recreated since the
    /// check, and the whole result while a batch is moving directories.
    pub(super) fn looked(&mut self, looks: Vec<Look>, actions: &mut Vec<Action>) {
        if self.hand.is_some() {
            return;
        }
        let mut has_moved = false;
        for Look { key, record, wrong } in looks {
            if self.volumes.get(&key) != Some(&record) {
                continue;
            }
            let Some(volume) = self.total.find_volume(&key.role, &key.id).cloned() else {
                continue;
            };
            let was = match wrong {
                Some(reason) => self.unavailable.insert(key, Unavailable { volume, reason }),
                None if self.unavailable.remove(&key).is_none() => continue,
                None => None,
            };
            has_moved |= was.is_none();
        }
        if has_moved && matches!(self.session, Session::Registered(_)) {
            let reason = "reregistering to report a change in volume availability".to_owned();
            self.close(reason, Pause::Short, actions);
        }
    }
}
