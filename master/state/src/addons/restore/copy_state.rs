//! The state of one copy of a volume, and the deletions that each state allows. It is derived from
//! safeguards, locks, holds and the service's record, so it cannot disagree with them.

use resources::resource::Resource;

use crate::addons::services::Discarded;
use crate::addons::services::holdings::owner;
use crate::command::rejection::ReconcileRefusal;
use crate::command::{Code, Rejection};
use crate::reservations::copies::{CopyState, Doubt};
use crate::reservations::ownership::locks::LockKind;
use crate::reservations::safeguards::{Safeguard, VolumeName, volume_name};
use crate::{Agent, State};

impl State {
    /// Returns the state of one of an agent's volumes.
    #[must_use]
    pub fn copy_state(&self, agent: &Agent, volume: &Resource) -> CopyState {
        agent.doubt(volume).map_or_else(|| self.recorded_state(agent, volume), CopyState::InDoubt)
    }

    /// Returns the state that a copy has if the masters' records are up to date. It is never
    /// `InDoubt`.
    #[must_use]
    pub fn recorded_state(&self, agent: &Agent, volume: &Resource) -> CopyState {
        let service = owner(volume).and_then(|it| self.service(it.service));
        let is_discarded =
            service.zip(volume_name(volume)).is_some_and(|(it, (role, volume_id))| {
                let checkpoint_id = agent.checkpoint_id.clone();
                it.discarded.contains(&Discarded { checkpoint_id, role, volume_id })
            });
        if is_discarded { CopyState::Trashed } else { agent.recorded_state(volume) }
    }

    /// Returns the volumes of an agent that nobody has given up, and that no other agent has.
    #[must_use]
    pub fn only_copies<'a>(&self, agent: &'a Agent) -> Vec<&'a Resource> {
        let is_only = |volume: &&Resource| {
            if self.recorded_state(agent, volume).is_given_up() {
                volume_name(volume).is_some_and(|name| self.is_last_copy(agent, &name))
            } else {
                !self.has_other_home(agent, volume)
            }
        };
        agent.total.volumes().filter(is_only).collect()
    }

    /// Returns whether the instance that owns a volume has left it, or has a second usable copy.
    fn has_other_home(&self, agent: &Agent, volume: &Resource) -> bool {
        let (Some(own), role) = (owner(volume), volume.reservation_role()) else { return false };
        let service = self.service(own.service).filter(|it| Some(&it.definition.role) == role);
        let is_second = |(holder, copy): (&Agent, &Resource)| {
            holder.id != agent.id
                && copy.reservation_role() == role
                && owner(copy).is_some_and(|it| it.part == own.part)
                && self.copy_state(holder, copy) == CopyState::Current
        };
        service.is_some_and(|it| {
            let has_left = |holder: &Agent| {
                it.instance(own.index).abandonment(&holder.checkpoint_id).is_some()
            };
            let copies = self.volumes_of_instance(own.service, own.index).into_iter();
            has_left(agent) || copies.filter(|(holder, _)| !has_left(holder)).any(is_second)
        })
    }
}

impl Agent {
    /// Like [`State::copy_state`], but a volume that has yet to reach the trash is not `Trashed`,
    /// which suits deletions.
    fn copy_state(&self, volume: &Resource) -> CopyState {
        self.doubt(volume).map_or_else(|| self.recorded_state(volume), CopyState::InDoubt)
    }

    fn recorded_state(&self, volume: &Resource) -> CopyState {
        if let Some(Safeguard::Trashed { .. }) = self.safeguard(volume) {
            return CopyState::Trashed;
        }
        let mut locks = self.ownership.locks.values().filter(|lock| lock.covers(volume));
        let locked = locks.find_map(|lock| match lock.kind {
            LockKind::Discarded | LockKind::LeftBehind(_) => Some(CopyState::Trashed),
            LockKind::Incoming => Some(CopyState::Filling),
            LockKind::Superseded => Some(CopyState::Superseded),
            LockKind::Original | LockKind::Stopped => None,
        });
        let is_lost = volume_name(volume).is_some_and(|name| !self.is_available(&name));
        locked.unwrap_or(if is_lost { CopyState::Lost } else { CopyState::Current })
    }

    /// Returns whether the trash may destroy a volume whose deadline has passed.
    #[must_use]
    pub fn is_destroyable(&self, name: &VolumeName) -> bool {
        match self.total.find_volume(&name.0, &name.1).map(|volume| self.copy_state(volume)) {
            // The data of an unavailable volume may be on a disk that is only unmounted.
            Some(CopyState::Trashed) | None => {
                self.is_available(name) || self.is_left_unfilled(name)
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
            ) => owner(volume).is_some(),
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
        self.check_not_locked(volumes)
    }
}
