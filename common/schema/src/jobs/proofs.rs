//! Backups and their state with the keys that are newer than 0.3.0: the evidence that they can be
//! restored, and their origin.

use std::ops::Deref;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Backup, BackupHealth};

/// A complete backup of one instance, with all keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct BackupRecord {
    /// The keys of 0.3.0.
    #[serde(flatten)]
    pub base: Backup,
    /// The Unix time at which an agent other than the one that stored it last read it.
    pub proven_at: Option<f64>,
    /// The error of the last attempt at that.
    pub proof_error: Option<String>,
    /// The instance's state at the capture: `healthy`, `unhealthy` or `unknown`.
    pub health: Option<String>,
    /// The id of the cluster that stored it, unless 0.3.0 did.
    pub cluster_id: Option<String>,
    /// Whether another cluster stored it.
    #[serde(default)]
    pub foreign: bool,
    /// The number that the backups of one request or scheduled run share.
    pub round: Option<u64>,
}

impl From<Backup> for BackupRecord {
    fn from(base: Backup) -> Self {
        Self {
            base,
            proven_at: None,
            proof_error: None,
            health: None,
            cluster_id: None,
            foreign: false,
            round: None,
        }
    }
}

impl Deref for BackupRecord {
    type Target = Backup;

    fn deref(&self) -> &Backup {
        &self.base
    }
}

/// The state of the backups of one instance, with all keys.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the findings are independent")]
pub struct BackupStatus {
    /// The keys of 0.3.0.
    #[serde(flatten)]
    pub base: BackupHealth,
    /// Whether the instance should have proven backups. It needs `backup` and feature level 15.
    pub expects_proof: bool,
    /// The capture time of the newest backup of its current data that another agent has read. A
    /// loss of its machine would cost the writes since.
    pub proven_captured_at: Option<f64>,
    /// The reason that its newest backup is not proven.
    pub unproven: Option<String>,
    /// Whether that is because other agents have failed to read it.
    pub unreadable: bool,
    /// The error of the last probe of its target, password and restic.
    pub target_error: Option<String>,
    /// Whether its agent has yet to probe the current target.
    pub probing: bool,
    /// Whether it was restored from another cluster, so that its schedule waits for a first backup.
    pub paused: bool,
    /// The newest backup of each line of descent, if there are several.
    pub rivals: Vec<u64>,
}

impl BackupStatus {
    /// Returns whether it should have a backup, and has none.
    #[must_use]
    pub const fn lacks_backup(&self) -> bool {
        self.expects_proof && self.base.captured_at.is_none()
    }
}

impl Deref for BackupStatus {
    type Target = BackupHealth;

    fn deref(&self) -> &BackupHealth {
        &self.base
    }
}
