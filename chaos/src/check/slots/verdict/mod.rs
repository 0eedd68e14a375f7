//! Compares a drill's slots with the state of the leader, the agents and their disks.

use std::collections::{BTreeMap, BTreeSet};

use super::{Slot, SlotState};
use crate::check::history::POOL_MILLI;
use crate::client::Outcome;
use crate::client::observe::{Group, Groups};
use crate::cluster::disk::Contents;

/// State of a successful operation.
pub const FINISHED: &str = "OPERATION_FINISHED";

/// State of a failed operation.
pub const FAILED: &str = "OPERATION_FAILED";

/// Status for insufficient resources.
const CONFLICT: u16 = 409;
/// Status of a call for a volume that is not there, as Mesos has it.
const BAD_REQUEST: u16 = 400;

/// The listed states of each operation id; a duplicate entry adds a state.
pub type Statuses = BTreeMap<String, Vec<String>>;

/// Whether accepted operations may fail, as they can on a full disk or after an agent crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failures {
    /// Every accepted operation must succeed.
    Forbidden,
    /// An operation may fail, but then must have no effect.
    Allowed,
}

/// The results of a slot's steps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolved {
    /// Number of successful steps.
    pub finished: usize,
    /// Steps that failed.
    pub failed: usize,
    /// Operation ids with their final states.
    pub final_statuses: Vec<(String, String)>,
    /// Descriptions of invariant violations.
    pub violations: Vec<String>,
}

/// Resolves the pending steps of `slot` and updates its state. Each accepted step must have exactly
/// one final status. `group` is the leader's state under the slot's label.
pub fn resolve(
    slot: &mut Slot,
    statuses: &Statuses,
    group: Option<&Group>,
    failures: Failures,
) -> Resolved {
    let mut resolved = Resolved::default();
    let mut current = slot.state.clone();
    for planned in std::mem::take(&mut slot.pending) {
        let name = format!("{:?} of {}", planned.step, slot.label);
        match (&planned.outcome, &planned.operation_id) {
            (None | Some(Outcome::NotExecuted { .. }), _) => {}
            (Some(Outcome::Accepted), Some(id)) => match statuses.get(id).map(Vec::as_slice) {
                Some([state]) if state == FINISHED => {
                    if current != planned.before {
                        let text = format!("{name} ({id}) is done, though {current:?} was held");
                        resolved.violations.push(text);
                    }
                    current = planned.after;
                    resolved.finished += 1;
                    resolved.final_statuses.push((id.clone(), state.clone()));
                }
                Some([state]) if state == FAILED => {
                    if failures == Failures::Forbidden {
                        resolved.violations.push(format!("{name} ({id}) failed"));
                    }
                    resolved.failed += 1;
                    resolved.final_statuses.push((id.clone(), state.clone()));
                }
                found => {
                    let text =
                        format!("{name} ({id}) does not have exactly one final status: {found:?}");
                    resolved.violations.push(text);
                }
            },
            (Some(Outcome::Accepted), None) => {
                resolved.violations.push(format!("{name} was accepted without an id"));
            }
            // An earlier step failed, so the resources or the volume are missing.
            (Some(Outcome::Refused { status: CONFLICT | BAD_REQUEST, .. }), _)
                if current != planned.before => {}
            (Some(Outcome::Refused { status, text }), _) => {
                resolved.violations.push(format!("{name} was refused: {status} {text}"));
            }
            // The operation id is unknown, so the observed state decides.
            (Some(Outcome::Unknown { .. }), _) => {
                if matches(&planned.after, group) {
                    current = planned.after;
                }
            }
        }
    }
    slot.state = current;
    resolved
}

/// Returns whether `group` matches the expected state exactly.
fn matches(expected: &SlotState, group: Option<&Group>) -> bool {
    let empty = Group::default();
    let group = group.unwrap_or(&empty);
    let plain: i64 = group.plain.iter().map(|(_, milli)| milli).sum();
    match expected {
        SlotState::Empty => group.plain.is_empty() && group.volumes.is_empty(),
        SlotState::Pool => plain == POOL_MILLI && group.volumes.is_empty(),
        SlotState::Volume { id, milli } => {
            plain == POOL_MILLI - milli && group.volumes == [(id.clone(), *milli)]
        }
    }
}

/// Checks the state that `location` (a master or agent) reports for one agent: each slot matches,
/// and no other label of this run exists.
#[must_use]
pub fn check_state(location: &str, slots: &[Slot], agent: usize, groups: &Groups) -> Vec<String> {
    let of_agent = || slots.iter().filter(|slot| slot.agent == agent);
    let mismatches = of_agent().filter_map(|slot| {
        let group = groups.get(&slot.label);
        let found = group.map(|group| (&group.plain, &group.volumes));
        (!matches(&slot.state, group)).then(|| {
            format!("{location}: {} must hold {:?}: found {found:?}", slot.label, slot.state)
        })
    });
    let labels: BTreeSet<&str> = of_agent().map(|slot| slot.label.as_str()).collect();
    let unexpected = groups.keys().filter(|label| !labels.contains(label.as_str()));
    let unexpected =
        unexpected.map(|label| format!("{location}: holds {label}, which was never requested"));
    mismatches.chain(unexpected).collect()
}

/// Checks an agent's disk: volumes and directories correspond, and all markers are intact.
#[must_use]
pub fn check_disk(
    location: &str,
    slots: &[Slot],
    agent: usize,
    marked: &BTreeSet<String>,
    found: &BTreeMap<String, Contents>,
) -> Vec<String> {
    let of_agent = slots.iter().filter(|slot| slot.agent == agent);
    let wanted: BTreeSet<&str> = of_agent.filter_map(Slot::volume).collect();
    let mut violations = Vec::new();
    for id in &wanted {
        match found.get(*id) {
            None => violations.push(format!("{location}: volume {id} has no directory")),
            Some(Contents::Marked) => {}
            Some(Contents::Empty) if !marked.contains(*id) => {}
            Some(other) => violations.push(format!("{location}: volume {id} holds {other:?}")),
        }
    }
    let unexpected = found.keys().filter(|id| !wanted.contains(id.as_str()));
    violations
        .extend(unexpected.map(|id| format!("{location}: directory {id} belongs to no volume")));
    violations
}

/// Reports volumes in `wanted` whose data is missing, regardless of the masters' state.
#[must_use]
pub fn check_data(
    location: &str,
    wanted: &BTreeSet<String>,
    found: &BTreeMap<String, Contents>,
) -> Vec<String> {
    let gone = wanted.iter().filter(|id| found.get(*id) != Some(&Contents::Marked));
    gone.map(|id| format!("{location}: the data of {id} is gone: {:?}", found.get(id))).collect()
}

/// Reports operations whose final status has changed.
#[must_use]
pub fn check_final_statuses(
    final_statuses: &BTreeMap<String, String>,
    statuses: &Statuses,
) -> Vec<String> {
    let listed =
        final_statuses.iter().filter_map(|(id, state)| Some((id, state, statuses.get(id)?)));
    let changed = listed.filter(|(_, state, now)| now.as_slice() != [(*state).clone()]);
    changed.map(|(id, state, now)| format!("operation {id} was {state} and is {now:?}")).collect()
}

#[cfg(test)]
mod tests;
