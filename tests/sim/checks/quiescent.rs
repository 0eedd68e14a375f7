//! What must hold once nothing fails any more and nobody asks for anything.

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

/// Everything there is to be compared.
pub(crate) struct Rest<'a> {
    /// The state of one master; that of the others is the same.
    pub(crate) state: &'a State,
    pub(crate) notes: &'a Notes,
    pub(crate) plots: &'a [Plot],
    /// What agents' disks hold and which volume directories are there, by machine.
    pub(crate) disks: &'a BTreeMap<u64, (Held, Vec<String>)>,
}

/// Whether all masters have applied the whole log of a leader that all follow, and nothing is
/// under way.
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

/// Whether no master knows a framework or counts any resource as used by one.
pub(crate) fn is_all_free(masters: &Masters) -> bool {
    masters.values().all(|running| {
        running.master.node().read(|replica| {
            let state = replica.state();
            state.frameworks().next().is_none()
                && state.agents().all(|it| it.used.is_empty() && it.stopping.is_empty())
        })
    })
}

/// All of it.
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

/// Every master has the same state, to the last row: a read is answered by any of them.
pub(crate) fn masters_are_equal(masters: &Masters) -> Result<(), Broken> {
    let frozen = |running: &Running| running.master.node().freeze().1;
    let mut states = masters.iter().map(|(id, running)| (id, frozen(running)));
    let Some((first, known)) = states.next() else { return Err("no master is up".to_owned()) };
    for (id, state) in states {
        if *known != *state {
            return Err(format!("masters {first} and {id} differ at rest"));
        }
    }
    Ok(())
}

/// A master that gets a snapshot is as good as one that applied every entry: what is left out
/// there is lost as soon as the log is cut.
fn snapshots_hold_everything(state: &State) -> Result<(), Broken> {
    let frozen = state.freeze();
    let chunks = master::state::codec::chunks(&frozen);
    match master::state::codec::thaw(chunks) {
        Ok(thawed) if thawed == *state => Ok(()),
        Ok(_) => Err("a snapshot holds another state than it was made of".to_owned()),
        Err(error) => Err(format!("a snapshot cannot be read: {error}")),
    }
}

/// 202 is a promise: whatever fails afterwards, the operation is in the log.
fn accepted_operations_are_on_record(rest: &Rest<'_>) -> Result<(), Broken> {
    let lost = rest.notes.accepted.iter().find(|id| rest.state.operation(id).is_none());
    lost.map_or(Ok(()), |id| Err(format!("operation {id} was accepted, and is lost")))
}

/// Whoever waits for an operation hears of its end once the cluster is whole.
fn operations_have_ended(state: &State) -> Result<(), Broken> {
    let open = state.operations().find(|record| !record.is_settled());
    open.map_or(Ok(()), |record| Err(format!("{record} never ends")))
}

/// The log is the promise, the agent's disk is the proof: both say the same, up to the same order.
fn agents_hold_what_the_log_says(rest: &Rest<'_>) -> Result<(), Broken> {
    for (machine, (held, _)) in rest.disks {
        let agent = rest.state.agent_of(&held.checkpoint_id);
        let agent = agent.ok_or_else(|| format!("no master knows the agent on a{machine}"))?;
        if (agent.confirmed_seq, agent.last_given()) != (held.applied_seq, held.applied_seq) {
            let (confirmed, given) = (agent.confirmed_seq, agent.last_given());
            let applied = held.applied_seq;
            return Err(format!(
                "a{machine} stands at {applied}, the log at {confirmed} of {given}"
            ));
        }
        if agent.total != held.total {
            return Err(format!("a{machine} holds {}, the log says {}", held.total, agent.total));
        }
    }
    Ok(())
}

/// A volume is a directory: none is missing, and none is left behind.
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

/// No volume directory is removed without a committed DESTROY, one for each (architecture §3).
/// A batch counts once: one that is cut short runs again, and what it makes and destroys, which
/// nobody has heard of, comes and goes again.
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
            return Err(format!("{volume} went {count} times from a{machine}, ordered {ordered}"));
        }
    }
    Ok(())
}

/// Whoever is told that nothing was done asks again, and a second purge would take what was made
/// since the first.
fn purges_began_once(state: &State) -> Result<(), Broken> {
    let mut scopes = BTreeSet::new();
    let again = state.purges().find(|purge| !scopes.insert(purge.scope.to_string()));
    again.map_or(Ok(()), |purge| Err(format!("{} was purged twice", purge.scope)))
}

/// Each operator finds what it was promised, once: a call that was repeated under its key was
/// carried out one time, and one that was refused was not.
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

/// What is reserved for a role.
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
