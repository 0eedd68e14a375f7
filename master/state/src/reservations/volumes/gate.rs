//! The gate before every deletion. Each DESTROY passes `check_deletable`, whoever orders it. The
//! only automatic one of a copy with data is the trash's, which also passes `may_empty_trash`.

use resources::resource::Resource;
use resources::types::id::AgentId;

use super::{CopyState, Doubt, VolumeCopy};
use crate::State;
use crate::agents::{Agent, AgentStatus};
use crate::command::moves::MoveRequest;
use crate::command::rejection::ReconcileRefusal;
use crate::command::{Code, Rejection, level};
use crate::reservations::ownership::locks::Lock;
use crate::reservations::safeguards::{SafeguardKind, VolumeName, volume_name};

/// The reason that the trash keeps an old copy beyond its deadline.
#[derive(Debug, Clone, Copy)]
pub enum SuccessorFault<'a> {
    /// The agent with the newer copy is not connected.
    Absent(&'a Agent),
    /// That agent cannot use the newer copy, or disagrees with the log.
    Unavailable(&'a Agent),
    /// The newer copy was lost, and has been removed.
    Gone,
}

/// Returns the fault of the last of these copies, unless one of them can be read.
fn fault_of<'a>(
    copies: &[VolumeCopy<'a>],
    is_connected: &impl Fn(&AgentId) -> bool,
) -> Option<SuccessorFault<'a>> {
    let faults = copies.iter().map(|VolumeCopy { agent, state, is_available, .. }| {
        if !agent.presence.is_present() || !is_connected(&agent.id) {
            return Some(SuccessorFault::Absent(agent));
        }
        let is_usable = agent.status == AgentStatus::Registered
            && *is_available
            && !matches!(state, CopyState::InDoubt(_));
        (!is_usable).then_some(SuccessorFault::Unavailable(agent))
    });
    faults.collect::<Option<Vec<_>>>()?.pop()
}

impl State {
    /// Returns whether the trash may destroy a volume whose deadline has passed. An unavailable
    /// volume stays: its data may be elsewhere, and only an operator may discard it. An old copy
    /// stays while no newer one can be used, and until its instance has been ready on that one.
    pub fn may_empty_trash(
        &self,
        agent: &Agent,
        name: &VolumeName,
        is_connected: impl Fn(&AgentId) -> bool,
    ) -> bool {
        let is_needed = |copy: &Resource| {
            self.is_awaiting_trial(copy)
                || self.successor_fault(agent, copy, &is_connected).is_some()
        };
        agent.is_destroyable(name)
            && !agent.total.find_volume(&name.0, &name.1).is_some_and(is_needed)
    }

    /// Returns why no newer copy can take the place of a copy in the trash. Returns `None` if one
    /// can, or if the volume itself was deleted.
    pub fn successor_fault<'a>(
        &'a self,
        agent: &'a Agent,
        copy: &'a Resource,
        is_connected: impl Fn(&AgentId) -> bool,
    ) -> Option<SuccessorFault<'a>> {
        let named = self.successors(agent, copy).into_iter();
        let named = Vec::from_iter(named.map(|(holder, it)| self.copy_of(holder, it)));
        if agent.tag(copy).is_none() && !named.is_empty() {
            return fault_of(&named, &is_connected);
        }
        if self.is_last_copy(agent, copy) {
            return Some(SuccessorFault::Gone);
        }
        fault_of(&self.newer_copies(agent, copy), &is_connected)
            .or_else(|| fault_of(&named, &is_connected))
    }

    /// Returns the complete copies with the same uid that are in use, or else those that were in
    /// use after this one had been replaced.
    fn newer_copies<'a>(&'a self, agent: &'a Agent, copy: &'a Resource) -> Vec<VolumeCopy<'a>> {
        let own = agent.history(copy);
        if !own.is_copied {
            return Vec::new();
        }
        let mut others = self.record_of(agent, copy).copies;
        others.retain(|it| it.has_all_data() && (it.agent.id != agent.id || it.volume != copy));
        // A declared volume stays current after its instance has left it, but gets no later write.
        others.retain(|it| it.replaced_at.is_none() || it.replaced_at > own.replaced_at);
        let is_kept = |it: &VolumeCopy<'_>| !self.recorded_state(it.agent, it.volume).is_given_up();
        if others.iter().any(is_kept) {
            others.retain(is_kept);
        } else if own.replaced_at.is_none() {
            others.clear();
        }
        others
    }

    /// Returns whether this is the newest old copy of a volume whose current copy is lost.
    #[must_use]
    pub fn is_last_copy(&self, agent: &Agent, copy: &Resource) -> bool {
        match agent.tag(copy) {
            Some(tag) => {
                tag.history().replaced_at.is_some() && self.newer_copies(agent, copy).is_empty()
            }
            None => volume_name(copy).is_some_and(|it| self.is_left_for_gone_agent(agent, &it)),
        }
    }

    /// Returns the volumes of an agent whose data no other agent has, unless it was given up. A
    /// copy counts that awaits an operator's choice, or whose successor cannot be used, and so does
    /// one that the agent has reported and the log lacks.
    #[must_use]
    pub fn only_copies<'a>(&self, agent: &'a Agent) -> Vec<&'a Resource> {
        let is_only = |volume: &&Resource| {
            if self.recorded_state(agent, volume).is_given_up() {
                agent.has_all_data(volume) && !self.is_spare(agent, volume)
            } else {
                !self.has_instance_left(agent, volume)
            }
        };
        let is_unknown = |it: &&Resource| {
            volume_name(it).is_some_and(|(role, id)| agent.total.find_volume(&role, &id).is_none())
        };
        let unknown = agent.status.foreign().iter().filter(is_unknown);
        agent.total.volumes().filter(is_only).chain(unknown).collect()
    }

    /// Returns the old copies on the target of a move that its start destroys, because the new
    /// copies need their ids.
    #[must_use]
    pub fn copies_lost_by_move(&self, request: &MoveRequest) -> Vec<&Resource> {
        let agents = self.agent(&request.source).zip(self.agent(&request.target));
        let Some((source, target)) = agents else { return Vec::new() };
        let moved = Self::resources_of_move(source, request);
        let left = target.ownership.locks.values().filter(|lock| {
            // A lock names one agent, although its volumes may have gone separate ways since.
            lock.moved_to()
                .is_some_and(|it| *it == source.checkpoint_id || self.has_volume_records())
        });
        let names = left.flat_map(Lock::volumes).filter_map(volume_name);
        let copies = names.filter_map(|(role, id)| target.total.find_volume(&role, &id));
        // A later volume of the same name inherits nothing, not even the room of an old copy.
        let is_moved = |old: &&Resource| {
            let mut named = moved.iter().filter(|it| volume_name(it) == volume_name(old));
            let is_own = |it: &Resource| source.uid_of(it) == target.uid_of(old);
            // The old copies of a deleted volume have lost this mark.
            let is_deleted =
                || target.history(old).replaced_at.is_none() && target.history(old).is_copied;
            !self.is_set_aside(target, old) && named.any(|it| is_own(it) || is_deleted())
        };
        copies.filter(is_moved).collect()
    }

    fn is_spare(&self, agent: &Agent, copy: &Resource) -> bool {
        !self.is_set_aside(agent, copy) && self.successor_fault(agent, copy, |_| true).is_none()
    }

    /// Checks that volumes may leave the trash. One that a move has left there can be restored only
    /// if its current copy no longer exists, and no later move has left one.
    pub(crate) fn check_restorable(
        &self,
        agent: &Agent,
        volumes: &[Resource],
    ) -> Result<(), Rejection> {
        let has_current_copy = |volume: &&Resource| {
            let mut locks = agent.ownership.locks.values().filter(|lock| lock.covers(volume));
            let current =
                locks.find_map(Lock::moved_to).and_then(|it| self.agent_by_checkpoint(it));
            let Some((holder, (role, id))) = current.zip(volume_name(volume)) else { return false };
            // A lock names one agent, although its volumes may have gone separate ways since.
            if self.newer_copies(agent, volume).iter().any(|it| !it.state.is_given_up()) {
                return true;
            }
            // The copy of an instance's volume may have another id, but it has the same labels.
            let is_labelled =
                self.level >= level::DISRUPTION_BUDGET && Self::is_instance_volume(volume);
            let labelled = holder.total.volumes().take_while(|_| is_labelled);
            let labelled = labelled.filter(|it| it.reservations == volume.reservations);
            let mut named = labelled.chain(holder.total.find_volume(&role, &id));
            named.any(|it| {
                holder.uid_of(it) == agent.uid_of(volume)
                    && holder.history(it).replaced_at.is_none()
            })
        };
        let moved = volumes.iter().filter(has_current_copy).cloned().collect();
        agent.reject_guarded(SafeguardKind::Moved, moved)?;
        let mut names = volumes.iter().filter_map(volume_name);
        let newer = names.find_map(|name| {
            let holder = self.newest_left_behind(agent, &name)?;
            (self.agent(holder)?.uid(&name) == agent.uid(&name)).then_some((holder, name))
        });
        match newer {
            Some((holder, (role, id))) if self.level >= level::WHOLE_RESERVATIONS => {
                let reason = Code::NewerCopyLeft(role, id, holder.clone()).into();
                let (agent_id, operation) = (agent.id.clone(), "RESTORE".to_owned());
                Err(Rejection::Invalid { agent_id, operation, reason })
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Agent {
    /// Returns whether the state of a copy lets the trash destroy it.
    #[must_use]
    pub fn is_destroyable(&self, name: &VolumeName) -> bool {
        match self.total.find_volume(&name.0, &name.1).map(|volume| self.copy_state(volume)) {
            // The data of an unavailable volume may be on a disk that is only unmounted.
            Some(CopyState::Trashed) | None => {
                self.is_available(name) || self.is_copy_abandoned(name)
            }
            Some(
                CopyState::InDoubt(_)
                | CopyState::Filling
                | CopyState::Superseded
                | CopyState::Lost
                | CopyState::Current,
            ) => false,
        }
    }

    /// Checks that the states of these copies allow a DESTROY, whoever asks for it.
    pub(crate) fn check_deletable(&self, volumes: &[Resource]) -> Result<(), Rejection> {
        let needs_choice = |volume: &&Resource| match self.copy_state(volume) {
            // No second copy is known.
            CopyState::InDoubt(Doubt::Unreported | Doubt::Leftover) => false,
            // Volumes outside services may share an id by chance.
            CopyState::InDoubt(
                Doubt::Diverged | Doubt::Flawed(_) | Doubt::Unusable | Doubt::Deferred,
            ) => State::is_instance_volume(volume),
            // The lock of its job rejects it below, as it does a source.
            CopyState::Filling => false,
            CopyState::Trashed | CopyState::Superseded | CopyState::Lost | CopyState::Current => {
                false
            }
        };
        if let Some((role, id)) = volumes.iter().find(needs_choice).and_then(volume_name) {
            let refusal = ReconcileRefusal::Restore(Code::CopyUnchosen(role, id).into());
            return Err(Rejection::Reconcile { agent_id: self.id.clone(), refusal });
        }
        self.check_unlocked(volumes)
    }
}
