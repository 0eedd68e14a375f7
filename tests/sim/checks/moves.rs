//! Invariants of moves: the switch goes to a copy with the source's final data, no process uses a
//! copy that is not the current one, and nothing is left behind. The data of a volume is modelled
//! as a number, which every launch on it changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use agent_protocol::transfer::{JobId, Transfer, TransferStatus};
use master::state::State;
use master::state::jobs::{Move, Phase};
use resources::types::id::LogIndex;

use super::Violation;
use super::services::ServiceObservations;
use crate::nodes::agent::volume_name;
use crate::nodes::master::Masters;
use crate::observations::Observations;

/// The role of the one volume that is moved without a service.
pub(crate) const ROLE: &str = "moved";
/// The role of the one reservation that is moved whole, and the sum of its memory and disk.
pub(crate) const WHOLE_ROLE: &str = "whole";
const WHOLE_MIB: i64 = 52;

/// A volume's directory: the machine, and `role/id`.
pub(crate) type Directory = (u64, String);

/// The data in all directories, and the moves that have been seen to end.
#[derive(Debug, Default)]
pub(crate) struct MoveObservations {
    data: BTreeMap<Directory, u64>,
    writes: u64,
    left_behind: BTreeSet<Directory>,
    /// The volumes of each move on its source. Their copies may have other ids.
    originals: BTreeMap<JobId, Vec<String>>,
    /// The directory that a move has copied each of them to.
    copies: BTreeMap<(JobId, Directory), Directory>,
    /// Whether each ended move has switched.
    ended: BTreeMap<JobId, bool>,
    checked: LogIndex,
}

impl MoveObservations {
    /// Gives a directory data that no other has.
    fn write(&mut self, directory: Directory) {
        self.writes += 1;
        self.data.insert(directory, self.writes);
    }

    pub(crate) fn created(&mut self, machine: u64, volume: String) {
        self.left_behind.remove(&(machine, volume.clone()));
        self.write((machine, volume));
    }

    /// Returns the number of moves that have switched, and of those that were undone.
    pub(crate) fn outcomes(&self) -> (usize, usize) {
        let finished = self.ended.values().filter(|has_switched| **has_switched).count();
        (finished, self.ended.len() - finished)
    }
}

impl ServiceObservations {
    pub(crate) fn is_in_use(&self, (machine, volume): &Directory) -> bool {
        let mut tables = self.machines.iter().filter_map(Weak::upgrade);
        tables.any(|table| table.has_user(*machine, volume))
    }
}

impl Observations {
    /// Records that a process starts to write to a volume.
    pub(crate) fn record_launch_on(&mut self, machine: u64, volume: String) {
        if self.database().is_some() {
            return;
        }
        let event = format!("a{machine} writes to {volume}");
        self.record_routine(event, |it| it.copies.write((machine, volume.clone())));
        if self.moves.left_behind.contains(&(machine, volume.clone())) {
            let violation = format!("a task uses {volume} on a{machine} after it has moved away");
            self.violation.get_or_insert(violation);
        }
        self.moves.write((machine, volume));
    }

    /// Copies the volumes of a transfer to a machine. A copy of a volume in use is inconsistent.
    pub(crate) fn copy(&mut self, machine: u64, transfer: &Transfer) -> TransferStatus {
        if let Some(routine) = &mut self.routine {
            return routine.copies.copy(machine, transfer, |from, to| {
                if let Some(Err(violation)) = routine.database.as_mut().map(|it| it.copy(from, to))
                {
                    self.violation.get_or_insert(violation);
                }
                self.services.is_in_use(from)
            });
        }
        let id = transfer.move_id;
        match self.moves.ended.get(&id) {
            // A real agent stops the copy before it destroys the volume.
            Some(false) => return TransferStatus::Running,
            Some(true) => {
                self.violation.get_or_insert(format!("a{machine} copies after the switch of {id}"));
            }
            None => {}
        }
        let source = source_machine(transfer);
        for (original, copy) in self.moves.originals[&id].clone().into_iter().zip(&transfer.volumes)
        {
            let (from, to) = ((source, original), (machine, volume_name(copy)));
            self.moves.copies.insert((id, from.clone()), to.clone());
            if self.services.is_in_use(&to) {
                self.violation
                    .get_or_insert(format!("move {id} overwrites {to:?}, which is in use"));
            }
            match self.moves.data.get(&from).filter(|_| !self.services.is_in_use(&from)).copied() {
                Some(data) => drop(self.moves.data.insert(to, data)),
                None => self.moves.write(to),
            }
        }
        TransferStatus::Done
    }
}

pub(crate) fn source_machine(transfer: &Transfer) -> u64 {
    machine_number(transfer.source.as_ref().unwrap().address.split(':').next().unwrap())
}

pub(crate) fn machine_number(hostname: &str) -> u64 {
    hostname.trim_start_matches('a').parse().unwrap()
}

/// Checks each new state that any master reaches. No agent has learned of it yet.
pub(crate) fn check(masters: &Masters, seen: &mut Observations) -> Result<(), Violation> {
    for running in masters.values() {
        running.master.node().read_at(|applied, replica| {
            if applied <= seen.moves.checked {
                return Ok(());
            }
            seen.moves.checked = applied;
            let state = replica.state();
            for job in state.running_moves() {
                seen.moves.originals.insert(job.id, job.volumes.iter().map(volume_name).collect());
            }
            for job in state.moves().filter(|job| !job.is_running()) {
                let has_switched = job.phase == Phase::Finished;
                if seen.moves.ended.insert(job.id, has_switched).is_none() && has_switched {
                    switch_keeps_the_data(state, job, seen)?;
                }
            }
            reservation_is_whole(state)?;
            one_copy_is_usable(state)
        })?;
    }
    Ok(())
}

fn switch_keeps_the_data(
    state: &State,
    job: &Move,
    seen: &mut Observations,
) -> Result<(), Violation> {
    let [source, target] =
        [&job.source, &job.target].map(|it| state.agent_by_checkpoint(it).unwrap());
    for volume in job.volumes.iter().map(volume_name) {
        let from = (machine_number(&source.info.hostname), volume);
        let Some(to) = seen.moves.copies.get(&(job.id, from.clone())) else {
            return Err(format!("{job}, but it has not copied {from:?}"));
        };
        if seen.services.is_in_use(&from) || seen.moves.data.get(&from) != seen.moves.data.get(to) {
            return Err(format!("{job}, but {to:?} lacks the last writes to {from:?}"));
        }
        if !target.total.volumes().any(|it| volume_name(it) == to.1 && !target.is_inactive_copy(it))
        {
            return Err(format!("{job}, but {to:?} is not the current copy"));
        }
        seen.moves.left_behind.insert(from);
    }
    Ok(())
}

/// Checks that the plain volume has one current copy, and that no other could be offered.
fn one_copy_is_usable(state: &State) -> Result<(), Violation> {
    if state.moves().all(|job| job.role.as_str() != ROLE) {
        return Ok(());
    }
    let mut current = 0;
    for agent in state.agents() {
        for volume in agent.total.volumes().filter(|it| volume_name(it).starts_with(ROLE)) {
            if !agent.is_inactive_copy(volume) {
                current += 1;
            } else if !agent.withheld().contains_one(volume) {
                return Err(format!("{volume} on {} is not current, but is offered", agent.id));
            }
        }
    }
    if current == 1 {
        Ok(())
    } else {
        Err(format!("{current} copies of the moved volume are usable"))
    }
}

/// Checks that one agent may offer all of the labelled reservation, or none any while it moves.
fn reservation_is_whole(state: &State) -> Result<(), Violation> {
    let Some(job) = state.moves().find(|job| job.role.as_str() == WHOLE_ROLE) else {
        return Ok(());
    };
    // The source has failed a CREATE that was pending at the start. The next step fails the move.
    let source = state.agent_by_checkpoint(&job.source).unwrap();
    if job.is_running() && !job.volumes.iter().all(|it| source.total.contains_one(it)) {
        return Ok(());
    }
    let usable = state.agents().map(|agent| {
        let mut own = agent.total.reserved(&job.role);
        own.subtract_all(&agent.withheld_by_jobs());
        own.subtract_all(&agent.disk_of_uncreated_copies());
        own.iter().map(|it| it.value.quantity().milli() / 1000).sum::<i64>()
    });
    let usable = Vec::from_iter(usable.filter(|amount| *amount > 0));
    // A running move is listed first.
    if usable == Vec::from_iter((!job.is_running()).then_some(WHOLE_MIB)) {
        return Ok(());
    }
    Err(format!("agents may offer {usable:?} MiB of the labelled reservation"))
}

/// Returns whether all moves have ended and released everything but the current copy.
pub(crate) fn are_settled(state: &State) -> bool {
    let all = state.agents().flat_map(|agent| agent.total.iter().map(move |it| (agent, it)));
    let (mut is_locked, mut reserved) = (false, 0);
    for (agent, resource) in all {
        // The trash keeps the last copy of a volume until an operator decides.
        let is_last = || state.successor_fault(agent, resource, |_| true).is_some();
        is_locked |= agent.job_of(resource).is_some() && !is_last();
        reserved += usize::from(resource.reservation_role().is_some_and(|it| it.as_str() == ROLE));
    }
    state.running_moves().next().is_none() && !is_locked && reserved <= 1
}
