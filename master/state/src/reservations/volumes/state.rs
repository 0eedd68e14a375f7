//! The state of one copy of a volume. It is derived from safeguards, locks, holds and the service's
//! record, so it cannot disagree with them.

use std::time::Duration;

use resources::resource::Resource;
use resources::types::time::Timestamp;

use super::CopyState;
use crate::reservations::ownership::locks::LockKind;
use crate::reservations::safeguards::{Safeguard, volume_name};
use crate::{Agent, State};

/// The grace period of a copy that only an operator should destroy.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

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
        if self.is_discarded_by_service(agent, volume) {
            return CopyState::Trashed;
        }
        agent.recorded_state(volume)
    }

    /// Returns whether a copy in the trash has no deadline, as after the adoption of its agent.
    pub(super) fn is_set_aside(&self, agent: &Agent, copy: &Resource) -> bool {
        let Some(Safeguard::Trashed { until, .. }) = agent.safeguard(copy) else { return false };
        until.since(self.clock) > CENTURY / 2
    }
}

impl Agent {
    /// Like [`State::copy_state`], but a volume that has yet to reach the trash is not `Trashed`,
    /// which suits deletions.
    pub(super) fn copy_state(&self, volume: &Resource) -> CopyState {
        self.doubt(volume).map_or_else(|| self.recorded_state(volume), CopyState::InDoubt)
    }

    pub(super) fn recorded_state(&self, volume: &Resource) -> CopyState {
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

    /// Returns `false` if a job or an import has yet to fill a copy, or has failed to.
    pub(super) fn has_all_data(&self, volume: &Resource) -> bool {
        let mut locks = self.ownership.locks.values();
        !self.awaits_import(volume)
            && !locks.any(|it| it.is_inactive() && !it.keeps_volumes() && it.covers(volume))
            && !volume_name(volume).is_some_and(|name| self.is_copy_abandoned(&name))
    }

    /// Puts a copy in the trash without a deadline. `now` is the cluster time.
    pub(crate) fn set_aside(&mut self, copy: &Resource, now: Timestamp) {
        let Some(name) = volume_name(copy) else { return };
        let was_protected = match self.safeguard(copy) {
            Some(Safeguard::Trashed { was_protected, .. }) => *was_protected,
            other => other.is_some(),
        };
        let trashed = Safeguard::Trashed { until: now + CENTURY, principal: None, was_protected };
        self.edit_history(&name, |it| it.is_copied = true);
        self.ownership.safeguards.insert_mut(name, trashed);
    }
}
