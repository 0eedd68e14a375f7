//! Invariants that must hold once faults and load have stopped.

use std::collections::{BTreeMap, BTreeSet};

use agent::Held;
use master::state::State;
use raft::Leadership;
use resources::operation::Operation;
use resources::set::Resources;

use super::Broken;
use crate::clients::operator_model::{Holding, Plot};
use crate::fault_profile::Size;
use crate::nodes::agent::volume_name;
use crate::nodes::master::{Masters, Running};
use crate::observations::Notes;

/// The final state of a run.
pub(crate) struct Rest<'a> {
    /// The state of one master. `masters_are_equal` checks that the others match.
    pub(crate) state: &'a State,
    pub(crate) notes: &'a Notes,
    pub(crate) plots: &'a [Plot],
    /// Each agent's checkpoint and volume directories, by machine number.
    pub(crate) disks: &'a BTreeMap<u64, (Held, Vec<String>)>,
}

/// Returns whether all masters follow one leader and have applied its whole log, and all agents are
/// registered with nothing pending.
pub(crate) fn is_quiet(masters: &Masters, size: Size) -> bool {
    let statuses: Vec<_> = masters.values().map(|running| running.master.node().status()).collect();
    let Some(leader) = statuses.iter().find(|s| matches!(s.leadership, Leadership::Leading { .. }))
    else {
        return false;
    };
    let is_level = statuses.iter().all(|status| {
        status.leadership.term() == leader.term
            && status.last_log == leader.last_log
            && status.applied == leader.last_log
    });
    masters.len() as u64 == size.masters
        && is_level
        && masters[&leader.id.0].master.node().read(|replica| {
            let state = replica.state();
            let is_still = |agent: &&master::state::Agent| {
                agent.pending.is_empty() && agent.presence.is_here() && agent.claims().count() == 0
            };
            state.agents().filter(is_still).count() as u64 == size.agents
        })
}

/// Returns whether all frameworks are gone and all their resources are released, on every master.
pub(crate) fn is_all_free(masters: &Masters) -> bool {
    masters.values().all(|running| {
        running.master.node().read(|replica| {
            let state = replica.state();
            state.frameworks().next().is_none()
                && state.agents().all(|it| it.used.is_empty() && it.stopping.is_empty())
        })
    })
}

/// Checks all invariants of the final state.
pub(crate) fn hold(rest: &Rest<'_>) -> Result<(), Broken> {
    snapshots_hold_everything(rest.state)?;
    accepted_operations_are_on_record(rest)?;
    operations_have_ended(rest.state)?;
    agents_hold_what_the_log_says(rest)?;
    volumes_have_their_directories(rest)?;
    directories_went_by_order(rest)?;
    purges_began_once(rest.state)?;
    plots_hold_what_was_acknowledged(rest)
}

/// Checks that all masters have identical state, since any of them can serve a read.
pub(crate) fn masters_are_equal(masters: &Masters) -> Result<(), Broken> {
    let frozen = |running: &Running| running.master.node().freeze().1;
    let mut states = masters.iter().map(|(id, running)| (id, frozen(running)));
    let Some((first, known)) = states.next() else { return Err("no master is up".to_owned()) };
    for (id, state) in states {
        if *known != *state {
            return Err(format!("masters {first} and {id} differ at the end of the run"));
        }
    }
    Ok(())
}

/// Checks that the state survives a snapshot round trip. Anything that a snapshot omits is lost
/// once the log is compacted.
fn snapshots_hold_everything(state: &State) -> Result<(), Broken> {
    let frozen = state.freeze();
    let chunks = master::state::codec::chunks(&frozen);
    match master::state::codec::thaw(chunks) {
        Ok(thawed) if thawed == *state => Ok(()),
        Ok(_) => Err("the state differs after a snapshot round trip".to_owned()),
        Err(error) => Err(format!("a snapshot cannot be read: {error}")),
    }
}

/// Checks that every operation that was acknowledged with 202 is in the state.
fn accepted_operations_are_on_record(rest: &Rest<'_>) -> Result<(), Broken> {
    let lost = rest.notes.accepted.iter().find(|id| rest.state.operation(id).is_none());
    lost.map_or(Ok(()), |id| Err(format!("operation {id} was accepted but is not in the state")))
}

/// Checks that every operation has reached a terminal state.
fn operations_have_ended(state: &State) -> Result<(), Broken> {
    let open = state.operations().find(|record| !record.is_settled());
    open.map_or(Ok(()), |record| Err(format!("{record} never reached a terminal state")))
}

/// Checks that each agent's checkpoint has the same last order and resources as the log.
fn agents_hold_what_the_log_says(rest: &Rest<'_>) -> Result<(), Broken> {
    for (machine, (held, _)) in rest.disks {
        let agent = rest.state.agent_of(&held.checkpoint_id);
        let agent = agent.ok_or_else(|| format!("no master knows the agent on a{machine}"))?;
        if (agent.confirmed_seq, agent.last_given()) != (held.applied_seq, held.applied_seq) {
            let (confirmed, given) = (agent.confirmed_seq, agent.last_given());
            let applied = held.applied_seq;
            return Err(format!(
                "a{machine} applied order {applied}, but the log confirms {confirmed} of {given}"
            ));
        }
        if agent.total != held.total {
            return Err(format!("a{machine} holds {}, the log says {}", held.total, agent.total));
        }
    }
    Ok(())
}

/// Checks that volumes and directories match one to one.
fn volumes_have_their_directories(rest: &Rest<'_>) -> Result<(), Broken> {
    for (machine, (held, there)) in rest.disks {
        let mut volumes: Vec<String> = held.total.volumes().map(volume_name).collect();
        volumes.sort();
        if volumes != *there {
            return Err(format!("a{machine} has volumes {volumes:?}, and directories {there:?}"));
        }
    }
    Ok(())
}

/// Checks that each removal of a volume directory has its own committed DESTROY. Removals count
/// once per batch: an interrupted batch is replayed, and creates and destroys its unreported
/// volumes again.
fn directories_went_by_order(rest: &Rest<'_>) -> Result<(), Broken> {
    let mut removals: BTreeMap<(u64, &str), BTreeSet<_>> = BTreeMap::new();
    for removal in &rest.notes.removals {
        removals.entry((removal.agent, &removal.volume)).or_default().insert(removal.after);
    }
    for ((machine, volume), batches) in removals {
        let held = &rest.disks[&machine].0;
        let agent = rest.state.agent_of(&held.checkpoint_id).map(|agent| &agent.id);
        let ordered = rest.state.operations().filter(|record| match &record.operation {
            Operation::Destroy { volumes } => {
                Some(&record.agent_id) == agent
                    && volumes.iter().any(|destroyed| volume_name(destroyed) == volume)
            }
            _ => false,
        });
        let (ordered, count) = (ordered.count(), batches.len());
        if ordered < count {
            return Err(format!("a{machine} removed {volume} {count} times, expected {ordered}"));
        }
    }
    Ok(())
}

/// Checks that no scope was purged twice. A client retries if it is told that nothing was executed,
/// and a second purge would remove what was created since the first.
fn purges_began_once(state: &State) -> Result<(), Broken> {
    let mut scopes = BTreeSet::new();
    let again = state.purges().find(|purge| !scopes.insert(purge.scope.to_string()));
    again.map_or(Ok(()), |purge| Err(format!("{} was purged twice", purge.scope)))
}

/// Checks that each role holds what its operator expects: a call that was retried with an
/// idempotency key ran exactly once, and a rejected call did not run.
fn plots_hold_what_was_acknowledged(rest: &Rest<'_>) -> Result<(), Broken> {
    for plot in rest.plots {
        let total = &rest.disks[&plot.agent].0.total;
        let found = holding(total, &plot.role);
        if !plot.holdings.contains(&found) {
            let (role, expected) = (&plot.role, &plot.holdings);
            return Err(format!("{role} holds {found:?} instead of {expected:?}"));
        }
    }
    Ok(())
}

/// Sums the resources that are reserved for `role`.
fn holding(total: &Resources, role: &str) -> Holding {
    let mut found = Holding::default();
    let of_role = |resource: &&resources::resource::Resource| {
        resource.reservation_role().is_some_and(|owner| owner.as_str() == role)
    };
    for resource in total.iter().filter(of_role) {
        let amount = resource.value.quantity().milli().unsigned_abs() / 1000;
        match (resource.volume_id(), resource.name.as_str()) {
            (Some(_), _) => found.volume = Some(amount),
            (None, "cpus") => found.cpus += amount,
            (None, _) => found.disk += amount,
        }
    }
    found
}
