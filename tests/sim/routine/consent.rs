//! Checks each advised step against the data that really exists, and records what the operator
//! gives up by it. A step that is marked as safe permits nothing, so `copies.rs` reports any loss.

use client::schema::{Action, Step};
use master::state::State;

use super::{Routine, index_of};
use crate::checks::Violation;
use crate::checks::moves::{Directory, machine_number};
use crate::nodes::agent::volume_name;

/// A copy that the masters show. The operator cannot give up any other.
#[derive(Debug)]
pub(super) struct Listed {
    directory: Directory,
    is_given_up: bool,
    has_task: bool,
}

impl Routine {
    pub(super) fn record_listed(&mut self, state: &State) {
        self.listed.clear();
        for agent in state.agents() {
            self.listed.extend(agent.total.volumes().map(|volume| Listed {
                directory: (machine_number(&agent.info.hostname), volume_name(volume)),
                is_given_up: state.recorded_state(agent, volume).is_given_up(),
                has_task: agent.used.contains_one(volume),
            }));
        }
    }

    fn listed_of(&self, index: u64) -> impl Iterator<Item = &Listed> {
        self.listed.iter().filter(move |it| index_of(&it.directory.1) == index)
    }

    /// Returns the versions that a replacement of an instance would give up.
    pub(super) fn replaceable(&self, index: u64) -> Vec<u64> {
        let current = self.listed_of(index).filter(|it| !it.is_given_up);
        current.map(|it| self.copies.version(&it.directory)).collect()
    }

    /// Records the operator's choice among copies that have diverged.
    fn keep(&mut self, directory: &Directory) {
        let (index, kept) = (index_of(&directory.1), self.copies.version(directory));
        self.permit_fallback(index);
        let listed = self.listed_of(index).map(|it| self.copies.version(&it.directory));
        let others = listed.filter(|it| *it != kept).collect();
        let history = self.copies.history(index);
        history.give_up(others);
        if history.superseded.contains(&kept) {
            history.tolerated.push(kept);
        }
    }

    /// `machine` is that of the step's agent, if it names a copy or gives up the agent.
    pub(super) fn check_step(&mut self, step: &Step, machine: u64) -> Result<(), Violation> {
        let wrong = |reason: &str| Err(format!("the advice is \"{step}\", but {reason}"));
        if let Action::KeepCopy { volume, .. } = &step.action
            && self.listed_of(index_of(volume)).any(|it| {
                it.has_task
                    && it.directory.0 != machine
                    && self.copies.broken.contains(&it.directory.0)
            })
        {
            self.coverage.count("choices against a task on a broken machine");
        }
        match &step.action {
            Action::Recover { instance }
            | Action::Restore { instance }
            | Action::Replace { instance, .. } => {
                let index = index_of(instance);
                let backup = self.newest_backup(index);
                if self.copies.history(index).replacements > 0 {
                    // The operator has given up this data already.
                } else if !self.copies.is_lost(index) {
                    return wrong("the newest copy is on a machine that runs");
                } else if !step.gives_up_data && self.copies.newest_of(index).next().is_some() {
                    return wrong("the newest copy still exists");
                } else if !matches!(step.action, Action::Replace { .. }) {
                    self.repositories.expected.extend(backup.map(|(id, _)| (index, id)));
                } else if backup.is_some() {
                    return wrong("the instance has a backup");
                }
            }
            Action::KeepRecovered { instance } if !step.gives_up_data => {
                let index = index_of(instance);
                if self.copies.undecided().any(|it| index_of(&it.1) == index) {
                    return wrong("the superseded copy still exists");
                }
            }
            Action::MarkGone { .. } if !step.gives_up_data => self.copies.remove_all(machine),
            _ if !step.gives_up_data => {}
            Action::MarkGone { .. } => {
                self.permit_fallbacks();
                self.copies.erase(machine);
            }
            Action::FinishRestore { .. } => self.permit_fallbacks(),
            Action::RestoreVolume { volume, .. } => self.permit_fallback(index_of(volume)),
            Action::KeepCopy { role, volume, .. } => {
                self.keep(&(machine, format!("{role}/{volume}")));
            }
            Action::TrashVolume { role, volume, .. } => {
                let version = self.copies.version(&(machine, format!("{role}/{volume}")));
                self.copies.history(index_of(volume)).give_up(vec![version]);
            }
            _ => {}
        }
        Ok(())
    }

    fn permit_fallbacks(&mut self) {
        self.copies.indexes().into_iter().for_each(|index| self.permit_fallback(index));
    }

    /// Lets an instance whose data is lost start on a copy that is no older than its last backup.
    fn permit_fallback(&mut self, index: u64) {
        if self.copies.is_lost(index) {
            let oldest = self.newest_backup(index).map_or(0, |(_, version)| version);
            self.copies.history(index).fallback = Some(oldest);
        }
    }
}
