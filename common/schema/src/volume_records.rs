//! A volume's identity, its copies and the record of its loss.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::search::{Row, SearchKind};

/// A volume or its search row, with the key `uid`. The released structs take no further field.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithUid<T> {
    /// The other keys.
    #[serde(flatten)]
    pub base: T,
    /// As in [`VolumeRecord`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
}

impl<T> WithUid<T> {
    /// Adds the key to `base`.
    pub const fn new(base: T, uid: Option<String>) -> Self {
        Self { base, uid }
    }
}

impl<T> Deref for WithUid<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}

impl<T: Row> Row for WithUid<T> {
    const KIND: SearchKind = T::KIND;
}

/// One volume, on whichever agents its copies are.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct VolumeRecord {
    /// 16 hex digits that all copies share, and a later volume of the same name does not. Absent
    /// below feature level 18.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The owning role.
    pub role: String,
    /// Its persistence id.
    pub id: String,
    /// The instance or framework that uses it.
    pub user: Option<VolumeUser>,
    /// Its copies, those with the newest data first. A lost volume may have none.
    pub copies: Vec<VolumeCopy>,
    /// The loss of its data, until somebody confirms it or a copy comes back.
    pub loss: Option<VolumeLoss>,
    /// The Unix time of the last backup that was noted.
    pub saved_at: Option<f64>,
}

/// The user of a volume. One key is present.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct VolumeUser {
    /// An instance of a service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// A framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework_id: Option<String>,
}

/// The copy of a volume on one agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct VolumeCopy {
    /// The agent.
    pub agent_id: String,
    /// The agent's host name.
    pub hostname: String,
    /// `current`, `filling`, `superseded`, `trashed`, `in_doubt` or `lost`. New versions add more.
    #[schema(value_type = String)]
    pub state: VolumeCopyState,
    /// Whether its directory is missing or was replaced.
    pub unavailable: bool,
    /// Whether it stays empty and unused until an import has filled it.
    pub awaits_import: bool,
    /// The Unix time at which another copy took its place. It lacks all later writes.
    pub replaced_at: Option<f64>,
}

open_enum! {
    /// The part that a copy has in its volume.
    VolumeCopyState {
        Current = "current": "Tasks use this copy.",
        Filling = "filling": "A move or a restore is writing it.",
        Superseded = "superseded": "A recovery has replaced it, and an operator has yet to choose.",
        Trashed = "trashed": "It is in the trash.",
        InDoubt = "in_doubt": "Restored masters cannot tell whether it is the current copy.",
        Lost = "lost": "It would be current, but its agent cannot use its directory.",
    }
}

/// The loss of a volume's current copy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct VolumeLoss {
    /// The agent that had the copy.
    pub agent_id: String,
    /// The Unix time at which the loss was recorded.
    pub time: f64,
    /// `agent_gone`, `destroyed` while it was unavailable, `forgotten` by a reconciliation, or
    /// `unreported` by any agent after a restore of the masters.
    pub cause: String,
}

/// Confirms the loss of a volume's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ForgetVolume {
    /// The lost volume.
    pub uid: String,
}

/// Reports that a backup of a volume has just been stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NoteVolumeBackup {
    /// The agent whose copy was saved.
    pub agent_id: String,
    /// The volume's role.
    pub role: String,
    /// Its persistence id.
    pub id: String,
    /// The uid that it had before the backup began.
    pub uid: String,
}
