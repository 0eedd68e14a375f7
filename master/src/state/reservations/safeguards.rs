//! Volume protection and the trash (see docs/http-api.md). A protected volume cannot be destroyed.
//! A trashed volume cannot be used, but keeps its data and can be restored until its deadline, when
//! the leader proposes `EmptyTrash`.

use std::fmt;
use std::time::Duration;

use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{AgentId, OperationId, Principal, VolumeId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::state::agents::Agent;
use crate::state::command::rejection::{Rejection, list};
use crate::state::command::{Change, Effect, Response, level};
use crate::state::{Moment, State};

/// Identifies a volume on an agent, where volume ids are unique per role.
pub type VolumeName = (Role, VolumeId);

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
    },
}

impl Safeguard {
    /// Returns the safeguard without its details.
    #[must_use]
    pub const fn kind(&self) -> Guard {
        match self {
            Self::Protected => Guard::Protected,
            Self::Trashed { .. } => Guard::Trashed,
        }
    }
}

/// The kind of a safeguard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// The volume is protected.
    Protected,
    /// The volume is in the trash.
    Trashed,
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Protected => "protected",
            Self::Trashed => "in the trash",
        })
    }
}

/// A change to the safeguards of volumes. Each can be repeated; `Trash` then resets the deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Care {
    /// Prevent the volumes from being destroyed.
    Protect,
    /// Remove the protection.
    Unprotect,
    /// Move the volumes to the trash.
    Trash {
        /// How long they can be restored, in cluster time.
        grace: Duration,
    },
    /// Take the volumes out of the trash.
    Restore,
}

impl fmt::Display for Care {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protect => f.write_str("protect"),
            Self::Unprotect => f.write_str("unprotect"),
            Self::Trash { grace } => write!(f, "trash for {grace:?}"),
            Self::Restore => f.write_str("restore"),
        }
    }
}

/// The event for a change of safeguards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Safeguarded {
    /// The agent that has the volumes.
    pub agent_id: AgentId,
    /// The volumes, in stored form.
    pub volumes: Vec<Resource>,
    /// The change that was made.
    pub care: Care,
}

impl fmt::Display for Safeguarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.care, list(&self.volumes))
    }
}

impl Agent {
    /// Returns the safeguard of a volume, if it has one.
    #[must_use]
    pub fn safeguard(&self, volume: &Resource) -> Option<&Safeguard> {
        if self.tenure.safeguards.is_empty() {
            None
        } else {
            self.tenure.safeguards.get(&name_of(volume)?)
        }
    }

    /// Returns the names of trashed volumes with their deadlines.
    pub fn trash(&self) -> impl Iterator<Item = (&VolumeName, Timestamp)> {
        self.tenure.safeguards.iter().filter_map(|(name, safeguard)| match safeguard {
            Safeguard::Protected => None,
            Safeguard::Trashed { until, .. } => Some((name, *until)),
        })
    }

    /// Returns the trashed volumes as resources.
    pub fn trashed(&self) -> impl Iterator<Item = &Resource> {
        self.trash().filter_map(|((role, id), _)| self.total.find_volume(role, id))
    }

    /// Returns `false` if the agent reported the volume's directory as missing or replaced.
    #[must_use]
    pub fn is_available(&self, volume: &VolumeName) -> bool {
        !self.unavailable.iter().filter_map(name_of).any(|name| name == *volume)
    }

    /// Checks that none of these volumes has this kind of safeguard.
    pub(crate) fn have_no(&self, guard: Guard, volumes: &[Resource]) -> Result<(), Rejection> {
        let has_it = |volume: &&Resource| {
            self.safeguard(volume).is_some_and(|safeguard| safeguard.kind() == guard)
        };
        let volumes: Vec<Resource> = volumes.iter().filter(has_it).cloned().collect();
        match volumes.is_empty() {
            true => Ok(()),
            false => Err(Rejection::VolumesGuarded { agent_id: self.id.clone(), volumes, guard }),
        }
    }

    /// Clears the safeguards of created or destroyed volumes, so that none passes to a later volume
    /// with the same id.
    pub(crate) fn drop_safeguards(&mut self, operation: &Operation) {
        if self.tenure.safeguards.is_empty() {
            return;
        }
        match operation {
            Operation::Create { volumes } | Operation::Destroy { volumes } => {
                for name in volumes.iter().filter_map(name_of) {
                    self.tenure.safeguards.remove_mut(&name);
                }
            }
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => {}
        }
    }

    fn take_care(&mut self, name: VolumeName, care: Care, (now, by): (Moment, Option<&Principal>)) {
        let held = self.tenure.safeguards.get(&name).map(Safeguard::kind);
        match (care, held) {
            (Care::Protect, _) => self.tenure.safeguards.insert_mut(name, Safeguard::Protected),
            (Care::Trash { grace }, _) => {
                let (until, principal) = (now.clock + grace, by.cloned());
                self.tenure.safeguards.insert_mut(name, Safeguard::Trashed { until, principal });
            }
            (Care::Unprotect, Some(Guard::Protected)) | (Care::Restore, Some(Guard::Trashed)) => {
                self.tenure.safeguards.remove_mut(&name);
            }
            (Care::Unprotect | Care::Restore, _) => {}
        }
    }
}

impl State {
    /// Changes the safeguards of all listed volumes, or of none.
    pub(crate) fn safeguard(
        &mut self,
        now: Moment,
        principal: Option<&Principal>,
        (agent_id, volumes, care): (&AgentId, &[Resource], Care),
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let checked = self.known_agent(agent_id)?.check_care(volumes, care);
        let volumes = checked.map_err(|rejection| self.naming_tasks(rejection))?;
        if let Some(agent) = self.agent_mut(agent_id) {
            for name in volumes.iter().filter_map(name_of) {
                agent.take_care(name, care, (now, principal));
            }
            if matches!(care, Care::Protect | Care::Trash { .. }) {
                agent.unclaim(&volumes);
            }
            agent.moved(now.index);
        }
        let mut effects = vec![Effect::CapacityChanged(agent_id.clone())];
        // Gated by level, because event cursors must be the same on all masters.
        if self.level() >= level::PARTICULARS {
            let what = Safeguarded { agent_id: agent_id.clone(), volumes, care };
            effects.push(Effect::Change(Change::Safeguarded(Box::new(what))));
        }
        Ok((Response::Done, effects))
    }

    /// Destroys a trashed volume at its deadline. Skips one that was restored or trashed again
    /// since the proposal.
    pub(crate) fn empty_trash(
        &mut self,
        now: Moment,
        (agent_id, operation_id): (&AgentId, &OperationId),
        (name, witness): (&VolumeName, Timestamp),
    ) -> Result<(Response, Vec<Effect>), Rejection> {
        let nothing = Ok((Response::Done, Vec::new()));
        let Some(agent) = self.agent_mut(agent_id) else { return nothing };
        let principal = match agent.tenure.safeguards.get(name) {
            Some(Safeguard::Trashed { until, principal }) if *until == witness => principal.clone(),
            Some(Safeguard::Trashed { .. } | Safeguard::Protected) | None => return nothing,
        };
        let Some(volume) = agent.total.find_volume(&name.0, &name.1).cloned() else {
            agent.tenure.safeguards.remove_mut(name);
            return nothing;
        };
        let destroy = Operation::Destroy { volumes: vec![volume] };
        self.operate(now, principal.as_ref(), (agent_id, operation_id, &destroy))
    }
}

impl Agent {
    /// Checks that the action is allowed, and returns the volumes in stored form.
    fn check_care(&self, volumes: &[Resource], care: Care) -> Result<Vec<Resource>, Rejection> {
        // Only trashing leads to an order. The other actions must also work while the agent is
        // absent.
        if matches!(care, Care::Trash { .. }) {
            self.accepts_operations()?;
        }
        let volumes = self.stored(volumes)?;
        match care {
            Care::Protect => self.have_no(Guard::Trashed, &volumes)?,
            Care::Trash { .. } => {
                self.have_no(Guard::Protected, &volumes)?;
                self.are_unused(&volumes)?;
            }
            Care::Unprotect | Care::Restore => {}
        }
        Ok(volumes)
    }
}

/// Returns a volume's role and id, or `None` for any other resource.
pub(crate) fn name_of(volume: &Resource) -> Option<VolumeName> {
    Some((volume.reservation_role()?.clone(), volume.volume_id()?.clone()))
}
