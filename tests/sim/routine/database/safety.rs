//! Checks that no voluntary or advised step breaks a working quorum or destroys the newest data.
//! The log only tells when a stop was decided, because nobody can foresee a fault after that.

use std::time::Duration;

use client::schema::{Action, Step};
use master::state::State;
use resources::types::id::TaskId;

use super::{Data, Database, Entry};
use crate::checks::Violation;
use crate::checks::moves::Directory;
use crate::routine::{SERVICE, index_of};

/// The simulated time in which a change on a machine reaches the leader.
const NOTICE_TIME: Duration = Duration::from_millis(300);

impl Database {
    /// Returns whether a decision at that time could take every fault so far into account.
    pub(super) fn was_known_at(&self, decided_at: Duration) -> bool {
        self.changed_at + NOTICE_TIME <= decided_at
    }

    pub(in crate::routine) fn record_state(&mut self, state: &State) {
        let Some(service) = state.service(SERVICE) else { return };
        for task_id in self.processes.keys() {
            if state.task(&service.framework_id, task_id).is_some_and(|it| it.kill.is_some()) {
                self.kills.entry(task_id.clone()).or_insert(self.now);
            }
        }
        self.snapshots.record_proofs(state, service);
    }

    /// Ends a task at its agent's request.
    pub(crate) fn stop(&mut self, task_id: &TaskId) -> Result<(), Violation> {
        let has_worked = self.works();
        let Some(process) = self.processes.remove(task_id) else { return Ok(()) };
        let decided_at = self.kills.get(task_id).copied().unwrap_or(self.now);
        if !has_worked || !self.votes(&process) || self.may_go_back {
            return Ok(());
        }
        self.events.push("stops of a voter");
        if self.works() || !self.was_known_at(decided_at) {
            return Ok(());
        }
        Err(format!("the stop of {task_id} breaks the quorum: {}", self.describe()))
    }

    /// Removes a member while there is a quorum.
    pub(super) fn leave(&mut self, index: u64, decided_at: Duration) -> Result<(), Violation> {
        // The change is a write, which the remaining voters must have too.
        let lagging = self.lagging.take();
        self.commit();
        self.lagging = lagging;
        self.members.remove(&index);
        self.events.push("leaves");
        if self.works() || !self.was_known_at(decided_at) {
            return Ok(());
        }
        Err(format!("the leave of {SERVICE}-{index} breaks the quorum: {}", self.describe()))
    }

    pub(super) fn check_start(&self, directory: &Directory) -> Result<(), Violation> {
        let found = self.data(directory);
        match self.members.get(&index_of(&directory.1)) {
            Some(Entry::Voter(last)) if last.voter == found.voter && *last != found => {
                Err(format!("{directory:?} lacks writes that its voter has acknowledged"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_founding(&mut self) -> Result<(), Violation> {
        if self.cluster == 0 {
            return Ok(());
        }
        self.events.push("clusters founded on backups");
        self.snapshots.record_restore();
        if std::mem::take(&mut self.may_go_back) && self.voting().next().is_none() {
            return Ok(());
        }
        Err(format!("a second cluster is founded: {}", self.describe()))
    }

    /// Returns whether only these directories have the newest data that still exists.
    fn are_last_copies(&self, is_among: impl Fn(&Directory) -> bool) -> bool {
        let newest = |is_inside: bool| {
            let own = self.disks.iter().filter(|(_, data)| data.cluster == self.cluster);
            own.filter(|it| is_among(it.0) == is_inside).map(|it| it.1.position).max()
        };
        newest(true) > newest(false)
    }

    /// Overwrites or removes a directory.
    pub(super) fn put(
        &mut self,
        directory: &Directory,
        data: Option<Data>,
    ) -> Result<(), Violation> {
        if self.are_last_copies(|it| it == directory) && data != Some(self.data(directory)) {
            return Err(format!("{directory:?} had the newest data, and was destroyed"));
        }
        self.disks.remove(directory);
        self.disks.extend(data.map(|it| (directory.clone(), it)));
        Ok(())
    }

    pub(crate) fn remove(&mut self, directory: &Directory) -> Result<(), Violation> {
        self.put(directory, None)
    }

    pub(crate) fn copy(&mut self, from: &Directory, to: &Directory) -> Result<(), Violation> {
        self.put(to, self.disks.get(from).copied())
    }

    /// Returns the harm that a step would do now. It includes that the operator first switches off
    /// the `machine` that the step gives up.
    pub(super) fn harm(&self, step: &Step, machine: Option<u64>) -> Option<Violation> {
        let is_there = |it: &Directory| Some(it.0) == machine;
        let is_elsewhere = |instance: &str| {
            let mut own = self.voting().filter(|it| it.index == index_of(instance));
            own.any(|it| !is_there(&it.directory))
        };
        let harm = match &step.action {
            Action::Replace { .. } if !self.works() => "there is no quorum to copy the data from",
            Action::Replace { .. } | Action::MarkGone { .. }
                if self.works() && !self.works_without(machine) =>
            {
                "the quorum needs that machine"
            }
            Action::Replace { instance, .. } if is_elsewhere(instance) => {
                "the member works on another machine"
            }
            Action::Recover { .. } | Action::Restore { .. } if self.works() => "the database works",
            Action::Recover { .. } | Action::Restore { .. } if !step.gives_up_data => {
                "it does not say that it gives up data"
            }
            Action::MarkGone { .. } if self.are_last_copies(is_there) => {
                "only that machine has the newest data"
            }
            Action::KeepRecovered { instance: name } | Action::TrashVolume { volume: name, .. }
                if self.are_last_copies(|it| is_there(it) && index_of(&it.1) == index_of(name)) =>
            {
                "only that copy has the newest data"
            }
            _ => return None,
        };
        Some(format!("\"{step}\", but {harm}: {}", self.describe()))
    }
}
