//! The states of a volume's copies, the record of its loss, and their commands and events.

use std::fmt;

use agent_protocol::copy::Flaw;
use resources::resource::Resource;
use resources::types::id::{AgentId, CheckpointId, FrameworkId, VolumeUid};
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::VolumeName;

/// What a copy is to its volume. Of several states that apply, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    /// Restored masters cannot tell whether it is current.
    InDoubt(Doubt),
    /// It is in the trash or on its way there, or an ended job has left it.
    Trashed,
    /// A job has yet to switch to it.
    Filling,
    /// A recovery has replaced it. It may be newer than the backup, so an operator must choose.
    Superseded,
    /// It would be current, but its agent cannot use its directory.
    Lost,
    /// Tasks may start on it.
    Current,
}

impl CopyState {
    /// Returns whether the volume's user is meant to do without this copy.
    #[must_use]
    pub const fn is_given_up(self) -> bool {
        match self {
            Self::Trashed | Self::Filling | Self::Superseded => true,
            Self::InDoubt(_) | Self::Lost | Self::Current => false,
        }
    }

    /// Returns its name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::InDoubt(_) => "in_doubt",
            Self::Trashed => "trashed",
            Self::Filling => "filling",
            Self::Superseded => "superseded",
            Self::Lost => "lost",
            Self::Current => "current",
        }
    }

    /// Returns why no task may start on the copy, as a predicate of it.
    pub(crate) const fn start_obstacle(self) -> Option<&'static str> {
        match self {
            Self::InDoubt(_) => Some("may be outdated"),
            Self::Trashed => Some("was given up"),
            Self::Filling => Some("is being filled"),
            Self::Superseded => Some("was replaced by a recovery"),
            Self::Lost => Some("is unavailable"),
            Self::Current => None,
        }
    }
}

/// Why restored masters take none of a volume's copies for the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Doubt {
    /// An agent that may have a newer copy has not reported its volumes.
    Unreported,
    /// No copy descends from all others, or one was used after it had been replaced.
    Diverged,
    /// The stamp of a copy proves nothing.
    Flawed(Flaw),
    /// The newest copy is incomplete or unavailable.
    Unusable,
    /// The records say that every copy was given up.
    Leftover,
    /// The stamps show the current copy, but the others cannot go to the trash yet.
    Deferred,
}

/// A volume whose current copy went while it could not be used, until somebody confirms the loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    pub uid: VolumeUid,
    /// The name that a replacement would get. That of an instance's volume has no serial number.
    pub name: VolumeName,
    /// The lost copy.
    pub volume: Resource,
    /// The agent that had it.
    pub agent_id: AgentId,
    /// That agent's work directory.
    pub checkpoint_id: CheckpointId,
    /// The framework that had created it.
    pub creator: Option<FrameworkId>,
    /// The wall time at which it was removed from the state.
    pub at: Timestamp,
    pub cause: LossCause,
    /// The wall time of its last noted backup.
    pub saved_at: Option<Timestamp>,
}

/// The command that removed a lost copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossCause {
    /// Its agent was marked gone.
    AgentGone,
    /// It was destroyed while it was unavailable.
    Destroyed,
    /// A reconciliation forgot it, because its agent no longer had it.
    Forgotten,
    /// It has left its agent since the backup of the masters, and no agent has reported it.
    Unreported,
}

impl fmt::Display for Loss {
    /// Writes a predicate of the volume.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = &self.agent_id;
        match self.cause {
            LossCause::AgentGone => write!(f, "was on agent {id}, which is gone"),
            LossCause::Destroyed => {
                write!(f, "was destroyed on agent {id} while it was unavailable")
            }
            LossCause::Forgotten => write!(f, "was missing when agent {id} was reconciled"),
            LossCause::Unreported => {
                write!(f, "has disappeared from agent {id} since the masters' backup")
            }
        }
    }
}

/// A change to the record of a volume that sends no order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeCommand {
    /// Accept that a volume is lost, so that an empty one may take its name. Idempotent.
    ConfirmLoss {
        /// Its role and id.
        volume: VolumeName,
        uid: VolumeUid,
    },
    /// Record that a backup of a volume has just been saved outside the cluster.
    NoteBackup {
        /// The agent with the copy that was read.
        agent_id: AgentId,
        /// The copy's role and id.
        volume: VolumeName,
        /// The command is refused if another volume has taken that name.
        uid: VolumeUid,
    },
    /// Record that an import is about to give a volume data.
    NoteImport {
        /// The agent that has the volume.
        agent_id: AgentId,
        /// Its role and id.
        volume: VolumeName,
    },
}

impl fmt::Display for VolumeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ConfirmLoss { volume: (role, id), uid } => {
                write!(f, "confirm-loss {role}/{id} {uid}")
            }
            Self::NoteBackup { agent_id, volume: (role, id), uid } => {
                write!(f, "note-backup {agent_id} {role}/{id} {uid}")
            }
            Self::NoteImport { agent_id, volume: (role, id) } => {
                write!(f, "note-import {agent_id} {role}/{id}")
            }
        }
    }
}

/// The event for a copy whose state has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyChange {
    /// The agent that has the copy.
    pub agent_id: AgentId,
    /// The copy, in stored form.
    pub volume: Resource,
    pub uid: Option<VolumeUid>,
    /// Its new state, which is never `InDoubt`. `None` if its agent has confirmed its DESTROY.
    pub state: Option<CopyState>,
    /// Whether it waits for an import.
    pub awaits_import: bool,
}

impl fmt::Display for CopyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.map_or("destroyed", CopyState::name);
        let waits = if self.awaits_import { ", and waits for an import" } else { "" };
        write!(f, "copy {} on {} is {state}{waits}", self.volume, self.agent_id)
    }
}
