//! Gathers the facts about the machine that is absent or under test.

use std::time::Duration;

use edge::address::Address;
use master_leader::leader::types::absence::{AbsenceCause, AbsenceKind};
use master_leader::leader::types::view::View;
use master_leader::state::jobs::backups::Purpose;
use master_leader::state::services::holdings::owner;
use master_leader::state::{Activation, Agent};
use resources::types::id::MasterId;
use resources::types::time::Timestamp;
use schema::{Action, HealRequest};

use super::decision::{Hold, Machine, Rescue};
use crate::steps::{Adviser, instances};

/// Maximum number of further absent agents that a refusal names.
const OTHERS_MAX: usize = 5;

/// A member of the cluster, which may share its machine with an agent.
#[derive(Debug, Clone)]
pub struct Master {
    /// Its id.
    pub id: MasterId,
    /// Whether the quorum counts it.
    pub is_voter: bool,
    /// Whether it is a voter that could take part in a commit now.
    pub is_spare: bool,
    /// Whether it is the leader, or answers the leader.
    pub answers: bool,
    /// Its public address and its Raft address.
    pub addresses: Vec<String>,
}

/// Returns the agents that do not answer. The one that has been lost for longest is first.
pub(super) fn absent(view: &View) -> Vec<(&Agent, AbsenceKind)> {
    let mut all = Vec::from_iter(view.state.agents().filter_map(|agent| {
        let absence = view.absence(agent).filter(|it| !it.is_connected)?;
        if absence.cause != AbsenceCause::Shutdown {
            return Some((agent, absence.kind));
        }
        // Somebody has stopped it. Without volumes, nobody need ever start it again.
        agent.total.volumes().next().map(|_| (agent, AbsenceKind::Planned))
    }));
    all.sort_by_key(|(agent, kind)| (*kind == AbsenceKind::Planned, view.silence(agent).0));
    all
}

pub(super) fn gather<'a>(
    adviser: &Adviser<'a>,
    masters: &[Master],
    agent: &'a Agent,
    request: &HealRequest,
) -> Machine<'a> {
    let (view, state) = (adviser.view, &*adviser.view.state);
    let (own, others): (Vec<_>, Vec<_>) =
        absent(view).into_iter().partition(|it| it.0.id == agent.id);
    let (awaited, others): (Vec<_>, Vec<_>) =
        others.into_iter().map(|it| it.0).partition(|it| it.presence.is_present());
    let cycle = state.healing().cycle.as_ref().filter(|it| {
        let is_own_test = it.run == request.run && it.agent_id == agent.id;
        it.is_running(view.now)
            || if request.test.is_some() { is_own_test } else { it.covers(agent) }
    });
    let mut only_copies = state.only_copies(agent);
    only_copies.retain(|volume| {
        let instance = owner(volume).map(|it| format!("{}-{}", it.service, it.index));
        !cycle.zip(instance).is_some_and(|(cycle, it)| cycle.rescued.contains(&it))
    });
    let is_restoring = state.is_restore_unfinished().then_some(Hold::RestoreOpen);
    Machine {
        agent_id: agent.id.as_str(),
        host: &agent.info.hostname,
        absence: own.first().map(|it| it.1),
        waited: view.silence(agent).1,
        is_drained: own.is_empty() && matches!(agent.activation, Activation::Drained(_)),
        others: others.iter().take(OTHERS_MAX).map(|it| it.info.hostname.as_str()).collect(),
        awaited: awaited.first().map(|it| it.info.hostname.as_str()),
        master: master_on([&agent.info.hostname, &agent.info.host], masters),
        hold: (view.wall < state.healing().paused_until).then_some(Hold::Paused).or(is_restoring),
        cycle,
        recent_cycles: state.recent_power_cycles(view.wall).remove(&agent.id).unwrap_or_default(),
        rescues: if cycle.is_some() { rescues(adviser, agent) } else { Vec::new() },
        only_copies: only_copies.len(),
        agent_timeout: view.agent_timeout,
        now: view.now,
    }
}

/// Returns a master that answers from the machine with these names, and whether the quorum needs
/// the machine.
fn master_on(names: [&str; 2], masters: &[Master]) -> Option<(u64, bool)> {
    let names = names.map(|it| it.trim_matches(['[', ']']));
    let is_there = |master: &&Master| {
        master.addresses.iter().filter_map(|it| Address::parse_lenient(it)).any(|address| {
            names.iter().any(|it| it.eq_ignore_ascii_case(address.host().trim_matches(['[', ']'])))
        })
    };
    let answering = masters.iter().filter(|it| it.answers);
    let (there, elsewhere): (Vec<_>, Vec<_>) = answering.partition(is_there);
    let voters = masters.iter().filter(|it| it.is_voter).count();
    let remaining = elsewhere.iter().filter(|it| it.is_spare).count();
    there.first().map(|it| (it.id.0, remaining * 2 <= voters))
}

/// Returns the advised steps that start one instance of a lost agent elsewhere.
fn rescues(adviser: &Adviser<'_>, agent: &Agent) -> Vec<Rescue> {
    let (state, silent_since) = (&adviser.view.state, adviser.view.silence(agent).0);
    let found = adviser.affected.iter().filter_map(|it| {
        let step = instances::steps(adviser, it).into_iter().find(|step| {
            let (Action::Replace { instance, .. } | Action::Recover { instance }) = &step.action
            else {
                return false;
            };
            *instance == it.name() && step.agent.as_deref() == Some(agent.id.as_str())
        })?;
        let catalog = state.catalog(&it.service.definition.role, it.service.name(), it.index);
        let proven = catalog.and_then(|it| it.choose(Purpose::Proven));
        // The recovery's own backup must be young enough too.
        let captured = proven.map(|it| it.snapshot.captured_at_ms / 1_000).min(step.loses_since);
        let backup_age =
            captured.map(|at| silent_since.since(Timestamp::default() + Duration::from_secs(at)));
        let service = it.service.name().to_owned();
        Some(Rescue { service, index: it.index, loses: step.loses, backup_age })
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quorum_needs_a_machine_unless_the_spares_elsewhere_are_a_majority() {
        for (spares, is_needed) in [([true; 3], false), ([true, false, true], true)] {
            let masters = Vec::from_iter((1..).zip(spares).map(|(id, is_spare)| Master {
                id: MasterId(id),
                is_voter: true,
                is_spare,
                answers: true,
                addresses: vec![format!("m{id}:5050")],
            }));
            assert_eq!(master_on(["m3", "10.0.0.3"], &masters), Some((3, is_needed)));
            assert_eq!(master_on(["a1", "10.0.0.4"], &masters), None);
        }
    }
}
