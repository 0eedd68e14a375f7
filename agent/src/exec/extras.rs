//! The parts of a process's plan that only the instances of services have. An instance always
//! gets a new supervisor, so none of an older release receives them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::isolation::capabilities::Capabilities;
use super::isolation::entry::ENTRIES;

/// The additional settings of one process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ProcessExtras {
    /// The names of secrets, by variable.
    pub(crate) secret_env: BTreeMap<String, String>,
    pub(crate) files: Vec<ConfigFile>,
    pub(crate) capabilities: Capabilities,
    /// A signal's number, which replaces the image's.
    pub(crate) stop_signal: Option<i32>,
    /// The start of the names of its log files.
    pub(crate) log_prefix: String,
}

/// A file that is written before an instance starts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ConfigFile {
    /// The path for the process: absolute, or relative to the sandbox.
    pub(crate) target: PathBuf,
    /// The sandbox or volume that holds the file on the host.
    pub(crate) base: PathBuf,
    /// The part below `base`, which tasks control.
    pub(crate) beneath: PathBuf,
    /// Whether `target` lies in the image, and not in the sandbox or a volume.
    pub(crate) is_in_image: bool,
    pub(crate) mode: u32,
    pub(crate) content: Content,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Content {
    Text(String),
    /// The name of a secret.
    Secret(String),
}

/// Returns the start of the names of a sidecar's log files.
pub(crate) fn log_prefix(sidecar: &str) -> String {
    format!("{sidecar}-")
}

/// Returns the directory for the secret files of a run that has no mount namespace. No route serves
/// it, and unlike the run directory it is within reach of the task's user.
pub(crate) fn secrets_directory(run_dir: &Path) -> PathBuf {
    super::run_dir::work_dir_of(run_dir)
        .join("secret-files")
        .join(run_dir.file_name().unwrap_or_default())
}

/// Removes the files that hold the secrets of a run whose processes are gone.
pub(crate) fn remove_secrets(run_dir: &Path) {
    for directory in [secrets_directory(run_dir), run_dir.join(ENTRIES)] {
        // Most runs have none.
        let _removed = std::fs::remove_dir_all(directory);
    }
}
