//! The reasons for which a job is refused or fails. Only the variants and values are replicated.

use agent_protocol::transfer::JobId;
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::types::id::{AgentId, VolumeId};
use resources::types::role::Role;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::command::{Code, Message, Rejection};

/// The reason that a job is refused or has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum JobError {
    #[error("the service has no instance {0}")]
    UnknownInstance(String),
    #[error("there is no backup {0}; see `holdfast backup list`")]
    UnknownBackup(JobId),
    #[error("the service has no volume '{0}'; add it to the service file")]
    UnknownVolume(String),
    #[error("the service file has no `backup` key; add one and apply it")]
    NoPolicy,
    #[error("{0} has no backup")]
    NoBackup(String),
    #[error("all backups of {0} hold data that it has given up since; choose one with --backup")]
    OnlyAbandoned(String),
    #[error("{0} has no volumes")]
    NoVolumes(String),
    #[error("a command wrote backup {0}, but the service file has no `restore_command`")]
    NoRestoreCommand(JobId),
    #[error("{0} is not running, and its backup command runs inside it")]
    NotRunning(String),
    #[error("{0} has volumes on two agents; see `holdfast service inspect`")]
    Ambiguous(String),
    #[error("job {1} is replacing the volumes of {0}; wait, or use `holdfast backup cancel {1}`")]
    BeingRestored(String, JobId),
    #[error("move {1} is moving {0}; wait for it or cancel it")]
    BeingMoved(String, JobId),
    #[error("{0} jobs are running, which is the limit; try again later")]
    TooManyJobs(usize),
    #[error(
        "the volumes of {0} on {1} are out of reach; if the agent or its disk is lost, use \
         `holdfast service recover {0}`"
    )]
    Lost(String, AgentId),
    #[error(
        "{0} has lost no agent or disk; to go back to a backup, use `holdfast service restore {0}`"
    )]
    NotLost(String),
    #[error(
        "{0} loses all writes since its backup, and must not run twice; make sure that the \
         machine or disk of agent {1} stays off, and confirm with --yes"
    )]
    Unconfirmed(String, AgentId),
    #[error("volume {0} is protected; lift that with `holdfast volume unprotect`")]
    Protected(VolumeId),
    #[error(
        "a recovery has replaced volume {0}; choose a copy with `holdfast service recover --keep`"
    )]
    Superseded(VolumeId),
    #[error("no recovery has left volumes of {0}")]
    NothingSuperseded(String),
    #[error("the upload lacks volume '{0}'; give an export of each volume")]
    IncompleteUpload(String),
    #[error("job {0} does not wait for an upload")]
    NotUploading(JobId),
    #[error("the upload did not end within {0} hours")]
    UploadExpired(u64),
    #[error(
        "service {0} exists or still has volumes; choose another name, or restore its instances"
    )]
    NameTaken(String),
    #[error("the backups belong to role {0}")]
    OtherRole(Role),
    #[error("no connected, active agent supports backups")]
    NoAgent,
    #[error("agent {0} is disconnected or disagrees with the log")]
    AgentAway(AgentId),
    #[error("agent {0} runs a release without backups; upgrade it first")]
    AgentOutdated(AgentId),
    #[error("agent {0} cannot take the instance: {1}")]
    Unsuitable(AgentId, Message),
    #[error("agent {} has too little free for {}; make room, or use --to", .0, .1.human())]
    NoRoom(AgentId, Box<Resource>),
    #[error("with the new volumes, role {0} would have {1}:{2}; raise its quota limit of {3}")]
    Quota(Role, String, Scalar, Scalar),
    #[error("agent {0} no longer has all volumes and reservations that the job needs")]
    VolumesChanged(AgentId),
    #[error("the instance was replaced, scaled away or deleted, or its volumes were redefined")]
    InstanceChanged,
    #[error("job {0} recovers the instance")]
    Recovering(JobId),
    #[error("{0} has no complete backup; check the target and the service's name")]
    NothingFound(String),
    #[error("the definition in {0} cannot be read: {1}")]
    BadManifest(String, String),
    /// An agent's error, or one that moves have too.
    #[error("{0}")]
    Other(Message),
    #[error(
        "agent {1} still has the volumes of {0} from before its recovery; first choose a copy with \
         `holdfast service recover {0} --keep recovered` or `--keep returned`"
    )]
    TargetHasSuperseded(String, AgentId),
    #[error(
        "agent {0} has too little free disk while volume {2} is in its trash; use --to, or give \
         up that data with `holdfast volume destroy {0}/{1}/{2}`"
    )]
    TrashHoldsRoom(AgentId, Role, VolumeId),
    #[error(
        "the masters were restored, and may not know the newest backups; run `holdfast backup scan \
         {0}`, or choose one with --backup"
    )]
    ListOutdated(String),
    #[error("the only known copy of {0} may be outdated; see `holdfast service inspect`")]
    CopyOutdated(String),
    /// An agent's error about missing or corrupt data.
    #[error("{0}")]
    Damaged(String),
    #[error("agent {0} cannot read it: {1}")]
    Unreadable(AgentId, Box<Self>),
    #[error(
        "the backups of {0} come from several clusters, whose newest are {ids}; choose with \
         --backup, or remove the wrong ones with `holdfast backup delete`",
        ids = .1.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
    )]
    SeveralLines(String, Vec<JobId>),
    #[error(
        "{0}-{1} would rejoin the other members with old data; to copy theirs, use `holdfast \
         service replace {0}-{1}`, to take all back, give the name {0}, or else use --force"
    )]
    Replicated(String, u32),
    #[error("the job of another instance has failed or was cancelled, or the service was scaled")]
    GroupFailed,
    #[error("{1} of {0} is out of reach; if it is lost, use `holdfast service recover {0}`")]
    MemberLost(String, String),
    #[error("job {1} uses backup {0}; wait for it or cancel it")]
    BackupInUse(JobId, JobId),
    #[error("the backups must be of one repository")]
    SeveralRepositories,
    #[error("the password opens more than {0} repositories; change it with `restic key passwd`")]
    TooManyRepositories(usize),
    #[error(
        "another cluster has stored backup {0}, and may need it; take it off the list with \
         --keep-data, or remove it for good with --force"
    )]
    Foreign(JobId),
    #[error("another cluster may be using the repositories of {0}; see `holdfast doctor`")]
    Shared(String),
    #[error("all backups of the current data of {0} are damaged; to try one, use --backup")]
    OnlyDamaged(String),
    #[error(
        "{0}-{1} was added after these backups; run `holdfast service scale {0} {1}`, repeat this \
         command, and then scale up again"
    )]
    Grown(String, u32),
    #[error("agent {0} or one of its disks hangs; repair it, or switch its machine off")]
    AgentStalled(AgentId),
    #[error(
        "{0} would rejoin the other members with the old data on agent {1}; read that with \
         `holdfast volume export`, or use --force if no member has better data"
    )]
    ReturnsOutdated(String, AgentId),
}

impl JobError {
    /// Returns whether an agent has tried and failed. Its absence says nothing about a backup.
    pub(crate) fn is_verdict(&self) -> bool {
        let cause = if let Self::Unreadable(_, cause) = self { cause } else { self };
        matches!(cause, Self::Other(_))
    }
}

impl From<Code> for JobError {
    fn from(code: Code) -> Self {
        Self::Other(code.into())
    }
}

impl From<Rejection> for JobError {
    fn from(rejection: Rejection) -> Self {
        Code::Rejected(Box::new(rejection)).into()
    }
}
