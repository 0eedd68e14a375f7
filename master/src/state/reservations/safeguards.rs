//! What stands between a volume and its end (contract, extensions): nobody destroys a protected
//! one, and one in the trash keeps its data for a while, can be restored, and is used by nobody
//! until then. Must not know when that while is over: the leader asks. Next: `tenure.rs`.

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

/// A volume of an agent: an id is unique per role there.
pub type VolumeName = (Role, VolumeId);

/// A safeguard of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Safeguard {
    /// Nobody destroys it.
    Protected,
    /// It is destroyed later, unless it is restored before.
    Trashed {
        /// Cluster time until which it can be restored.
        until: Timestamp,
        /// Who threw it away.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        principal: Option<Principal>,
    },
}

impl Safeguard {
    /// Its kind alone.
    #[must_use]
    pub const fn kind(&self) -> Guard {
        match self {
            Self::Protected => Guard::Protected,
            Self::Trashed { .. } => Guard::Trashed,
        }
    }
}

/// The kinds of safeguards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    /// Against being destroyed.
    Protected,
    /// Against being lost at once.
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

/// What becomes of the safeguards of volumes. Each can be repeated, and does nothing then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Care {
    /// Nobody shall destroy them.
    Protect,
    /// They may be destroyed again.
    Unprotect,
    /// They are to be destroyed after this time.
    Trash {
        /// Cluster time.
        grace: Duration,
    },
    /// They are not to be destroyed after all.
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

/// What was done to the safeguards of volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Safeguarded {
    /// Where.
    pub agent_id: AgentId,
    /// Which, as they are on record.
    pub volumes: Vec<Resource>,
    /// What.
    pub care: Care,
}

impl fmt::Display for Safeguarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.care, list(&self.volumes))
    }
}

impl Agent {
    /// The safeguard of a volume, if it has one.
    #[must_use]
    pub fn safeguard(&self, volume: &Resource) -> Option<&Safeguard> {
        if self.tenure.safeguards.is_empty() {
            None
        } else {
            self.tenure.safeguards.get(&name_of(volume)?)
        }
    }

    /// Volumes in the trash, and until when they can be restored.
    pub fn trash(&self) -> impl Iterator<Item = (&VolumeName, Timestamp)> {
        self.tenure.safeguards.iter().filter_map(|(name, safeguard)| match safeguard {
            Safeguard::Protected => None,
            Safeguard::Trashed { until, .. } => Some((name, *until)),
        })
    }

    /// The same volumes as they are on record.
    pub fn trashed(&self) -> impl Iterator<Item = &Resource> {
        self.trash().filter_map(|((role, id), _)| self.total.find_volume(role, id))
    }

    /// Whether the agent has not said that the directory of a volume is missing or another one.
    #[must_use]
    pub fn is_available(&self, volume: &VolumeName) -> bool {
        !self.unavailable.iter().filter_map(name_of).any(|name| name == *volume)
    }

    /// Whether none of these volumes has such a safeguard.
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

    /// A volume that is made or destroyed has no safeguard: neither one of an earlier volume of
    /// its name, nor one that outlives it.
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
    /// Changes the safeguards of volumes: of all that are named, or of none.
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
        // Events have the same places on all masters.
        if self.level() >= level::PARTICULARS {
            let what = Safeguarded { agent_id: agent_id.clone(), volumes, care };
            effects.push(Effect::Change(Change::Safeguarded(Box::new(what))));
        }
        Ok((Response::Done, effects))
    }

    /// Destroys a volume whose time in the trash is over. One that was restored meanwhile, or
    /// thrown away again, is left alone.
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
    /// The volumes as they are on record, if their safeguards may be changed like this.
    fn check_care(&self, volumes: &[Resource], care: Care) -> Result<Vec<Resource>, Rejection> {
        // Keeping a volume asks nothing of its agent, and must not have to wait for it.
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

/// None of what is no volume.
pub(crate) fn name_of(volume: &Resource) -> Option<VolumeName> {
    Some((volume.reservation_role()?.clone(), volume.volume_id()?.clone()))
}
