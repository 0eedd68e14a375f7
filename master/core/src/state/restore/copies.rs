//! Finds the volumes of which the restored masters cannot tell the current copy.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::set::Resources;
use resources::types::id::AgentId;
use resources::types::role::Role;

use crate::state::jobs::Phase;
use crate::state::reservations::safeguards::{SafeguardKind, VolumeName, volume_name};
use crate::state::services::Discarded;
use crate::state::services::holdings::{Owner, Part, owner};
use crate::state::{Agent, State};

/// The key that the copies of one volume share. Those of an instance may differ in their ids.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Instance(Role, String, u32, String),
    Plain(VolumeName),
}

impl Identity {
    fn of(volume: &Resource) -> Option<Self> {
        let name = volume_name(volume)?;
        Some(match owner(volume) {
            Some(Owner { service, index, part: Part::Volume(part) }) => {
                Self::Instance(name.0, service.to_owned(), index, part)
            }
            Some(_) | None => Self::Plain(name),
        })
    }
}

/// A copy that may be the current one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeCopy {
    /// The agent that has it.
    pub agent_id: AgentId,
    /// Its role and id.
    pub name: VolumeName,
    /// Whether the masters have it in the trash or on its way there.
    pub is_given_up: bool,
    /// Whether its agent has the CPUs and memory of its instance.
    pub has_instance: bool,
    pub(super) volume: Resource,
    is_changed: bool,
    /// Whether a move gave it up, which assumed that another copy exists.
    is_left_by_move: bool,
}

/// Returns whether there are several copies, unless all were given up, as by a deleted service.
pub(super) fn has_rivals(copies: &[VolumeCopy]) -> bool {
    copies.len() > 1 && copies.iter().any(|it| !it.is_given_up)
}

/// Reduces the copies of one volume to those that an operator must choose from, if any.
fn conflict(mut copies: Vec<VolumeCopy>) -> Option<Vec<VolumeCopy>> {
    copies.retain(|it| it.is_changed || !it.is_given_up);
    // An instance that had returned to an old copy would have its CPUs and memory there.
    if copies.iter().any(|it| it.has_instance && !it.is_given_up) {
        copies.retain(|it| it.has_instance || !it.is_given_up);
    }
    // A move that finished after the backup may have made its leftover the only copy.
    let is_needed = |it: &VolumeCopy| it.is_given_up && (it.has_instance || it.is_left_by_move);
    let is_in_doubt = has_rivals(&copies) || copies.iter().any(is_needed);
    // Serial numbers decide nothing, because a later volume may be that of an unfinished job.
    copies.sort_by_key(|it| (!it.has_instance, it.is_given_up));
    (is_in_doubt && copies.iter().any(|it| it.is_changed)).then_some(copies)
}

impl State {
    /// Returns the candidates of each volume whose current copy is in doubt. Visits every volume.
    #[must_use]
    pub fn restore_conflicts(&self) -> Vec<Vec<VolumeCopy>> {
        self.copies().filter_map(conflict).collect()
    }

    /// Returns all copies of each volume, during a restore.
    pub(super) fn copies(&self) -> impl Iterator<Item = Vec<VolumeCopy>> {
        let mut copies: BTreeMap<Identity, Vec<VolumeCopy>> = BTreeMap::new();
        for agent in self.agents().take_while(|_| self.is_restore_open()) {
            for (identity, copy) in self.candidates_on(agent) {
                copies.entry(identity).or_default().push(copy);
            }
        }
        copies.into_values()
    }

    pub(super) fn conflicts_by_agent(&self) -> BTreeMap<AgentId, Vec<VolumeName>> {
        let mut names: BTreeMap<AgentId, Vec<VolumeName>> = BTreeMap::new();
        for copy in self.restore_conflicts().into_iter().flatten() {
            names.entry(copy.agent_id).or_default().push(copy.name);
        }
        names
    }

    fn candidates_on(&self, agent: &Agent) -> Vec<(Identity, VolumeCopy)> {
        // Going by the agent's report makes the order of the reconciliations irrelevant.
        let (mut total, mut foreign) = (agent.total.clone(), Resources::new());
        if let Some(difference) = agent.status.difference() {
            (total, foreign) = (agent.confirmed(), difference.foreign.iter().collect());
            difference.missing.iter().for_each(|resource| total.subtract(resource));
            total.add_all(&foreign);
        }
        let amounts = total.iter().filter_map(owner).filter(|it| it.part == Part::Amounts);
        let instances: BTreeSet<(&str, u32)> = amounts.map(|it| (it.service, it.index)).collect();
        let candidates = total.volumes().filter_map(|volume| {
            let name = volume_name(volume)?;
            let is_changed =
                agent.ownership.holds.changed.contains_key(&name) || foreign.contains_one(volume);
            let is_given_up = self.is_given_up(agent, volume);
            let identity = Identity::of(volume)?;
            let has_instance = matches!(&identity, Identity::Instance(_, service, index, _)
                if instances.contains(&(service.as_str(), *index)));
            let is_left_by_move =
                is_changed && is_given_up && self.is_left_by_move(agent, &identity);
            let (agent_id, volume) = (agent.id.clone(), volume.clone());
            let copy = VolumeCopy {
                agent_id,
                name,
                is_given_up,
                has_instance,
                volume,
                is_changed,
                is_left_by_move,
            };
            Some((identity, copy))
        });
        candidates.collect()
    }

    /// Returns whether the last move of a volume from or to an agent ended with it elsewhere.
    fn is_left_by_move(&self, agent: &Agent, identity: &Identity) -> bool {
        let here = &agent.checkpoint_id;
        let moves = self.moves().filter(|job| {
            (job.source == *here || job.target == *here)
                && job.volumes.iter().filter_map(Identity::of).any(|it| it == *identity)
        });
        let last = moves.max_by_key(|job| job.id);
        last.is_some_and(|job| (job.phase == Phase::Finished) == (job.source == *here))
    }

    /// Returns whether a volume is in the trash, on its way there, or the unused copy of a move.
    #[must_use]
    pub fn is_given_up(&self, agent: &Agent, volume: &Resource) -> bool {
        let service = owner(volume).and_then(|it| self.service(it.service));
        let is_discarded =
            service.zip(volume_name(volume)).is_some_and(|(it, (role, volume_id))| {
                let checkpoint_id = agent.checkpoint_id.clone();
                it.discarded.contains(&Discarded { checkpoint_id, role, volume_id })
            });
        is_discarded
            || agent.is_inactive_copy(volume)
            || agent.safeguard(volume).is_some_and(|it| it.kind() == SafeguardKind::Trashed)
    }
}
