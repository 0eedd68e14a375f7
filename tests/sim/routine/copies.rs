//! Checks that the newest copy of a volume is never destroyed, overwritten or passed over. The data
//! of an instance is modelled as a version, which each of its starts increments.

use std::collections::BTreeMap;

use agent_protocol::transfer::{Transfer, TransferStatus};

use super::{SERVICE, index_of};
use crate::checks::Violation;
use crate::checks::moves::{Directory, source_machine};
use crate::nodes::agent::volume_name;

/// The contents of all volume directories.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// Version 0 is an empty directory or an inconsistent copy.
    versions: BTreeMap<Directory, u64>,
    /// The last version that each instance has written.
    newest: BTreeMap<u64, u64>,
    /// The versions that jobs have switched away from since each instance's last start.
    replaced: BTreeMap<u64, Vec<u64>>,
    /// Those of them to which restored masters may return, because they lack the switch.
    tolerated: BTreeMap<u64, Vec<u64>>,
    /// The versions that recoveries have replaced, until the operator chooses a copy.
    pub(super) superseded: BTreeMap<u64, Vec<u64>>,
    pub(super) are_masters_restored: bool,
    /// The transfers that each machine takes part in.
    pub(crate) transfers: BTreeMap<u64, Vec<Transfer>>,
    /// Whether a directory was removed or overwritten since the last check.
    has_changed: bool,
}

impl Copies {
    pub(crate) fn create(&mut self, directory: Directory) {
        self.versions.entry(directory).or_default();
    }

    pub(crate) fn remove(&mut self, directory: &Directory) {
        self.versions.remove(directory);
        self.has_changed = true;
    }

    pub(super) fn is_newest(&self, directory: &Directory) -> bool {
        let newest = self.newest.get(&index_of(&directory.1)).unwrap_or(&0);
        let tolerated = self.tolerated.get(&index_of(&directory.1)).into_iter().flatten();
        tolerated.chain([newest]).any(|version| self.versions.get(directory) == Some(version))
    }

    pub(super) fn version(&self, directory: &Directory) -> u64 {
        self.versions.get(directory).copied().unwrap_or_default()
    }

    /// Overwrites a directory from a backup.
    pub(super) fn fill(&mut self, directory: &Directory, version: u64) {
        self.versions.entry(directory.clone()).and_modify(|it| *it = version);
        self.has_changed = true;
    }

    /// Records that an instance must go on with another version.
    pub(super) fn switch(&mut self, index: u64, version: u64, keeps_old: bool) {
        let old = self.newest.insert(index, version).unwrap_or_default();
        self.replaced.entry(index).or_default().push(old);
        self.superseded.entry(index).or_default().extend(keeps_old.then_some(old));
    }

    pub(super) fn record_restore(&mut self) {
        (self.tolerated, self.are_masters_restored) = (self.replaced.clone(), true);
    }

    /// Records that an instance starts on a directory.
    pub(crate) fn write(&mut self, directory: Directory) -> Result<(), Violation> {
        if !self.is_newest(&directory) {
            let (machine, volume) = directory;
            return Err(format!("a task starts on a stale or empty {volume} on a{machine}"));
        }
        self.replaced.remove(&index_of(&directory.1));
        self.tolerated.remove(&index_of(&directory.1));
        let newest = self.newest.entry(index_of(&directory.1)).or_default();
        *newest += 1;
        self.versions.insert(directory, *newest);
        Ok(())
    }

    /// Runs one pass of a move on its target. The two agents may have different ids for a volume.
    pub(crate) fn copy(
        &mut self,
        target: u64,
        transfer: &Transfer,
        is_in_use: impl Fn(&Directory) -> bool,
    ) -> TransferStatus {
        let source = source_machine(transfer);
        let mut served = self.transfers.get(&source).into_iter().flatten();
        let Some(served) = served.find(|it| it.secret == transfer.secret) else {
            return TransferStatus::Retrying("the source does not know the move".to_owned());
        };
        for (from, to) in served.volumes.iter().zip(&transfer.volumes) {
            let (from, to) = ((source, volume_name(from)), (target, volume_name(to)));
            let found = self.versions.get(&from).copied().zip(self.versions.get_mut(&to));
            let Some((version, copy)) = found else {
                return TransferStatus::Retrying("a directory is missing".to_owned());
            };
            *copy = if is_in_use(&from) { 0 } else { version };
            self.has_changed = true;
        }
        TransferStatus::Done
    }

    pub(super) fn newest_exist(&mut self) -> Result<(), Violation> {
        if !std::mem::take(&mut self.has_changed) {
            return Ok(());
        }
        for (index, versions) in &self.superseded {
            let exists = |kept: &u64| {
                self.versions
                    .iter()
                    .any(|(it, version)| index_of(&it.1) == *index && version == kept)
            };
            if !versions.iter().all(exists) {
                return Err(format!("the superseded copy of {SERVICE}-{index}-data was destroyed"));
            }
        }
        for index in self.newest.keys() {
            if !self.versions.keys().any(|it| index_of(&it.1) == *index && self.is_newest(it)) {
                return Err(format!("the newest copy of {SERVICE}-{index}-data was destroyed"));
            }
        }
        Ok(())
    }
}
