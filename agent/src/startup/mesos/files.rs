//! Reads the files below `meta/` in the work directory of a Mesos agent.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use proto::convert::mesos_checkpoint::{self, InvalidCheckpoint, SlaveInfo};
use resources::resource::Resource;

use super::{digest_of, refusal};
use crate::RunError;

/// Holds one directory for each id that the agent has had, and the link `latest`.
pub(super) const SLAVES: &str = "meta/slaves";
const RESOURCES: &str = "meta/resources";
/// The two copies of the reservations and volumes. Older versions write only the first.
const COPIES: [&str; 2] = ["resources.info", "resources_and_operations.state"];
/// Maximum size of a file.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// Returns whether a Mesos agent has used the work directory.
pub(super) fn exist(work_dir: &Path) -> bool {
    [SLAVES, RESOURCES].iter().any(|name| work_dir.join(name).exists())
}

/// Lists a directory, or nothing if it cannot be read.
pub(super) fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Reads the agent's identity. Mesos discards it when the agent unregisters.
pub(super) fn slave_info(work_dir: &Path) -> Result<Option<SlaveInfo>, RunError> {
    let latest = work_dir.join(SLAVES).join("latest");
    let directory = match fs::read_link(&latest) {
        // The link is absolute, and the work directory may have been moved.
        Ok(target) => latest.with_file_name(target.file_name().unwrap_or_default()),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        // A copy that follows links has made it a directory.
        Err(_) => latest,
    };
    let providers = directory.join("resource_providers");
    if entries(&providers).next().is_some() {
        let reason = "resource providers are not supported; to import the agent without their \
                      volumes, move this directory away";
        return Err(refusal(&providers, reason));
    }
    let path = directory.join("slave.info");
    let remedy = "remove meta/slaves/latest to import the agent under a new id";
    let info = read(&path, mesos_checkpoint::slave_info, remedy)?;
    info.map(Some).ok_or_else(|| refusal(&path, format!("the file is missing; {remedy}")))
}

/// Reads the reservations and volumes. Returns `None` if Mesos has never recorded any.
pub(super) fn reservations_and_volumes(work_dir: &Path) -> Result<Option<Vec<Resource>>, RunError> {
    let directory = work_dir.join(RESOURCES);
    let paths = COPIES.map(|name| directory.join(name));
    let mut targets = paths.iter().map(|path| path.with_extension("target"));
    if let Some(target) = targets.find(|target| target.exists()) {
        let reason = "Mesos was stopped during an operation; start the Mesos agent so that it \
                      completes the operation, and stop it again";
        return Err(refusal(&target, reason));
    }
    let remedy = |other: usize| {
        if paths[other].exists() {
            format!("move it away to import from {}", COPIES[other])
        } else {
            "use another --work-dir".to_owned()
        }
    };
    let info = read(&paths[0], mesos_checkpoint::resources_info, &remedy(1))?;
    let state = read(&paths[1], mesos_checkpoint::resource_state, &remedy(0))?;
    if let (Some(info), Some(state)) = (&info, &state)
        && digest_of(info) != digest_of(state)
    {
        let ([first, second], in_first, in_second) = (COPIES, info.len(), state.len());
        let reason = format!(
            "{first} ({in_first} entries) differs from {second} ({in_second} entries), so one is \
             truncated or damaged; move that one away; Mesos 1.11 uses the second"
        );
        return Err(refusal(&directory, reason));
    }
    Ok(state.or(info))
}

fn read<T>(
    path: &Path,
    decode: fn(&[u8]) -> Result<T, InvalidCheckpoint>,
    remedy: &str,
) -> Result<Option<T>, RunError> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        metadata => metadata.map_err(|source| RunError::io(path, source))?,
    };
    let decoded = if metadata.is_file() && metadata.len() <= FILE_BYTES_MAX {
        let bytes = fs::read(path).map_err(|source| RunError::io(path, source))?;
        decode(&bytes).map_err(|error| error.to_string().replace(char::is_control, " "))
    } else {
        Err(format!("it is not a regular file of at most {} MiB", FILE_BYTES_MAX >> 20))
    };
    decoded.map(Some).map_err(|problem| {
        refusal(path, format!("{problem}; restore it from a backup, or {remedy}"))
    })
}
