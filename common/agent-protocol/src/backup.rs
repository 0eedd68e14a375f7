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
    /// Reads back a snapshot. An agent of 0.3.0 ignores the options, and reads all data.
    Verify {
        /// restic's id.
        snapshot: String,
        /// Whether to check only that the repository lacks no data.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        only_structure: bool,
        /// Whether to scan the service's repositories first, as a new cluster would.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        scans: bool,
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
    /// Checks that a backup could be stored and found. Needs `Features::BACKUP_PROBES`.
    Probe(Probe),
    /// Replaces the password of repositories. Needs `Features::BACKUP_PROBES`.
    Rekey {
        /// The repositories. Those that have the new password are skipped.
        repositories: Vec<Repository>,
        /// The secret with the new password.
        new_password: String,
    },
}

/// The expected contents of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The starts of the ids of its listed snapshots. Without any, it need not exist.
    pub snapshots: Vec<String>,
    /// For each cluster, the generation up to which the masters know of its backups.
    pub known: BTreeMap<String, u64>,
    /// Whether to test that the target can be written to.
    pub writes: bool,
}

/// The place of a backup in the history of its instance's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the cluster that stored it. Empty if 0.3.0 did.
    pub cluster: String,
    /// A hybrid logical clock: the leader's Unix time in milliseconds, but above the generation of
    /// every backup of the instance that the leader knew.
    pub generation: u64,
    /// For each cluster, the generation of the last backup that the data descends from.
    pub parents: BTreeMap<String, u64>,
    /// The state of the instance.
    pub health: Health,
    /// A digest of the definition that the data belongs to. Empty if 0.3.0 stored it.
    pub definition: String,
    /// The backups that were taken together with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<Round>,
}

/// Identifies the backups of one request or scheduled run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Round {
    /// Its first job. Other clusters and restored masters use the same ids.
    pub id: u64,
    /// The leader's Unix time at that job's start.
    pub started_at_ms: u64,
    /// The number of instances that the service had.
    pub instances: u32,
}

/// The state of an instance at a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// It was stopped or had only just started, or 0.3.0 stored the backup.
    #[default]
    Unknown,
    /// It ran and passed its checks.
    Healthy,
    /// It should have run, but was down or failed a check.
    Unhealthy,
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
    /// It is stored in the snapshot's tags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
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
    /// Whether the step has failed on missing or corrupt data, so that any agent would fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub found_damage: bool,
    /// Whether the step waits for other steps on its agent to end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_queued: bool,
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
    /// Only a scan reports it. The masters know that of their own backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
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
    /// The manifest of its newest snapshot. Empty if that is damaged.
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
        let (mut repositories, mut others) = (vec![&self.repository], Vec::new());
        if let WorkKind::Restore { command: Some(command), .. } = &self.kind {
            others.extend(command.secrets.values());
        } else if let WorkKind::Rekey { repositories: all, new_password } = &self.kind {
            repositories.extend(all);
            others.push(new_password);
        }
        let keys = repositories
            .into_iter()
            .flat_map(|it| [&it.password].into_iter().chain(&it.access_key).chain(&it.secret_key));
        keys.chain(others)
    }
}

impl Repository {
    /// Returns the directory with all repositories of the service, and this one's name in it.
    #[must_use]
    pub fn split(&self) -> (Self, &str) {
        let (parent, name) = self.path.rsplit_once('/').unwrap_or((&self.path, ""));
        (Self { path: parent.to_owned(), ..self.clone() }, name)
    }
}

impl Snapshot {
    /// Returns a number that is greater for later snapshots of an instance.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.origin.as_ref().map_or(self.captured_at_ms, |it| it.generation)
    }
}

impl Origin {
    /// Returns whether this backup is the other one, or continues it. Within a cluster a later
    /// backup always does, since only an operator takes an instance back to earlier data.
    #[must_use]
    pub fn follows(&self, other: &Self) -> bool {
        let is_same_line = self.cluster == other.cluster || other.cluster.is_empty();
        let own = is_same_line.then_some(&self.generation);
        own.or_else(|| self.parents.get(&other.cluster)) >= Some(&other.generation)
    }
}

impl Health {
    /// Returns the name in tags and in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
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
            WorkKind::Verify { snapshot, only_structure, .. } => {
                write!(f, "{} {snapshot} in", if *only_structure { "check" } else { "verify" })
            }
            WorkKind::Forget { snapshots } => write!(f, "forget {} in", snapshots.join(",")),
            WorkKind::Restore { snapshot, .. } => write!(f, "restore {snapshot} from"),
            WorkKind::Scan => f.write_str("scan"),
            WorkKind::Probe(_) => f.write_str("probe"),
            WorkKind::Rekey { .. } => f.write_str("change the password of"),
        }?;
        write!(f, " {}", self.repository)
    }
}
