//! Backups of the instances of services, and the jobs that write and read them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ServiceBackup;

versioned! {
    mod released_backups { use crate::released::ServiceBackup; }

    /// A complete backup of one instance.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct Backup {
        /// The backup's id, which is that of the job that stored it.
        pub backup_id: u64,
        /// Its service, which may no longer exist.
        pub service: String,
        /// Its instance.
        pub instance: String,
        /// The service's role.
        pub role: String,
        /// The names of its volumes.
        pub volumes: Vec<String>,
        /// The Unix time up to which it has all writes.
        pub captured_at: f64,
        /// `snapshot`, `reflink`, `copy` or `command`.
        pub method: String,
        /// The time for which the instance was frozen.
        pub pause_ms: u64,
        /// The size of its files.
        pub bytes: u64,
        /// The growth of the repository.
        pub added_bytes: u64,
        /// The argument for `restic --repo`.
        pub repository: String,
        /// restic's id of it.
        pub snapshot: String,
        /// The Unix time of its last verification.
        pub verified_at: Option<f64>,
        /// The error of that verification.
        pub verify_error: Option<String>,
        /// Whether a restore or `keep` has given up its data. A recovery then skips it.
        #[serde(default)]
        pub abandoned: bool,
    } + {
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

    /// The job to start: an object with exactly one key.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(rename_all = "snake_case", deny_unknown_fields)]
    #[non_exhaustive]
    pub enum StartBackupJob {
        /// Backs up an instance.
        Backup {
            /// The instance, such as `db-0`.
            instance: String,
        },
        /// Reads back all data of a backup.
        Verify {
            /// The backup.
            backup_id: u64,
        },
        /// Fills new volumes, restarts the instance on them, and puts its old ones in the trash.
        Restore {
            /// The instance.
            instance: String,
            /// A backup in the same role. The default is the instance's newest.
            backup_id: Option<u64>,
            /// Instead of a backup, the names of volumes to import into in the state `UPLOADING`.
            #[serde(default)]
            upload: Vec<String>,
            /// The agent for the new volumes. The default is the instance's own.
            to: Option<String>,
        },
        /// Brings back an instance whose agent or disk is lost.
        Recover {
            /// The instance.
            instance: String,
            /// A backup in the same role. The default is the instance's newest.
            backup_id: Option<u64>,
            /// Instead of a backup, the names of volumes to import into in the state `UPLOADING`.
            #[serde(default)]
            upload: Vec<String>,
            /// The agent for the new volumes. By default, the one with the most unreserved disk.
            to: Option<String>,
            /// Confirms that the old task cannot run, and accepts the loss of later writes.
            #[serde(default)]
            machine_is_off: bool,
        },
        /// Chooses between a recovered instance's volumes and those of the machine that has
        /// returned.
        Keep {
            /// The instance.
            instance: String,
            /// The copy to keep. The other goes to the trash.
            copy: KeptCopy,
        },
        /// Creates a service from the newest backups of another, with the definition that they
        /// have.
        Clone {
            /// The service that was backed up.
            service: String,
            /// Its role, if it no longer exists and several roles have backups under its name.
            role: Option<String>,
            /// The new service. It may have the name of the original if that no longer exists.
            name: String,
            /// Use this backup, and for other instances those of its round.
            backup_id: Option<u64>,
        },
        /// Lists a service's backups in a target, so that they can be restored or cloned.
        Scan {
            /// The service, which need not exist.
            service: String,
            /// Its role.
            role: String,
            /// The target and its secrets, as in a service file.
            backup: Box<ServiceBackup>,
            /// The agent that reads the target. By default any does.
            agent_id: Option<String>,
        },
        /// Takes all instances back to their backups together.
        RestoreService {
            /// The service.
            service: String,
            /// Use this backup, and for other instances those of its round.
            backup_id: Option<u64>,
            /// Also recovers lost instances, and confirms that their old tasks cannot run.
            #[serde(default)]
            machine_is_off: bool,
        },
        /// Removes backups.
        Delete {
            /// The backups, which must be in one repository.
            backup_ids: Vec<u64>,
            /// Whether they only leave the list. A scan finds them again.
            #[serde(default)]
            keep_data: bool,
        },
        /// Changes the password of all repositories that a service's password opens, and then its
        /// secret. That step is left out below feature level 16, or if the caller may not set it.
        Rekey {
            /// The service.
            service: String,
            /// The name of a secret with the new password.
            new_password: String,
        },
    }

    /// The state of the backups of one instance.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    open struct BackupHealth {
        /// The service.
        pub service: String,
        /// The instance.
        pub instance: String,
        /// The Unix time at which its newest backup was captured.
        pub captured_at: Option<f64>,
        /// Whether a scheduled backup should have ended by now.
        pub overdue: bool,
        /// The error of its last backup, if that failed.
        pub error: Option<String>,
        /// The error of the last removal of expired backups.
        pub prune_error: Option<String>,
        /// Its backups whose last verification failed.
        pub unverifiable: Vec<u64>,
        /// The connected agents that still have its volumes from before a recovery.
        pub returned_agents: Vec<String>,
    } + {
        /// Whether the instance should have proven backups. It needs `backup` and feature level 15.
        #[serde(default)]
        pub expects_proof: bool,
        /// The capture time of the newest backup of its current data that another agent has read. A
        /// loss of its machine would cost the writes since.
        pub proven_captured_at: Option<f64>,
        /// The reason that its newest backup is not proven.
        pub unproven: Option<String>,
        /// Whether that is because other agents have failed to read it.
        #[serde(default)]
        pub unreadable: bool,
        /// The error of the last probe of its target, password and restic.
        pub target_error: Option<String>,
        /// Whether its agent has yet to probe the current target.
        #[serde(default)]
        pub probing: bool,
        /// Whether it was restored from another cluster, so that its schedule waits for a first
        /// backup.
        #[serde(default)]
        pub paused: bool,
        /// The newest backup of each line of descent, if there are several.
        #[serde(default)]
        pub rivals: Vec<u64>,
    }
}

impl BackupHealth {
    /// Returns whether it should have a backup, and has none.
    #[must_use]
    pub const fn lacks_backup(&self) -> bool {
        self.expects_proof && self.captured_at.is_none()
    }
}

string_enum! {
    /// One of the two copies of an instance's volumes after a recovery.
    KeptCopy {
        /// The one that was filled from the backup.
        Recovered = "recovered",
        /// The one on the machine that was lost.
        Returned = "returned",
    }
}

/// The jobs that a request has started, or would start. A clone has one for each instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StartedBackupJobs {
    /// The jobs.
    pub jobs: Vec<BackupJob>,
    /// Whether nothing was changed.
    pub dry_run: bool,
}

/// A running or recently ended job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BackupJob {
    /// The job's id.
    pub job_id: u64,
    /// `backup`, `verify`, `restore`, `recover`, `keep`, `clone`, `scan`, `delete` or `rekey`.
    pub kind: String,
    /// Its phase.
    pub state: BackupJobState,
    /// Its service.
    pub service: String,
    /// Its instance. A scan has none.
    pub instance: Option<String>,
    /// The service's role.
    pub role: String,
    /// The agent that does the work, unless it is gone.
    pub agent_id: Option<String>,
    /// The ids of the volumes that it reads or fills, by their names in the service file.
    pub volumes: BTreeMap<String, String>,
    /// The backup that it reads or has stored.
    pub backup_id: Option<u64>,
    /// The Unix time at which that backup was captured.
    pub captured_at: Option<f64>,
    /// The reasons to doubt that this backup has the data that the instance needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The bytes processed so far.
    pub bytes: u64,
    /// The bytes to process, once they are known.
    pub total_bytes: Option<u64>,
    /// The cause of a failure or delay.
    pub reason: Option<String>,
    /// Whether it waits for an agent or the disruption budget, or retries after an error.
    pub blocked: bool,
    /// The caller.
    pub principal: Option<String>,
    /// The start, in Unix seconds.
    pub started_at: f64,
    /// The end, in Unix seconds.
    pub ended_at: Option<f64>,
}

string_enum! {
    /// The phases of a job, and its three possible ends.
    BackupJobState {
        /// It waits for an earlier job, or for its new volumes.
        Preparing = "PREPARING",
        /// The agent makes a local copy of the volumes.
        Capturing = "CAPTURING",
        /// The agent reads or writes the repository.
        Running = "RUNNING",
        /// The caller imports into the new volumes.
        Uploading = "UPLOADING",
        /// The backup is stored, and expired ones are being removed.
        Pruning = "PRUNING",
        /// The new volumes are complete, and the instance has yet to stop.
        Stopping = "STOPPING",
        Finished = "FINISHED",
        Cancelled = "CANCELLED",
        Failed = "FAILED",
    } else Running
}
