//! The flags for backups.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::fetcher::{absolute, given, size, timeout};
use super::{ConfigError, invalid_flag};

/// restic needs about this much to derive its key and hold a few packs.
const MEMORY_MIN: u64 = 128 << 20;

/// The unparsed flags for backups.
#[derive(Debug, Clone, Args)]
pub struct BackupFlags {
    /// Directories under which services may keep backups; by default they can use only S3
    #[arg(long, value_name = "DIR,…")]
    pub backup_dirs: Option<String>,
    /// Time without progress after which a backup or restore fails
    #[arg(long, value_name = "DURATION", default_value = "1mins")]
    pub backup_timeout: String,
    /// Memory limit of each restic process
    #[arg(long, value_name = "SIZE", default_value = "2GB")]
    pub backup_memory: String,
    /// The restic program, version 0.18 or later
    #[arg(long, value_name = "PROGRAM", default_value = "restic")]
    pub restic: String,
}

/// The settings for backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The directories that may hold repositories.
    pub dirs: Vec<PathBuf>,
    /// Time without progress after which restic is stopped.
    pub timeout: Duration,
    /// The limit in bytes on restic's resident memory.
    pub memory: u64,
    /// An absolute path, or a name in `PATH`.
    pub restic: PathBuf,
}

impl BackupFlags {
    pub(super) fn config(&self) -> Result<BackupConfig, ConfigError> {
        let dirs = self.backup_dirs.iter().flat_map(|list| list.split(','));
        let dirs: Vec<PathBuf> = dirs.filter_map(|dir| given(Some(dir.trim()))).collect();
        if let Some(dir) = dirs.iter().find(|dir| dir.is_relative()) {
            return Err(invalid_flag("backup-dirs", dir.display(), "absolute directories"));
        }
        let memory = size("backup-memory", &self.backup_memory)?;
        if memory < MEMORY_MIN {
            return Err(invalid_flag("backup-memory", &self.backup_memory, "at least 128MB"));
        }
        let restic = given(Some(&self.restic)).unwrap_or_else(|| "restic".into());
        Ok(BackupConfig {
            dirs,
            timeout: timeout("backup-timeout", &self.backup_timeout)?,
            memory,
            restic: if self.restic.contains('/') { absolute("restic", &restic)? } else { restic },
        })
    }

    pub(super) fn values(&self) -> impl Iterator<Item = (String, String)> {
        let all = [
            ("backup_dirs", self.backup_dirs.clone()),
            ("backup_timeout", Some(self.backup_timeout.clone())),
            ("backup_memory", Some(self.backup_memory.clone())),
            ("restic", Some(self.restic.clone())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
    }
}
