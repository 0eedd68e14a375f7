//! Volume protection and the trash (see docs/volumes/volumes.md). A protected volume cannot be
//! destroyed. A trashed volume cannot be used, but keeps its data and can be restored until its
//! deadline, when the leader proposes `EmptyTrash`.

use std::time::Duration;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, OperationId, Principal};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::agents::Agent;
use crate::command::rejection::Rejection;
use crate::command::{Change, Effect, Response, level};
pub use crate::values::{SafeguardAction, SafeguardChange, SafeguardKind, VolumeName};
use crate::{Moment, State};

/// The time for restoring an old copy after its lost successor was given up.
const RESTORE_TIME: Duration = Duration::from_secs(24 * 3_600);

/// The safeguard on a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Safeguard {
    /// The volume cannot be destroyed.
    Protected,
    /// The volume is destroyed at a deadline unless it is restored.
    Trashed {
        /// Cluster time until which it can be restored.
        until: Timestamp,
        /// The principal that trashed the volume.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        principal: Option<Principal>,
        /// Whether it was protected when a move left it behind, and is so again once restored.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        was_protected: bool,
    },
}

impl Safeguard {
    const fn was_protected(&self) -> bool {
        matches!(self, Self::Trashed { was_protected: true, .. })
    }

    /// Returns the safeguard without its details.
    #[must_use]
    pub const fn kind(&self) -> SafeguardKind {
        match self {
            Self::Protected => SafeguardKind::Protected,
            Self::Trashed { .. } => SafeguardKind::Trashed,
        }
    }
}

impl Agent {
    /// Returns the safeguard of a volume, if it has one.
    #[must_use]
    pub fn safeguard(&self, volume: &Resource) -> Option<&Safeguard> {
        if self.ownership.safeguards.is_empty() {
            None
        } else {
            self.ownership.safeguards.get(&volume_name(volume)?)
        }
    }

    /// Returns the names of trashed volumes with their deadlines.
    pub fn trash(&self) -> impl Iterator<Item = (&VolumeName, Timestamp)> {
        self.ownership.safeguards.iter().filter_map(|(name, safeguard)| match safeguard {
            Safeguard::Protected => None,
            Safeguard::Trashed { until, .. } => Some((name, *until)),
        })
    }

    #[must_use]
    pub fn is_trashed(&self, resource: &Resource) -> bool {
        self.safeguard(resource).is_some_and(|it| it.kind() == SafeguardKind::Trashed)
    }

    /// Returns the trashed volumes as resources.
    pub fn trashed(&self) -> impl Iterator<Item = &Resource> {
        self.trash().filter_map(|((role, id), _)| self.total.find_volume(role, id))
    }

    /// Returns `false` if the agent reported the volume's directory as missing or replaced.
    #[must_use]
    pub fn is_available(&self, volume: &VolumeName) -> bool {
        self.unavailable.binary_search_by(|it| volume_name(it).as_ref().cmp(&Some(volume))).is_err()
    }

    /// Checks that none of these volumes has this kind of safeguard.
    pub(crate) fn check_no_safeguard(
        &self,
        guard: SafeguardKind,
        volumes: &[Resource],
    ) -> Result<(), Rejection> {
        let is_guarded = |volume: &&Resource| {
            self.safeguard(volume).is_some_and(|safeguard| safeguard.kind() == guard)
        };
        self.reject_guarded(guard, volumes.iter().filter(is_guarded).cloned().collect())
    }

    pub(crate) fn reject_guarded(
        &self,
        guard: SafeguardKind,
        volumes: Vec<Resource>,
    ) -> Result<(), Rejection> {
        if volumes.is_empty() {
            Ok(())
        } else {
            Err(Rejection::VolumesGuarded { agent_id: self.id.clone(), volumes, guard })
        }
    }

    /// Clears the safeguards of created or destroyed volumes, so that none passes to a later volume
    /// with the same id.
    pub(crate) fn drop_safeguards(&mut self, operation: &Operation) {
        if self.ownership.safeguards.is_empty() {
            return;
        }
        match operation {
            Operation::Create { volumes } | Operation::Destroy { volumes } => {
                for name in volumes.iter().filter_map(volume_name) {
                    self.ownership.safeguards.remove_mut(&name);
                }
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => {}
        }
    }

    /// Puts volumes in the trash, in place of any other safeguard. The caller checks that they may
    /// go there, and bumps the version.
    pub(crate) fn put_in_trash(
        &mut self,
        volumes: &[Resource],
        until: Timestamp,
        principal: Option<&Principal>,
    ) {
        for name in volumes.iter().filter_map(volume_name) {
            let was_protected =
                self.ownership.safeguards.get(&name).is_some_and(Safeguard::was_protected);
            let trashed =
                Safeguard::Trashed { until, principal: principal.cloned(), was_protected };
            self.ownership.safeguards.insert_mut(name, trashed);
        }
    }

    /// Removes this kind of safeguard from the volumes that have it.
    pub(crate) fn remove_safeguard(&mut self, kind: SafeguardKind, volumes: &[Resource]) {
        for name in volumes.iter().filter_map(volume_name) {
            let safeguards = &mut self.ownership.safeguards;
            match safeguards.get(&name).filter(|it| it.kind() == kind).map(Safeguard::was_protected)
            {
                Some(true) => safeguards.insert_mut(name, Safeguard::Protected),
                Some(false) => _ = safeguards.remove_mut(&name),
                None => {}
            }
        }
    }
}

impl State {
    /// Changes the safeguards of all listed volumes, or of none.
    pub(crate) fn safeguard(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        agent_id: &AgentId,
        volumes: &[Resource],
        action: SafeguardAction,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let checked = self.check_safeguard(agent_id, volumes, action);
        let volumes = checked.map_err(|rejection| self.with_blocking_tasks(rejection))?;
        if action == SafeguardAction::Restore {
            self.on_volumes_untrashed(agent_id, &volumes);
        }
        if let Some(agent) = self.agent_mut(agent_id) {
            match action {
                SafeguardAction::Protect => {
                    for name in volumes.iter().filter_map(volume_name) {
                        agent.ownership.safeguards.insert_mut(name, Safeguard::Protected);
                    }
                }
                SafeguardAction::Trash { grace } => {
                    agent.put_in_trash(&volumes, now.clock + grace, principal);
                }
                SafeguardAction::Unprotect => {
                    agent.remove_safeguard(SafeguardKind::Protected, &volumes)
                }
                SafeguardAction::Restore => {
                    agent.remove_safeguard(SafeguardKind::Trashed, &volumes)
                }
            }
            if matches!(action, SafeguardAction::Protect | SafeguardAction::Trash { .. }) {
                agent.unclaim(&volumes);
            }
            agent.bump_version(now.index);
        }
        let mut effects = vec![Effect::CapacityChanged(agent_id.clone())];
        // Gated by level, because event cursors must be the same on all masters.
        if self.level() >= level::AUDIT_DETAILS {
            let change = SafeguardChange { agent_id: agent_id.clone(), volumes, action };
            effects.push(Effect::Change(Change::SafeguardChanged(Box::new(change))));
        }
        Ok((Response::Done, effects))
    }

    /// Returns the old copies of the unavailable volumes that an operation would destroy.
    pub(crate) fn copies_orphaned_by(
        &self,
        agent_id: &AgentId,
        operation: &Operation,
    ) -> Vec<(AgentId, VolumeName)> {
        let Operation::Destroy { volumes } = operation else { return Vec::new() };
        let Some(agent) = self.agent(agent_id) else { return Vec::new() };
        let is_lost =
            |it: &&Resource| volume_name(it).is_some_and(|name| !agent.is_available(&name));
        self.older_copies(agent_id, &Vec::from_iter(volumes.iter().filter(is_lost)))
    }

    /// Postpones the deadlines of old copies whose lost successor is given up. The trash would
    /// otherwise destroy them at the moment when they can be restored.
    pub(crate) fn extend_trash(&mut self, now: Moment, copies: Vec<(AgentId, VolumeName)>) {
        for (agent_id, name) in copies {
            let Some(agent) = self.agent_mut(&agent_id) else { continue };
            if let Some(Safeguard::Trashed { until, .. }) =
                agent.ownership.safeguards.get_mut(&name)
            {
                *until = (*until).max(now.clock + RESTORE_TIME);
            }
        }
    }

    /// Destroys a trashed volume at its deadline. Skips one that was restored or trashed again
    /// since the proposal.
    pub(crate) fn empty_trash(
        &mut self,
        now: Moment,
        agent_id: &AgentId,
        operation_id: &OperationId,
        name: &VolumeName,
        expected: Timestamp,
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let no_op = Ok((Response::Done, Vec::new()));
        // The leader has asked the gate, but a command since may have taken the newer copy.
        let is_held = self.has_volume_records()
            && self.agent(agent_id).is_some_and(|it| !self.may_empty_trash(it, name, |_| true));
        let Some(agent) = self.agent_mut(agent_id).filter(|it| !is_held && !it.holds_deletions())
        else {
            return no_op;
        };
        let principal = match agent.ownership.safeguards.get(name) {
            Some(Safeguard::Trashed { until, principal, .. }) if *until == expected => {
                principal.clone()
            }
            Some(Safeguard::Trashed { .. } | Safeguard::Protected) | None => return no_op,
        };
        let Some(volume) = agent.total.find_volume(&name.0, &name.1).cloned() else {
            agent.ownership.safeguards.remove_mut(name);
            return no_op;
        };
        let destroy = Operation::Destroy { volumes: vec![volume] };
        self.operate(now, principal.as_ref(), agent_id, operation_id, &destroy)
    }

    /// Checks that the action is allowed, and returns the volumes in stored form.
    pub(crate) fn check_safeguard(
        &self,
        agent_id: &AgentId,
        volumes: &[Resource],
        action: SafeguardAction,
    ) -> Result<Vec<Resource>, Rejection> {
        let agent = self.known_agent(agent_id)?;
        // Only trashing leads to an order. The other actions must also work while the agent is
        // absent.
        if matches!(action, SafeguardAction::Trash { .. }) {
            agent.accepts_operations()?;
        }
        let volumes = agent.stored_volumes(volumes)?;
        match action {
            SafeguardAction::Protect => {
                agent.check_no_safeguard(SafeguardKind::Trashed, &volumes)?
            }
            SafeguardAction::Trash { .. } => {
                agent.check_no_safeguard(SafeguardKind::Protected, &volumes)?;
                agent.check_unused(&volumes)?;
            }
            SafeguardAction::Unprotect | SafeguardAction::Restore => {}
        }
        if action == SafeguardAction::Restore {
            self.check_restorable(agent, &volumes)?;
        } else {
            agent.check_unlocked(&volumes)?;
        }
        Ok(volumes)
    }
}

/// Returns a volume's role and id, or `None` for any other resource.
pub fn volume_name(volume: &Resource) -> Option<VolumeName> {
    Some((volume.reservation_role()?.clone(), volume.volume_id()?.clone()))
}
