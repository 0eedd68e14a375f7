//! Volumes that a file has created with `await_import`. Such a volume is not offered, launched on,
//! moved or exported, because each would pass an empty directory off as its data.
//!
//! Its CREATE stamps it as incomplete. The agent registers again after an import, and only a
//! complete stamp ends the wait, so no crash of a client or master can end it early.

use agent_protocol::copy::{Contents, CopyReport};
use resources::resource::Resource;

use crate::agents::Agent;
use crate::command::Rejection;
use crate::reservations::safeguards::{SafeguardKind, volume_name};

impl Agent {
    /// Returns whether a resource is a volume that waits for its data.
    #[must_use]
    pub fn awaits_import(&self, resource: &Resource) -> bool {
        let imports = &self.ownership.imports;
        !imports.is_empty() && volume_name(resource).is_some_and(|name| imports.contains_key(&name))
    }

    /// Returns the volumes that wait for their data.
    pub fn awaiting_import(&self) -> impl Iterator<Item = &Resource> {
        self.ownership.imports.keys().filter_map(|(role, id)| self.total.find_volume(role, id))
    }

    /// Checks that none of these volumes waits for its data.
    ///
    /// # Errors
    /// Names those that do.
    pub fn check_imported(&self, volumes: &[Resource]) -> Result<(), Rejection> {
        let volumes = Vec::from_iter(volumes.iter().filter(|it| self.awaits_import(it)).cloned());
        if volumes.is_empty() {
            return Ok(());
        }
        let guard = SafeguardKind::AwaitingImport;
        Err(Rejection::VolumesGuarded { agent_id: self.id.clone(), volumes, guard })
    }

    /// Returns whether a stamp shows that an awaited import is complete.
    #[must_use]
    pub fn is_import_reported(&self, report: &CopyReport) -> bool {
        let name = (report.role.clone(), report.volume_id.clone());
        // An older stamp belongs to an earlier volume of the same name.
        report.stamp.contents == Contents::Complete
            && self.ownership.imports.get(&name).is_some_and(|seq| report.stamp.used_seq > *seq)
    }

    /// Keeps a wait from passing to a later volume with the same id. A DESTROY must not end it,
    /// because the agent refuses that order during an import, which may then fail too.
    pub(super) fn drop_imports(&mut self, created: &[Resource]) {
        if self.ownership.imports.is_empty() {
            return;
        }
        let mut stale = Vec::from_iter(created.iter().filter_map(volume_name));
        // Without pending orders, no missing volume can come back.
        if self.pending.is_empty() {
            let names = self.ownership.imports.keys();
            stale.extend(
                names.filter(|(role, id)| self.total.find_volume(role, id).is_none()).cloned(),
            );
        }
        for name in &stale {
            self.ownership.imports.remove_mut(name);
        }
    }

    /// Ends the waits for the imports that a registration reports.
    pub(crate) fn note_imports(&mut self, reports: &[CopyReport]) {
        self.drop_imports(&[]);
        for it in reports {
            if self.is_import_reported(it) {
                self.ownership.imports.remove_mut(&(it.role.clone(), it.volume_id.clone()));
            }
        }
    }
}
