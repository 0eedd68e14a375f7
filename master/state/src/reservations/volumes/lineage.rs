//! Relates copies by the locks of moves and the labels of instances. Below `level::VOLUME_RECORDS`
//! nothing else does. This takes any later volume of the same name for a successor, so from that
//! level on it may keep a copy, but never releases one.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::types::id::AgentId;

use crate::command::level;
use crate::reservations::ownership::locks::Lock;
use crate::reservations::safeguards::{VolumeName, volume_name};
use crate::{Agent, State};

impl State {
    /// Returns the copies of the same volume that nobody has given up.
    pub(super) fn successors(&self, agent: &Agent, copy: &Resource) -> Vec<(&Agent, &Resource)> {
        let Some(name) = volume_name(copy) else { return Vec::new() };
        let mut found = self.copies_of_instance(copy).unwrap_or_else(|| {
            let locks = agent.ownership.locks.values().filter(|lock| lock.has_volume(&name));
            let holders = locks.filter_map(Lock::moved_to).filter_map(|checkpoint_id| {
                let holder = self.agent_by_checkpoint(checkpoint_id)?;
                Some((holder, holder.total.find_volume(&name.0, &name.1)?))
            });
            holders.collect()
        });
        found.retain(|(holder, volume)| !self.recorded_state(holder, volume).is_given_up());
        found
    }

    /// Returns a copy with the others of its volume. Visits every agent.
    pub(super) fn related_copies<'a>(
        &'a self,
        agent: &'a Agent,
        copy: &'a Resource,
    ) -> Vec<(&'a Agent, &'a Resource)> {
        let of_instance = self.copies_of_instance(copy).filter(|it| !it.is_empty());
        of_instance.unwrap_or_else(|| {
            let Some(name) = volume_name(copy) else { return Vec::new() };
            let current = |holder: &'a Agent| {
                let locks = holder.ownership.locks.values().filter(|it| it.has_volume(&name));
                locks.filter_map(Lock::moved_to).next().unwrap_or(&holder.checkpoint_id)
            };
            let job = agent.job_of(copy);
            let named = self
                .agents()
                .filter_map(|holder| Some((holder, holder.total.find_volume(&name.0, &name.1)?)));
            let is_related = |(holder, it): &(&'a Agent, &'a Resource)| {
                current(holder) == current(agent) || job.is_some() && holder.job_of(it) == job
            };
            named.filter(is_related).collect()
        })
    }

    /// Returns whether this is the newest copy that moves have left of a volume whose current copy
    /// was on an agent that has been removed.
    pub(super) fn is_left_for_gone_agent(&self, agent: &Agent, name: &VolumeName) -> bool {
        let locks = agent.ownership.locks.values().filter(|lock| lock.has_volume(name));
        locks.filter_map(Lock::moved_to).any(|it| self.agent_by_checkpoint(it).is_none())
            && self.newest_left_behind(agent, name).is_none()
    }

    /// Returns the agent with the newest copy that moves have left of a volume, if that is newer
    /// than the one that they left on `agent`. Visits every agent in that case.
    pub(super) fn newest_left_behind(&self, agent: &Agent, name: &VolumeName) -> Option<&AgentId> {
        let left_on = |holder: &Agent| {
            let mut locks = holder.ownership.locks.iter().filter(|(_, it)| it.has_volume(name));
            locks.find_map(|(id, lock)| Some((*id, lock.moved_to()?.clone())))
        };
        let (own, lost) = left_on(agent)?;
        let newer = self.agents().filter_map(|other| {
            let (id, current) = left_on(other)?;
            (id > own && current == lost).then_some((id, &other.id))
        });
        newer.max_by_key(|(id, _)| *id).map(|(_, holder)| holder)
    }

    /// Returns the copies in the trash that these volumes of `holder` have replaced. Visits every
    /// agent.
    pub(crate) fn older_copies(
        &self,
        holder: &AgentId,
        volumes: &[&Resource],
    ) -> Vec<(AgentId, VolumeName)> {
        if self.level < level::LAST_COPIES || volumes.is_empty() {
            return Vec::new();
        }
        let names: BTreeSet<_> = volumes.iter().map(|it| volume_name(it)).collect();
        let trash = self.agents().flat_map(|agent| agent.trashed().map(move |copy| (agent, copy)));
        let older = trash.filter(|(agent, copy)| {
            let successors = self.successors(agent, copy);
            successors.iter().any(|(on, it)| on.id == *holder && names.contains(&volume_name(it)))
        });
        older.filter_map(|(agent, copy)| Some((agent.id.clone(), volume_name(copy)?))).collect()
    }
}
