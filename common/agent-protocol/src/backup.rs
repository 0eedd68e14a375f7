//! The messages with which the leader has an agent work on a restic repository. Like transfers,
//! they are soft state: the leader derives them from the replicated jobs, and an agent repeats its
//! reports for as long as it has the work. Work that changes in any field starts again.
//!
//! They travel as JSON, and the masters store some, so a field that is added later needs a default.

use std::collections::BTreeMap;
use std::fmt;

use resources::types::id::VolumeId;
use resources::types::role::Role;
use serde::{Deserialize, Serialize};

/// The start of the id of a CREATE whose volume a job fills. The agent starts no task on that
/// volume until it has restored a backup or imported an archive into it.
pub const FILL_PREFIX: &str = "fill-";

/// One step of a job, for one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupWork {
    /// The job.
    pub job: u64,
    /// Distinguishes the steps of the job.
    pub pass: u32,
    /// The role of the volumes and secrets.
    pub role: Role,
    /// The repository. For [`WorkKind::Scan`], the directory that holds a service's repositories.
    pub repository: Repository,
    /// The step.
    pub kind: WorkKind,
}

/// The location of a repository, and the names of the secrets that open it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Repository {
    /// An absolute directory, or `s3:URL`.
    pub target: String,
    /// The path below the target, such as `db/db-0`.
    pub path: String,
    /// The secret with restic's password.
    pub password: String,
    /// The secret with the S3 access key.
    pub access_key: Option<String>,
    /// The secret with the S3 secret key.
    pub secret_key: Option<String>,
    /// The region of the S3 bucket. Without it, the server is asked.
    pub region: Option<String>,
}

/// An instance's volumes on the agent, by their names in the service file.
pub type NamedVolumes = BTreeMap<String, VolumeId>;

/// The kinds of work. Each may run again after an interruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkKind {
    /// Stores a snapshot, and creates the repository if there is none.
    Backup(Capture),
    /// Reads back all data of a snapshot.
    Verify {
        /// restic's id.
        snapshot: String,
    },
    /// Removes snapshots and frees their space. Those that do not exist count as removed.
    Forget {
        /// restic's ids.
        snapshots: Vec<String>,
    },
    /// Replaces the contents of unused volumes.
    Restore {
        /// restic's id.
        snapshot: String,
        /// The volumes to fill. The snapshot must have each, unless a command reads it.
        volumes: NamedVolumes,
        /// Required if a command wrote the snapshot, and ignored otherwise.
        command: Option<RestoreCommand>,
    },
    /// Lists the complete snapshots of all repositories directly below the path.
    Scan,
}

/// The contents of a new snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capture {
    /// The instance's name, which is the snapshot's host.
    pub instance: String,
    /// Letters, digits and `-` that no other job has, in any cluster. It identifies the snapshots
    /// of interrupted attempts, which are removed together with the reported one.
    pub token: String,
    /// The volumes. They also identify the task to freeze or to run the command in.
    pub volumes: NamedVolumes,
    /// The longest time for which the task may be frozen.
    pub max_pause_ms: u64,
    /// A script whose output is stored instead of the volumes.
    pub command: Option<String>,
    /// Whether the repository has listed backups. It must then not be created again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_backups: bool,
    /// JSON with the service's definition. It is stored as `holdfast.json`.
    pub manifest: String,
}

/// A script that fills volumes from its standard input, in a sandbox like the instance's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCommand {
    /// The script.
    pub script: String,
    /// The service's user.
    pub user: Option<String>,
    /// The service's image.
    pub image: Option<String>,
    /// Variables with their values.
    pub environment: BTreeMap<String, String>,
    /// Variables with the names of their secrets.
    pub secrets: BTreeMap<String, String>,
    /// Each volume's `path` in the service file, by its name.
    pub paths: BTreeMap<String, String>,
}

/// The progress of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    /// The job.
    pub job: u64,
    /// The step.
    pub pass: u32,
    /// Bytes processed so far.
    pub bytes: u64,
    /// Bytes to process; 0 while that is unknown.
    pub total_bytes: u64,
    /// The state of the step.
    pub status: WorkStatus,
}

/// The state of a step. All but the first three are final.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkStatus {
    /// The agent is making its local copy of the volumes.
    Capturing,
    /// restic is running, or about to.
    Running,
    /// An attempt failed with this error, and the agent tries again.
    Retrying(String),
    /// A backup is complete.
    Stored(Snapshot),
    /// A scan is complete. Repositories without a complete snapshot are left out.
    Scanned(Vec<FoundRepository>),
    /// Any other step is complete and durable.
    Done,
    /// The step has failed, for this reason.
    Failed(String),
}

/// A complete snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// restic's id.
    pub id: String,
    /// Unix time on the agent's clock. The snapshot has every write before it.
    pub captured_at_ms: u64,
    /// The way in which it was captured.
    pub method: Method,
    /// The time for which the task was frozen.
    pub pause_ms: u64,
    /// The size of its files.
    pub bytes: u64,
    /// The growth of the repository.
    pub added_bytes: u64,
}

/// A way to capture volumes. Of several in one backup, the greatest is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Method {
    /// A btrfs snapshot.
    Snapshot,
    /// A staged copy that shares the volume's blocks.
    Reflink,
    /// A staged copy.
    Copy,
    /// The output of the service's backup command.
    Command,
}

/// A repository that a scan has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundRepository {
    /// Its path below the target.
    pub path: String,
    /// The instance of its newest snapshot.
    pub instance: String,
    /// The manifest of its newest snapshot.
    pub manifest: String,
    /// Its newest snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
}

impl FoundRepository {
    /// Snapshots of one repository that a scan reports.
    pub const SNAPSHOTS_MAX: usize = 256;
}

impl BackupWork {
    /// Returns the names of the secrets that the agent needs.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let Repository { password, access_key, secret_key, .. } = &self.repository;
        let command = if let WorkKind::Restore { command, .. } = &self.kind {
            command.as_ref()
        } else {
            None
        };
        let of_command = command.into_iter().flat_map(|it| it.secrets.values());
        [password].into_iter().chain(access_key).chain(secret_key).chain(of_command)
    }
}

impl Method {
    /// Returns the name that users see.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Reflink => "reflink",
            Self::Copy => "copy",
            Self::Command => "command",
        }
    }
}

/// The argument of `restic --repo`.
impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.target.trim_end_matches('/'), self.path)
    }
}

impl fmt::Display for BackupWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job {} pass {}: ", self.job, self.pass)?;
        match &self.kind {
            WorkKind::Backup(capture) => write!(f, "back up {} to", capture.instance),
            WorkKind::Verify { snapshot } => write!(f, "verify {snapshot} in"),
            WorkKind::Forget { snapshots } => write!(f, "forget {} in", snapshots.join(",")),
            WorkKind::Restore { snapshot, .. } => write!(f, "restore {snapshot} from"),
            WorkKind::Scan => f.write_str("scan"),
        }?;
        write!(f, " {}", self.repository)
    }
}
