//! The record of a job.

use std::fmt;
use std::sync::Arc;

use agent_protocol::backup::{BackupWork, Method, NamedVolumes, Origin, Repository, WorkKind};
use agent_protocol::transfer::JobId;
use resources::types::id::{CheckpointId, OperationId, Principal, VolumeId};
use resources::types::role::Role;
use resources::types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::Backup;
use crate::addons::services::secrets::SecretCommand;
use crate::command::backup::JobError;

/// A running or recently ended job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    /// Its purpose.
    pub kind: JobKind,
    /// The role of its volumes, backups and secrets.
    pub role: Role,
    /// The service's name.
    pub service: String,
    /// The instance's index; 0 in a scan.
    pub index: u32,
    /// The principal that started it.
    pub principal: Option<Principal>,
    /// The current phase.
    pub phase: JobPhase,
    /// The work directory of the agent that does the work.
    pub agent: CheckpointId,
    /// The volumes that it reads or fills on that agent.
    pub volumes: NamedVolumes,
    /// The backup that it reads, or has stored.
    pub backup: Option<Arc<Backup>>,
    /// The agent's current or next work. It is fixed in advance, because a change restarts it.
    pub work: Option<Arc<BackupWork>>,
    /// Increases with each new work.
    pub pass: u32,
    /// The operations that reserve and create the new volumes.
    pub operation_ids: Vec<OperationId>,
    /// Whether the instance stops regardless of its disruption budget. In a recovery, whether the
    /// operator has vouched that it does not run.
    pub is_forced: bool,
    /// Cluster time of its start.
    pub created_at: Timestamp,
    /// Wall time of its start.
    pub started_at: Timestamp,
    /// Wall time of its end.
    pub ended_at: Option<Timestamp>,
    /// The agents that try to read the backup if the current one fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readers: Vec<CheckpointId>,
    /// The reason that no other agent than its own could read the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_error: Option<JobError>,
    /// The first job and the number of those that switch all instances of a service together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<(JobId, u32)>,
    /// The change of the password's secret, with which a rekey ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_change: Option<Box<SecretCommand>>,
}

/// The purpose of a job, after the `JobAction` that starts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobKind {
    Backup,
    Verify,
    Scan,
    Restore,
    Recover,
    Clone,
    KeepRecovered,
    /// Names the recovery that it undoes.
    KeepReturned(JobId),
    Delete,
    Rekey,
}

/// The phase of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobPhase {
    /// It waits for earlier jobs on its repository, or for the agent to confirm its volumes.
    Preparing,
    /// The agent reads or writes the repository.
    Running,
    /// The caller imports into the new volumes.
    Uploading,
    /// The backup is stored, and the agent removes those that `keep` no longer selects.
    Pruning,
    /// The new volumes are complete, and the instance has yet to stop.
    Stopping,
    /// The job has succeeded.
    Finished,
    /// An operator cancelled the job.
    Cancelled,
    /// The job ended with this error.
    Failed(JobError),
    /// The backup is stored, and an agent checks that it can be restored.
    Checking,
    /// The new volumes are complete, but those of another job in its group are not.
    Filled,
}

impl JobKind {
    /// Returns the name that the API shows.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Verify => "verify",
            Self::Scan => "scan",
            Self::Restore => "restore",
            Self::Recover => "recover",
            Self::Clone => "clone",
            Self::KeepRecovered | Self::KeepReturned(_) => "keep",
            Self::Delete => "delete",
            Self::Rekey => "rekey",
        }
    }

    /// Returns whether the job is about one instance, and not about a whole service.
    #[must_use]
    pub const fn has_instance(self) -> bool {
        !matches!(self, Self::Scan | Self::Rekey)
    }

    /// Returns whether the job switches its instance to other volumes.
    #[must_use]
    pub const fn switches(self) -> bool {
        matches!(self, Self::Restore | Self::Recover | Self::Clone | Self::KeepReturned(_))
    }
}

impl JobPhase {
    /// Returns the name that the API shows.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Preparing => "PREPARING",
            Self::Running => "RUNNING",
            Self::Uploading => "UPLOADING",
            Self::Checking => "CHECKING",
            Self::Filled => "FILLED",
            Self::Pruning => "PRUNING",
            Self::Stopping => "STOPPING",
            Self::Finished => "FINISHED",
            Self::Cancelled => "CANCELLED",
            Self::Failed(_) => "FAILED",
        }
    }
}

impl Job {
    /// Returns whether the job has not ended.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.ended_at.is_none()
    }

    /// Returns the name of its instance.
    #[must_use]
    pub fn instance(&self) -> String {
        format!("{}-{}", self.service, self.index)
    }

    /// Returns the work that the agent should be doing now.
    #[must_use]
    pub fn current_work(&self) -> Option<&Arc<BackupWork>> {
        self.work.as_ref().filter(|_| self.phase == JobPhase::Running || self.has_stored())
    }

    /// Returns whether this is a running backup whose snapshot is listed.
    pub(super) const fn has_stored(&self) -> bool {
        matches!(self.phase, JobPhase::Checking | JobPhase::Pruning)
    }

    /// Returns whether the agent should be running the service's `restore_command` now.
    #[must_use]
    pub fn runs_restore_command(&self) -> bool {
        let kind = self.current_work().map(|work| &work.kind);
        matches!(kind, Some(WorkKind::Restore { command: Some(_), .. }))
    }

    /// Returns whether the job keeps its instance from starting.
    #[must_use]
    pub fn stops_instance(&self) -> bool {
        self.phase == JobPhase::Stopping || matches!(self.kind, JobKind::Recover | JobKind::Clone)
    }

    /// Returns the new volumes that get data. One that was defined after the backup stays empty.
    pub(crate) fn restored(&self) -> impl Iterator<Item = (&String, &VolumeId)> {
        let files = self.backup.as_ref().filter(|it| it.snapshot.method != Method::Command);
        self.volumes
            .iter()
            .filter(move |(name, _)| files.is_none_or(|it| it.volumes.contains(*name)))
    }

    /// Returns the origin of the backup that it has yet to store.
    pub(super) fn origin(&self) -> Option<&Origin> {
        let WorkKind::Backup(capture) = &self.work.as_ref()?.kind else { return None };
        capture.origin.as_ref()
    }

    pub(super) fn is_of(&self, service: &str, index: u32) -> bool {
        self.kind.has_instance() && self.index == index && self.service == service
    }

    /// Returns the id under which the volumes that it switches to are locked.
    pub(super) const fn lock_id(&self) -> JobId {
        if let JobKind::KeepReturned(recovery) = self.kind { recovery } else { self.id }
    }

    pub(super) fn assign(&mut self, repository: Repository, kind: WorkKind) {
        self.pass = self.pass.wrapping_add(1);
        let (job, pass, role) = (self.id.0, self.pass, self.role.clone());
        self.work = Some(Arc::new(BackupWork { job, pass, role, repository, kind }));
    }

    /// Returns whether the job must wait for another, because one of them writes to repositories
    /// that both use.
    pub(super) fn waits_for(&self, other: &Self) -> bool {
        fn source(job: &Job) -> (&str, u32) {
            job.backup.as_ref().map_or((&job.service, job.index), |it| (&it.service, it.index))
        }
        let kinds = [self.kind, other.kind];
        let conflicts = if kinds.contains(&JobKind::Rekey) {
            self.role == other.role
        } else {
            (kinds.contains(&JobKind::Backup) || kinds.contains(&JobKind::Delete))
                && source(self).0 == source(other).0
                && (source(self).1 == source(other).1 || kinds.contains(&JobKind::Scan))
        };
        other.id < self.id && self.work.is_some() && other.work.is_some() && conflicts
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = if self.kind.has_instance() { &self.instance() } else { &self.service };
        write!(f, "job {}: {} {subject} {}", self.id, self.kind.name(), self.phase.name())?;
        if let JobPhase::Failed(error) = &self.phase { write!(f, ": {error}") } else { Ok(()) }
    }
}
