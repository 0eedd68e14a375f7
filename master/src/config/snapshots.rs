//! Flags for scheduled backups of the masters' state.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use super::flags::{duration, duration_text};

/// Scheduled backups of the masters' state.
#[derive(Debug, Clone, clap::Args)]
pub struct SnapshotFlags {
    /// Directory in which this master saves backups of the state on a schedule [default: none]
    #[arg(long, value_name = "DIR")]
    pub snapshot_dir: Option<PathBuf>,
    /// Time between the backups in --snapshot-dir
    #[arg(long, value_name = "DURATION", default_value = "1hrs", value_parser = interval)]
    #[arg(requires = "snapshot_dir")]
    pub snapshot_interval: Duration,
    /// Number of this master's backups to keep in --snapshot-dir
    #[arg(long, value_name = "N", default_value = "24", requires = "snapshot_dir")]
    pub snapshot_keep: NonZeroUsize,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = Some(duration(text)?).filter(|it| it.as_secs() >= 1);
    interval.ok_or_else(|| "expected at least 1secs".to_owned())
}

impl SnapshotFlags {
    /// Returns these flags by name, if backups are scheduled.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.snapshot_dir.iter().flat_map(|directory| {
            [
                ("snapshot_dir", directory.display().to_string()),
                ("snapshot_interval", duration_text(self.snapshot_interval)),
                ("snapshot_keep", self.snapshot_keep.to_string()),
            ]
        })
    }
}
