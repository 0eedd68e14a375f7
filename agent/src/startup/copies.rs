//! Stamps the volumes that an older release or Mesos has left, and records the flaws of all.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use agent_protocol::copy::{Contents, CopyStamp, Fill};
use resources::set::Resources;
use ring::digest::{SHA256, digest};
use tracing::warn;

use crate::RunError;
use crate::core::event::{DurableState, VolumeKey, Write};
use crate::storage::checkpoint::Checkpoint;
use crate::storage::volumes::Volumes;

/// Where release 0.3.0 kept a file for each volume that a job had yet to fill.
const MARKERS: &str = "unfilled";

/// Must run before the directories' stamps are renewed, which hides their flaws.
pub(super) fn stamp(
    work_dir: &Path,
    volumes: &Volumes,
    total: &Resources,
    durable: &mut DurableState,
    checkpoint: &Checkpoint,
) -> Result<(), RunError> {
    let (markers, mut writes) = (work_dir.join(MARKERS), Vec::new());
    for (key, record) in &durable.volumes {
        let mut stamp = match durable.stamps.get(key) {
            Some(stamp) => stamp.clone(),
            None => CopyStamp {
                contents: read_marker(&markers, key)?,
                used_seq: durable.applied_seq,
                ..CopyStamp::default()
            },
        };
        let volume = total.find_volume(&key.role, &key.id);
        stamp.flaw = stamp.flaw.or_else(|| volumes.find_flaw(volume?, record));
        if durable.stamps.insert(key.clone(), stamp.clone()).as_ref() != Some(&stamp) {
            writes.push(Write::Stamp(key.clone(), stamp));
        }
    }
    if !writes.is_empty() {
        checkpoint.commit(&writes).map_err(|failure| RunError::Storage(failure.to_string()))?;
    }
    if let Err(error) = fs::remove_dir_all(&markers)
        && error.kind() != ErrorKind::NotFound
    {
        warn!(path = %markers.display(), %error, "cannot remove the markers of an older release");
    }
    Ok(())
}

fn read_marker(markers: &Path, key: &VolumeKey) -> Result<Contents, RunError> {
    let path = markers.join(hex::encode(digest(&SHA256, key.to_string().as_bytes())));
    match fs::metadata(&path) {
        Ok(marker) if marker.len() == 0 => Ok(Contents::Filling(Fill::Restore)),
        Ok(_) => Ok(Contents::Abandoned),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Contents::Complete),
        Err(source) => Err(RunError::io(&path, source)),
    }
}
