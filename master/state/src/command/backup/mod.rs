//! The commands of the jobs that write and read backups. `addons/jobs/backups/` applies them.
//!
//! - `error.rs`: the reasons for which a job is refused or fails

mod error;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use agent_protocol::backup::{Repository, Snapshot, WorkKind};
use agent_protocol::transfer::JobId;
use resources::types::id::{AgentId, CheckpointId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

pub use self::error::JobError;
use super::level;
use super::service::definition::Definition;
use super::service::secret::SecretCommand;
use crate::values::Disks;

/// A command that starts, advances or ends a job. Those of the leader are checked again when they
/// are applied, so a late or repeated one does nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    /// Start a job. The response is `MoveStarted` with its id, or with the first id of a clone.
    Start(Box<JobRequest>),
    /// End a job, and discard the volumes that it was filling.
    Cancel(JobId),
    /// Record that the caller has imported into all new volumes of a job.
    Uploaded(JobId),
    /// From the leader: start the backup of this instance, if its schedule says so.
    Schedule(String),
    /// From the leader: take the steps of a job that follow from the state.
    Advance(JobId),
    /// From the leader: record the end of a pass.
    Report {
        job_id: JobId,
        /// The pass that has ended.
        pass: u32,
        /// The agent's boot counter at the time of its report.
        boot_counter: u64,
        outcome: Box<PassOutcome>,
        /// For a stored backup, the other connected agents that should read it back, best first.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        readers: Vec<CheckpointId>,
    },
    /// From the leader: record the result of a probe of an instance's target.
    Probed {
        /// The instance's name.
        instance: String,
        /// The job and the pass in the agent's work.
        work: (u64, u32),
        error: Option<Box<JobError>>,
    },
}

/// An operator's request for a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRequest {
    /// The service. For a clone, the one that the backups were made of.
    pub service: String,
    /// The role for which the caller was authorized. The job uses nothing of another role.
    pub role: Role,
    /// The job to start.
    pub action: JobAction,
    /// The agents that cannot work on a job, which only the leader knows.
    pub unusable: BTreeMap<AgentId, Unusable>,
    /// The disks that new volumes should avoid, which only the leader knows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<AgentId, Disks>,
}

/// The reason that an agent cannot work on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unusable {
    /// It has no session with the leader, or sends no heartbeats.
    Disconnected,
    /// It runs a release without backups.
    Outdated,
    /// It responds, but is blocked or has a disk that hangs.
    Stalled,
}

/// The job that a request starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobAction {
    /// Back up the instance with this index.
    Backup(u32),
    /// Read back this backup.
    Verify(JobId),
    /// Fill new volumes, stop the instance, and put its old volumes in the trash.
    Restore(RestoreRequest),
    /// Fill new volumes for an instance whose agent or disk is lost.
    Recover {
        /// The instance and its data.
        restore: RestoreRequest,
        /// Whether the caller accepts the loss of later writes, and vouches that a machine that
        /// does not respond is off.
        is_confirmed: bool,
    },
    /// Create a service whose instances start on the newest backups. It may take the name of the
    /// original if that no longer exists.
    Clone {
        /// The new service's definition.
        definition: Box<Definition>,
        /// Use this backup, and for other instances those of its round.
        backup: Option<JobId>,
    },
    /// Add the service's backups in a target to the catalogue, with its definition.
    Scan {
        /// The target and its secrets. The path is ignored.
        repository: Repository,
        /// The agent that reads it. `None` is any.
        agent_id: Option<AgentId>,
    },
    /// Put the volumes that recoveries of the instance with this index left in the trash. The job
    /// is finished at once.
    KeepRecovered(u32),
    /// Switch back to the volumes that the last recovery left, and put the others in the trash.
    KeepReturned {
        /// The instance's index.
        index: u32,
        /// Whether the instance stops regardless of its disruption budget.
        overrides_budget: bool,
    },
    /// Fill new volumes for all instances, then stop them all, and switch them in one step.
    RestoreService {
        /// Use this backup, and for other instances those of its round.
        backup: Option<JobId>,
        /// Whether lost instances are recovered. The caller vouches that their machines are off.
        recovers: bool,
    },
    /// Remove backups of one repository.
    Delete {
        backups: BTreeSet<JobId>,
        /// Whether they only leave the list. The job is then finished at once.
        keeps_data: bool,
        /// Whether the data of another cluster's backups may be removed.
        is_forced: bool,
    },
    /// Give the password in this secret to all repositories that the service's password opens.
    Rekey(String),
    /// The same, and then give it to the service's secret with this command.
    ChangePassword(String, Box<SecretCommand>),
}

/// The parameters of a restore or recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The instance's index.
    pub index: u32,
    pub source: DataSource,
    /// The agent for the new volumes. `None` is the instance's own in a restore, and else the one
    /// with the best disks.
    pub target: Option<AgentId>,
    /// Whether the instance stops regardless of its disruption budget.
    pub overrides_budget: bool,
}

/// The origin of the data in new volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataSource {
    /// The instance's newest usable backup.
    Newest,
    /// A backup of any instance in the same role.
    Backup(JobId),
    /// The caller imports exports into the volumes of these names. The other volumes stay.
    Upload(BTreeSet<String>),
}

/// The result of a pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PassOutcome {
    /// A backup is complete.
    Stored(Snapshot),
    /// A scan has found the newest definition, and these repositories.
    Scanned(Arc<Definition>, Vec<Listing>),
    /// Any other pass is complete.
    Done,
    /// The pass has failed.
    Failed(JobError),
}

/// The contents of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The index of its instance.
    pub index: u32,
    /// Its path below the target.
    pub path: String,
    /// The names of the volumes in its newest snapshot.
    pub volumes: BTreeSet<String>,
    /// Its newest snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// Whether it may have older ones.
    pub is_truncated: bool,
}

impl PassOutcome {
    /// Returns whether this is the success of that kind of work.
    pub(crate) const fn answers(&self, work: &WorkKind) -> bool {
        match self {
            Self::Stored(_) => matches!(work, WorkKind::Backup(_)),
            Self::Scanned(..) => matches!(work, WorkKind::Scan),
            Self::Done => !matches!(work, WorkKind::Backup(_) | WorkKind::Scan),
            Self::Failed(_) => false,
        }
    }
}

impl BackupCommand {
    /// Returns the feature level that has introduced the command.
    #[must_use]
    pub fn required_level(&self) -> u32 {
        use JobAction::{Delete, Rekey, RestoreService};
        let Self::Start(request) = self else {
            let is_probe = matches!(self, Self::Probed { .. });
            return if is_probe { level::BACKUP_PROOFS } else { level::BACKUP_JOBS };
        };
        if !request.disks.is_empty() {
            return level::REAL_DISKS;
        }
        if let JobAction::Clone { definition, .. } = &request.action {
            return definition.required_level().max(level::BACKUP_JOBS);
        }
        if let JobAction::ChangePassword(..) = request.action {
            return level::ONE_VIEW;
        }
        let is_new = matches!(request.action, RestoreService { .. } | Delete { .. } | Rekey(_));
        if is_new { level::BACKUP_PROOFS } else { level::BACKUP_JOBS }
    }

    /// Returns whether the command comes from an operator.
    #[must_use]
    pub const fn is_request(&self) -> bool {
        matches!(self, Self::Start(_) | Self::Cancel(_) | Self::Uploaded(_))
    }
}

impl fmt::Display for BackupCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(request) => request.fmt(f),
            Self::Cancel(id) => write!(f, "cancel-job {id}"),
            Self::Uploaded(id) => write!(f, "complete-upload {id}"),
            Self::Schedule(instance) => write!(f, "schedule-backup {instance}"),
            Self::Advance(id) => write!(f, "advance-job {id}"),
            Self::Probed { instance, error, .. } => {
                write!(f, "probe-target {instance}")?;
                error.iter().try_for_each(|error| write!(f, ": {error}"))
            }
            Self::Report { job_id, pass, outcome, .. } => {
                write!(f, "end-pass {pass} of job {job_id}")?;
                let PassOutcome::Failed(error) = &**outcome else { return Ok(()) };
                write!(f, ": {error}")
            }
        }
    }
}

impl fmt::Display for JobRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.service;
        match &self.action {
            JobAction::Backup(index) => write!(f, "create-backup {name}-{index}"),
            JobAction::Verify(id) => write!(f, "verify-backup {id} of {name}"),
            JobAction::Restore(restore) => write!(f, "restore-instance {name}-{restore}"),
            JobAction::Recover { restore, .. } => write!(f, "recover-instance {name}-{restore}"),
            JobAction::Clone { definition, .. } => {
                write!(f, "clone-service {name} as {}", definition.name)
            }
            JobAction::Scan { repository, .. } => {
                write!(f, "scan-backups {name} in {}", repository.target)
            }
            JobAction::KeepRecovered(index) => write!(f, "keep-recovered {name}-{index}"),
            JobAction::KeepReturned { index, .. } => write!(f, "keep-returned {name}-{index}"),
            JobAction::RestoreService { backup, recovers } => {
                write!(f, "{}-service {name}", if *recovers { "recover" } else { "restore" })?;
                backup.iter().try_for_each(|id| write!(f, " from backup {id}"))
            }
            JobAction::Delete { backups, .. } => {
                let ids = Vec::from_iter(backups.iter().map(ToString::to_string));
                write!(f, "delete-backups {} of {name}", ids.join(","))
            }
            JobAction::Rekey(_) | JobAction::ChangePassword(..) => {
                write!(f, "rekey-backups {name}")
            }
        }
    }
}

impl fmt::Display for RestoreRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from ", self.index)?;
        match &self.source {
            DataSource::Newest => f.write_str("its newest backup"),
            DataSource::Backup(id) => write!(f, "backup {id}"),
            DataSource::Upload(_) => f.write_str("an upload"),
        }?;
        self.target.iter().try_for_each(|id| write!(f, " on {id}"))?;
        f.write_str(if self.overrides_budget { " by force" } else { "" })
    }
}
