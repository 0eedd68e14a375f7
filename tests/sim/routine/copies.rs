//! Checks that the newest copy of a volume is never destroyed, overwritten or passed over. The data
//! of an instance is modelled as a version, from which each of its starts derives a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use agent_protocol::transfer::{Transfer, TransferStatus};

use super::{SERVICE, index_of};
use crate::checks::Violation;
use crate::checks::moves::{Directory, source_machine};
use crate::nodes::agent::volume_name;

/// The version of a new directory, from which all others descend.
pub(super) const EMPTY: u64 = 0;
/// The version of a copy that was made while its source was in use.
const TORN: u64 = u64::MAX;

/// The versions of one instance, and what the operator has given up.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The version with which it must go on.
    pub(super) newest: u64,
    /// The versions that jobs have switched away from since its last start.
    replaced: Vec<u64>,
    /// Those of them to which restored masters may return, because they lack the switch, and a
    /// superseded one that the operator has chosen.
    pub(super) tolerated: Vec<u64>,
    /// The versions that it has left on lost machines, until the operator chooses a copy.
    pub(super) superseded: Vec<u64>,
    /// Whether it has yet to become ready on the copy that a job has switched it to.
    pub(super) is_untried: bool,
    /// The superseded versions on which it never became ready.
    never_ready: BTreeSet<u64>,
    /// The superseded versions, also after the operator's decision. Restored masters ask again.
    pub(super) diverged: BTreeSet<u64>,
    /// The versions that the operator has given up.
    given_up: BTreeSet<u64>,
    /// The number of times that it may start empty.
    pub(super) replacements: i32,
    /// If its data was lost and given up: its next start may use any descendant of this version.
    pub(super) fallback: Option<u64>,
}

impl History {
    fn accepts(&self, version: u64) -> bool {
        version == self.newest || self.tolerated.contains(&version)
    }

    pub(super) fn give_up(&mut self, versions: Vec<u64>) {
        self.superseded.retain(|it| !versions.contains(it));
        self.given_up.extend(versions);
    }

    /// Records a return to a superseded version, and returns whether that was the right one. Only
    /// copies that were never ready may be passed over.
    pub(super) fn return_to(&mut self, version: u64) -> bool {
        let Some(at) = self.superseded.iter().rposition(|it| *it == version) else { return false };
        self.superseded.remove(at);
        self.superseded[at..].iter().all(|it| self.never_ready.contains(it))
    }

    fn supersede(&mut self, version: u64) {
        self.never_ready.extend(self.is_untried.then_some(version));
        self.diverged.insert(version);
        if version != EMPTY && !self.given_up.contains(&version) {
            self.superseded.push(version);
        }
    }
}

/// The contents of all volume directories.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    versions: BTreeMap<Directory, u64>,
    parents: BTreeMap<u64, u64>,
    histories: BTreeMap<u64, History>,
    /// The machines that are broken.
    pub(crate) broken: BTreeSet<u64>,
    /// The contents of lost disks.
    erased: Vec<(Directory, u64)>,
    pub(super) are_masters_restored: bool,
    /// The transfers that each machine takes part in.
    pub(crate) transfers: BTreeMap<u64, Vec<Transfer>>,
    /// Whether a directory was removed or overwritten since the last check.
    has_changed: bool,
}

impl Copies {
    pub(crate) fn create(&mut self, directory: Directory) {
        self.history(index_of(&directory.1));
        self.versions.entry(directory).or_default();
    }

    pub(crate) fn remove(&mut self, directory: &Directory) {
        self.versions.remove(directory);
        self.has_changed = true;
    }

    pub(super) fn remove_all(&mut self, machine: u64) {
        self.versions.retain(|it, _| it.0 != machine);
        self.has_changed = true;
    }

    /// Records a loss of all of a machine's data for which Holdfast is not responsible.
    pub(crate) fn erase(&mut self, machine: u64) {
        self.erased.extend(self.versions.extract_if(.., |it, _| it.0 == machine));
    }

    pub(crate) fn was_erased(&self, directory: &Directory) -> bool {
        self.erased.iter().any(|(it, _)| it == directory)
    }

    pub(super) fn exists(&self, directory: &Directory) -> bool {
        self.versions.contains_key(directory)
    }

    pub(super) fn history(&mut self, index: u64) -> &mut History {
        self.histories.entry(index).or_default()
    }

    pub(super) fn indexes(&self) -> Vec<u64> {
        self.histories.keys().copied().collect()
    }

    /// Returns the directories with which an instance may go on.
    pub(super) fn newest_of(&self, index: u64) -> impl Iterator<Item = &Directory> {
        self.versions.keys().filter(move |it| index_of(&it.1) == index && self.is_newest(it))
    }

    fn is_newest(&self, directory: &Directory) -> bool {
        let version = self.versions.get(directory);
        version.is_some_and(|it| self.histories[&index_of(&directory.1)].accepts(*it))
    }

    /// Returns whether a directory has the newest data, or other data that the operator accepts.
    pub(super) fn is_permitted(&self, directory: &Directory) -> bool {
        let Some(&version) = self.versions.get(directory) else { return false };
        let history = &self.histories[&index_of(&directory.1)];
        history.accepts(version)
            || version == EMPTY && history.replacements > 0
            || history.fallback.is_some_and(|it| self.lineage(version).any(|own| own == it))
    }

    /// Returns whether an instance's newest data is on a broken machine or a lost disk.
    pub(super) fn is_lost(&self, index: u64) -> bool {
        let is_newest = |(it, version): &(Directory, u64)| {
            index_of(&it.1) == index && self.histories[&index].accepts(*version)
        };
        self.erased.iter().any(is_newest)
            || self.newest_of(index).any(|it| self.broken.contains(&it.0))
    }

    /// Returns a version and its ancestors, newest first.
    pub(super) fn lineage(&self, version: u64) -> impl Iterator<Item = u64> {
        successors(Some(version), |it| self.parents.get(it).copied())
    }

    pub(super) fn version(&self, directory: &Directory) -> u64 {
        self.versions.get(directory).copied().unwrap_or_default()
    }

    /// Overwrites a directory with a new version, and returns that.
    pub(super) fn derive(&mut self, directory: &Directory, parent: u64) -> u64 {
        let version = self.parents.len() as u64 + 1;
        self.parents.insert(version, parent);
        self.versions.entry(directory.clone()).and_modify(|it| *it = version);
        self.has_changed = true;
        version
    }

    /// Records that an instance must go on with another version.
    pub(super) fn switch(&mut self, index: u64, version: u64, keeps_old: bool) {
        let history = self.history(index);
        let old = std::mem::replace(&mut history.newest, version);
        history.replaced.push(old);
        history.fallback = None;
        if keeps_old {
            history.supersede(old);
        }
    }

    pub(super) fn record_restore(&mut self) {
        self.are_masters_restored = true;
        self.histories.values_mut().for_each(|it| it.tolerated.clone_from(&it.replaced));
    }

    /// Records that an instance starts on a directory.
    pub(crate) fn write(&mut self, directory: Directory) -> Result<(), Violation> {
        if !self.is_permitted(&directory) {
            let (machine, volume) = directory;
            return Err(format!("a task starts on a stale or empty {volume} on a{machine}"));
        }
        let found = self.version(&directory);
        let written = self.derive(&directory, found);
        let history = self.history(index_of(&directory.1));
        if !history.accepts(found) {
            if found == EMPTY && history.replacements > 0 {
                history.replacements -= 1;
            } else {
                history.supersede(history.newest);
            }
        }
        history.superseded.retain(|it| *it != found);
        history.replaced.clear();
        history.tolerated.clear();
        (history.newest, history.fallback) = (written, None);
        Ok(())
    }

    /// Runs one pass of a move on its target. The two agents may have different ids for a volume.
    /// `on_copy` gets each source and target, and returns whether the source is in use.
    pub(crate) fn copy(
        &mut self,
        target: u64,
        transfer: &Transfer,
        mut on_copy: impl FnMut(&Directory, &Directory) -> bool,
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
            *copy = if on_copy(&from, &to) { TORN } else { version };
            self.has_changed = true;
        }
        TransferStatus::Done
    }

    pub(super) fn newest_exist(&mut self) -> Result<(), Violation> {
        if !std::mem::take(&mut self.has_changed) {
            return Ok(());
        }
        let all = || self.versions.values().chain(self.erased.iter().map(|(_, version)| version));
        for (index, history) in &self.histories {
            if !history.superseded.iter().all(|kept| all().any(|it| it == kept)) {
                return Err(format!("the superseded copy of {SERVICE}-{index}-data was destroyed"));
            }
            if history.newest != EMPTY && !all().any(|it| history.accepts(*it)) {
                return Err(format!("the newest copy of {SERVICE}-{index}-data was destroyed"));
            }
        }
        Ok(())
    }

    /// Returns the directories with writes that the instance lacks, and that nobody has given up.
    pub(super) fn undecided(&self) -> impl Iterator<Item = &Directory> {
        self.versions.keys().filter(|directory| {
            let version = self.version(directory);
            self.histories[&index_of(&directory.1)].superseded.contains(&version)
                && self.erased.iter().all(|(_, it)| *it != version)
        })
    }

    /// Checks the state in which all is well. The trash outlasts a run, so a copy that was put
    /// there without the operator's consent would otherwise go unnoticed.
    pub(super) fn check_decided(&self) -> Result<(), Violation> {
        let Some((machine, volume)) = self.undecided().next() else { return Ok(()) };
        Err(format!("all is well, but nobody has given up the writes to {volume} on a{machine}"))
    }
}
