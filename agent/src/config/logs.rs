//! Flags for the rotation of the `stdout` and `stderr` files of tasks.

use clap::Args;
use serde::{Deserialize, Serialize};

use super::fetcher::size;
use super::{ConfigError, invalid_flag};

/// Smaller files would spend more time on rotation than on writing.
const SIZE_MIN: u64 = 1024;
/// Upper limit of `--container-log-max-files`.
const FILES_MAX: u64 = 1000;

/// Flags for log rotation.
#[derive(Debug, Clone, Args)]
pub struct LogFlags {
    /// Size at which a task's stdout or stderr is rotated; 0 disables rotation
    #[arg(long, value_name = "SIZE", default_value = "10MB")]
    pub container_log_max_size: String,
    /// Number of files kept for each of stdout and stderr, including the current one
    #[arg(long, value_name = "COUNT", default_value = "5")]
    pub container_log_max_files: String,
}

/// The settings of log rotation. The default value disables it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfig {
    /// The maximum size of a file in bytes; 0 disables rotation.
    pub max_size: u64,
    /// The number of files of one stream, including the current one.
    pub max_files: u64,
}

impl LogFlags {
    pub(super) fn config(&self) -> Result<LogConfig, ConfigError> {
        let (size_text, files_text) = (&self.container_log_max_size, &self.container_log_max_files);
        let max_size = size("container-log-max-size", size_text)?;
        if (1..SIZE_MIN).contains(&max_size) {
            return Err(invalid_flag("container-log-max-size", size_text, "0 or at least 1KB"));
        }
        let max_files = files_text.parse().ok().filter(|count| (2..=FILES_MAX).contains(count));
        let max_files = max_files.ok_or_else(|| {
            let expected = format!("a number from 2 to {FILES_MAX}");
            invalid_flag("container-log-max-files", format!("'{files_text}'"), &expected)
        })?;
        Ok(LogConfig { max_size, max_files })
    }

    pub(super) fn values(&self) -> [(String, String); 2] {
        [
            ("container_log_max_size".to_owned(), self.container_log_max_size.clone()),
            ("container_log_max_files".to_owned(), self.container_log_max_files.clone()),
        ]
    }
}
