//! Every call from the allocator and the leader's core to the add-ons of the state: services, jobs
//! and restores. `tests/tidy/calls.rs` refuses any other way.
#![deny(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::float_arithmetic,
    clippy::wildcard_enum_match_arm,
    clippy::match_wildcard_for_single_variants
)]

use std::collections::BTreeSet;

use agent_protocol::copy::Fill;
use agent_protocol::message::{Instruction, Registration};
use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::{FrameworkId, Term};

use crate::state::reservations::safeguards::volume_name;
pub(crate) use crate::state::restore::Evidence;
use crate::state::services::Service;
use crate::state::services::holdings::{owner, service_label};
use crate::state::{Agent, OperationRecord, State};

// Services. Each is a framework, whose scheduler runs inside the leader.

/// Returns the name of the service that a framework belongs to.
pub(crate) fn service_name<'a>(state: &'a State, id: &FrameworkId) -> Option<&'a str> {
    state.service_of(id).map(Service::name)
}

pub(crate) fn is_service(state: &State, id: &FrameworkId) -> bool {
    state.service_of(id).is_some()
}

/// Returns the name of the only service that may be offered a resource.
pub(crate) fn reserving_service(resource: &Resource) -> Option<&str> {
    service_label(resource)
}

/// Adds the reason to the kill of an instance.
pub(crate) fn with_stop_notice(state: &State, instruction: Instruction) -> Instruction {
    state.with_stop_notice(instruction)
}

// Jobs. They lock resources, and leave old copies of volumes behind.

pub(crate) fn is_move_running(state: &State, id: JobId) -> bool {
    state.find_move(id).is_some_and(|job| job.is_running())
}

pub(crate) fn is_backup_job_running(state: &State, id: JobId) -> bool {
    state.running_jobs().any(|job| job.id == id)
}

/// Returns the plain disk that must stay out of offers until a failed job has released it.
pub(crate) fn disk_held_by_jobs(agent: &Agent) -> Resources {
    agent.disk_of_uncreated_copies()
}

/// Returns whether an ended job has left something that can be released now.
pub(crate) fn has_leftovers(agent: &Agent) -> bool {
    agent.has_leftovers()
}

/// Returns the way in which a job will fill the volumes of a CREATE.
pub(crate) fn fill_of(state: &State, record: &OperationRecord) -> Option<Fill> {
    state.fill_of(record)
}

/// Returns the copies of a volume. Outside services, only a move makes one.
pub(crate) fn copies_of<'a>(
    state: &'a State,
    agent: &Agent,
    volume: &Resource,
) -> Vec<(&'a Agent, &'a Resource)> {
    let Some(name) = volume_name(volume) else { return Vec::new() };
    let mut copies = Vec::new();
    if let Some(own) = owner(volume) {
        copies = state.volumes_of_instance(own.service, own.index);
        copies.retain(|(_, it)| {
            owner(it).as_ref() == Some(&own) && volume_name(it).is_some_and(|it| it.0 == name.0)
        });
        return copies;
    }
    let moves = state.moves().filter(|job| {
        [&job.source, &job.target].contains(&&agent.checkpoint_id)
            && job.volumes.iter().filter_map(volume_name).any(|it| it == name)
    });
    let holders: BTreeSet<_> = moves.flat_map(|job| [&job.source, &job.target]).collect();
    for holder in holders.into_iter().filter_map(|id| state.agent_by_checkpoint(id)) {
        copies.extend(holder.total.find_volume(&name.0, &name.1).map(|copy| (holder, copy)));
    }
    copies
}

// Restores. The state may then be older than the agents.

/// Returns whether agents and tasks may exist that the state lacks.
pub(crate) const fn may_be_outdated(state: &State) -> bool {
    state.is_restore_open()
}

/// Returns whether a restore needs the stamps of an agent, which the state may not know.
pub(crate) fn needs_stamps(state: &State, agent: Option<&Agent>) -> bool {
    state.is_restore_unfinished() || agent.is_some_and(|it| state.needs_reports(it))
}

/// Returns whether an agent has already shown that this term belongs to a lost history.
pub(crate) fn is_lost_term(state: &State, term: Term) -> bool {
    state.is_lost_term(term)
}

/// Returns what a registration newly shows to be missing from the log.
pub(crate) fn rollback_evidence(
    state: &State,
    term: Term,
    registration: &Registration,
) -> Option<Evidence> {
    state.rollback_evidence(term, registration)
}
