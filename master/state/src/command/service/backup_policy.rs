//! The `backup` key of a definition.

use serde::{Deserialize, Serialize};

/// Where and when the instances of a service are backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// An absolute directory without `..`, or `s3:URL`. It does not end with a slash.
    pub to: String,
    /// The name of the secret with the repositories' password.
    pub password: String,
    /// The name of the secret with the access key. It is set exactly for S3.
    pub access_key: Option<String>,
    /// The name of the secret with the secret key. It is set exactly for S3.
    pub secret_key: Option<String>,
    /// The S3 region.
    pub region: Option<String>,
    /// Time between backups. `None` makes them only on request.
    pub every_ms: Option<u64>,
    /// The backups to keep. `None` keeps all.
    pub keep: Option<Keep>,
    /// The longest freeze of an instance. `None` is 1 second.
    pub max_pause_ms: Option<u64>,
    /// A shell command that writes the backup to stdout, in the running instance.
    pub command: Option<String>,
    /// A shell command that reads it from stdin. It is set exactly if `command` is.
    pub restore_command: Option<String>,
    /// Time between readings of all data of the newest backup. `None` reads it only on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_every_ms: Option<u64>,
}

/// A backup is kept if any rule selects it. At least one number is not zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keep {
    /// The number of newest backups.
    pub last: u32,
    /// The number of hours whose newest backup is kept. Hours without one do not count.
    pub hourly: u32,
    /// The same for days.
    pub daily: u32,
    /// The same for weeks.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
    /// The same for years.
    pub yearly: u32,
}

impl BackupPolicy {
    /// Returns the names of the secrets that a backup or restore needs.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let keys = self.access_key.iter().chain(&self.secret_key);
        [&self.password].into_iter().chain(keys).map(String::as_str)
    }
}
