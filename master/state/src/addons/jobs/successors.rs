//! Keeps an old copy of a volume in the trash while its successor, the current copy, cannot be
//! used. The old copy may then be the only one that is left.

use std::collections::BTreeSet;

use resources::resource::Resource;
use resources::types::id::AgentId;

use crate::State;
use crate::addons::services::holdings::owner;
use crate::agents::{Agent, AgentStatus};
use crate::command::level;
use crate::reservations::copies::CopyState;
use crate::reservations::ownership::locks::Lock;
use crate::reservations::safeguards::{VolumeName, volume_name};

/// The reason that the trash keeps an old copy beyond its deadline.
#[derive(Debug, Clone, Copy)]
pub enum SuccessorFault<'a> {
    /// The agent with the current copy is not connected.
    Absent(&'a Agent),
    /// That agent cannot use the current copy, or disagrees with the log.
    Unavailable(&'a Agent),
    /// The volume moved to an agent that has been marked gone.
    Gone,
}

impl State {
    /// Returns why no current copy can take the place of a copy in the trash. Returns `None` if one
    /// can, or if the volume itself was deleted.
    pub fn successor_fault(
        &self,
        agent: &Agent,
        copy: &Resource,
        is_connected: impl Fn(&AgentId) -> bool,
    ) -> Option<SuccessorFault<'_>> {
        let mut fault = None;
        for (holder, volume) in self.successors(agent, copy) {
            if !holder.presence.is_present() || !is_connected(&holder.id) {
                fault = Some(SuccessorFault::Absent(holder));
            } else if holder.status != AgentStatus::Registered
                || self.copy_state(holder, volume) != CopyState::Current
            {
                fault = Some(SuccessorFault::Unavailable(holder));
            } else {
                return None;
            }
        }
        let name = volume_name(copy)?;
        fault.or_else(|| self.is_last_copy(agent, &name).then_some(SuccessorFault::Gone))
    }

    /// Returns the copies of the same volume that nobody has given up.
    fn successors(&self, agent: &Agent, copy: &Resource) -> Vec<(&Agent, &Resource)> {
        let Some(name) = volume_name(copy) else { return Vec::new() };
        let mut found = Vec::new();
        if let Some(own) = owner(copy).filter(|it| self.service(it.service).is_some()) {
            // The copies of an instance's volume may have different ids.
            let all = self.volumes_of_instance(own.service, own.index).into_iter();
            found.extend(all.filter(|(_, it)| {
                it.reservation_role() == Some(&name.0)
                    && owner(it).is_some_and(|other| other.part == own.part)
            }));
        } else {
            let locks = agent.ownership.locks.values().filter(|lock| lock.has_volume(&name));
            found.extend(locks.filter_map(Lock::moved_to).filter_map(|checkpoint_id| {
                let holder = self.agent_by_checkpoint(checkpoint_id)?;
                Some((holder, holder.total.find_volume(&name.0, &name.1)?))
            }));
        }
        found.retain(|(holder, volume)| !self.recorded_state(holder, volume).is_given_up());
        found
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
