//! Invariants that must hold once faults and load have stopped.

use std::collections::{BTreeMap, BTreeSet};

use agent::CheckpointSummary;
use master::state::State;
use raft::Leadership;
use resources::operation::Operation;
use resources::set::Resources;

use super::Violation;
use crate::clients::declarer;
use crate::clients::operator_model::{RoleModel, RoleResources};
use crate::fault_profile::ClusterSize;
use crate::nodes::agent::volume_name;
use crate::nodes::master::{Masters, RunningMaster};
use crate::observations::Observations;

/// The final state of a run.
pub(crate) struct FinalState<'a> {
    /// The state of one master. `masters_are_equal` checks that the others match.
    pub(crate) state: &'a State,
    pub(crate) observations: &'a Observations,
    pub(crate) models: &'a [RoleModel],
    /// Each agent's checkpoint and volume directories, by machine number.
    pub(crate) disks: &'a BTreeMap<u64, (CheckpointSummary, Vec<String>)>,
}

/// Returns whether all masters follow one leader and have applied its whole log, and all agents are
/// registered with nothing pending.
pub(crate) fn is_quiescent(masters: &Masters, size: ClusterSize) -> bool {
    let statuses: Vec<_> = masters.values().map(|running| running.master.node().status()).collect();
    let Some(leader) = statuses.iter().find(|s| matches!(s.leadership, Leadership::Leading { .. }))
    else {
        return false;
    };
    let is_caught_up = statuses.iter().all(|status| {
        status.leadership.term() == leader.term
            && status.last_log == leader.last_log
            && status.applied == leader.last_log
    });
    masters.len() as u64 == size.masters
        && is_caught_up
        && masters[&leader.id.0].master.node().read(|replica| {
            let state = replica.state();
            let is_idle = |agent: &&master::state::Agent| {
                agent.pending.is_empty()
                    && agent.presence.is_present()
                    && agent.claims().count() == 0
            };
            state.agents().filter(is_idle).count() as u64 == size.agents
        })
}

/// Returns whether all frameworks are gone and all their resources are released, on every master.
pub(crate) fn are_all_resources_free(masters: &Masters) -> bool {
    masters.values().all(|running| {
        running.master.node().read(|replica| {
            let state = replica.state();
            state.frameworks().next().is_none()
                && super::moves::are_settled(state)
                && super::services::are_deleted(state)
                && state.agents().all(|it| it.used.is_empty() && it.stopping.is_empty())
        })
    })
}

/// Checks all invariants of the final state.
pub(crate) fn check_final_state(run: &FinalState<'_>) -> Result<(), Violation> {
    snapshot_round_trips(run.state)?;
    accepted_operations_exist(run)?;
    operations_are_terminal(run.state)?;
    checkpoints_match_the_log(run)?;
    volumes_have_their_directories(run)?;
    run.observations.drills.check(run.state)?;
    run.observations.admin.check(run.state)?;
    if run.observations.routine.is_some() {
        // The other checks need the records of all operations, of which a restore loses some.
        return Ok(());
    }
    removals_have_a_destroy(run)?;
    purges_are_unique(run.state)?;
    declarer::items_exist_once(run.state)?;
    super::services::volumes_are_made_once(run.state, &run.observations.services)?;
    reservations_match_the_models(run)
}

/// Checks that all masters have identical state, since any of them can serve a read.
pub(crate) fn masters_are_equal(masters: &Masters) -> Result<(), Violation> {
    let snapshot = |running: &RunningMaster| running.master.node().state_snapshot().1;
    let mut states = masters.iter().map(|(id, running)| (id, snapshot(running)));
    let Some((first, reference)) = states.next() else { return Err("no master is up".to_owned()) };
    for (id, state) in states {
        if *reference != *state {
            return Err(format!("masters {first} and {id} differ at the end of the run"));
        }
    }
    Ok(())
}

/// Checks that the state survives a snapshot round trip. Anything that a snapshot omits is lost
/// once the log is compacted.
fn snapshot_round_trips(state: &State) -> Result<(), Violation> {
    let snapshot = state.snapshot();
    let chunks = master::state::codec::chunks(&snapshot);
    match master::state::codec::from_chunks(chunks) {
        Ok(decoded) if decoded == *state => Ok(()),
        Ok(_) => Err("the state differs after a snapshot round trip".to_owned()),
        Err(error) => Err(format!("a snapshot cannot be read: {error}")),
    }
}

/// Checks that every operation that was acknowledged with 202 is in the state.
fn accepted_operations_exist(run: &FinalState<'_>) -> Result<(), Violation> {
    let lost = run.observations.accepted.iter().find(|id| run.state.operation(id).is_none());
    lost.map_or(Ok(()), |id| Err(format!("operation {id} was accepted but is not in the state")))
}

/// Checks that every operation has reached a terminal state.
fn operations_are_terminal(state: &State) -> Result<(), Violation> {
    let pending = state.operations().find(|record| !record.is_settled());
    pending.map_or(Ok(()), |record| Err(format!("{record} never reached a terminal state")))
}

/// Checks that each agent's checkpoint has the same last order and resources as the log.
fn checkpoints_match_the_log(run: &FinalState<'_>) -> Result<(), Violation> {
    for (machine, (checkpoint, _)) in run.disks {
        let agent = run.state.agent_by_checkpoint(&checkpoint.checkpoint_id);
        let agent = agent.ok_or_else(|| format!("no master knows the agent on a{machine}"))?;
        if (agent.confirmed_seq, agent.last_issued())
            != (checkpoint.applied_seq, checkpoint.applied_seq)
        {
            let (confirmed, issued) = (agent.confirmed_seq, agent.last_issued());
            let applied = checkpoint.applied_seq;
            return Err(format!(
                "a{machine} applied order {applied}, but the log confirms {confirmed} of {issued}"
            ));
        }
        if agent.total != checkpoint.total {
            return Err(format!(
                "a{machine} holds {}, the log says {}",
                checkpoint.total, agent.total
            ));
        }
    }
    Ok(())
}

/// Checks that volumes and directories match one to one.
fn volumes_have_their_directories(run: &FinalState<'_>) -> Result<(), Violation> {
    for (machine, (checkpoint, directories)) in run.disks {
        let mut volumes: Vec<String> = checkpoint.total.volumes().map(volume_name).collect();
        if let Some(routine) = &run.observations.routine {
            let was_erased = |it: &String| routine.copies.was_erased(&(*machine, it.clone()));
            volumes.retain(|it| directories.contains(it) || !was_erased(it));
        }
        volumes.sort();
        if volumes != *directories {
            return Err(format!(
                "a{machine} has volumes {volumes:?}, and directories {directories:?}"
            ));
        }
    }
    Ok(())
}

/// Checks that each removal of a volume directory has its own committed DESTROY. Removals count
/// once per batch: an interrupted batch is replayed, and creates and destroys its unreported
/// volumes again.
fn removals_have_a_destroy(run: &FinalState<'_>) -> Result<(), Violation> {
    let mut removals: BTreeMap<(u64, &str), BTreeSet<_>> = BTreeMap::new();
    for removal in &run.observations.removals {
        removals
            .entry((removal.agent, &removal.volume))
            .or_default()
            .insert(removal.last_completed);
    }
    for ((machine, volume), batches) in removals {
        let checkpoint = &run.disks[&machine].0;
        let agent = run.state.agent_by_checkpoint(&checkpoint.checkpoint_id).map(|agent| &agent.id);
        let destroys = run.state.operations().filter(|record| match &record.operation {
            Operation::Destroy { volumes } => {
                Some(&record.agent_id) == agent
                    && volumes.iter().any(|destroyed| volume_name(destroyed) == volume)
            }
            _ => false,
        });
        let (destroys, count) = (destroys.count(), batches.len());
        if destroys < count {
            return Err(format!("a{machine} removed {volume} {count} times, expected {destroys}"));
        }
    }
    Ok(())
}

/// Checks that no scope was purged twice. A client retries if it is told that nothing was executed,
/// and a second purge would remove what was created since the first.
fn purges_are_unique(state: &State) -> Result<(), Violation> {
    let mut scopes = BTreeSet::new();
    // Every drill ends with a purge of the canaries.
    let mut requested =
        state.purges().filter(|it| !it.scope.to_string().contains("holdfast.drill"));
    let duplicate = requested.find(|purge| !scopes.insert(purge.scope.to_string()));
    duplicate.map_or(Ok(()), |purge| Err(format!("{} was purged twice", purge.scope)))
}

/// Checks that each role holds what its operator expects: a call that was retried with an
/// idempotency key ran exactly once, and a rejected call did not run.
fn reservations_match_the_models(run: &FinalState<'_>) -> Result<(), Violation> {
    for model in run.models {
        let total = &run.disks[&model.agent].0.total;
        let found = role_resources(total, &model.role);
        if !model.possible_states.contains(&found) {
            let (role, expected) = (&model.role, &model.possible_states);
            return Err(format!("{role} holds {found:?} instead of {expected:?}"));
        }
    }
    Ok(())
}

/// Sums the resources that are reserved for `role`.
fn role_resources(total: &Resources, role: &str) -> RoleResources {
    let mut found = RoleResources::default();
    let is_for_role = |resource: &&resources::resource::Resource| {
        resource.reservation_role().is_some_and(|owner| owner.as_str() == role)
    };
    for resource in total.iter().filter(is_for_role) {
        let amount = resource.value.quantity().milli().unsigned_abs() / 1000;
        match (resource.volume_id(), resource.name.as_str()) {
            (Some(_), _) => found.volume = Some(amount),
            (None, "cpus") => found.cpus += amount,
            (None, _) => found.disk += amount,
        }
    }
    found
}
