//! Hands out the core's volume locks as guards, and rolls back the imports that a crash has
//! interrupted.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use resources::resource::Resource;
use tracing::{error, info, warn};

use super::event_loop::EventLoop;
use crate::archive::import::{self, ImportMarker};
use crate::backup::{Exporter, Inventory};
use crate::core::event::{VolumeKey, VolumeRecord};
use crate::core::volume_locks::{Activity, LockedVolume};
use crate::storage::volumes::Volumes;
use crate::storage::volumes::directory::open_root;

/// Keeps new tasks off a volume, and the volume from being destroyed, until it is dropped.
#[derive(Debug)]
pub(crate) struct VolumeLock {
    pub(crate) volume: Resource,
    /// A task or executor that was already using the volume.
    pub(crate) user: Option<String>,
    pub(crate) import_marker: ImportMarker,
    /// Set for the export of a volume that is in use.
    pub(crate) exporter: Option<Exporter>,
    record: VolumeRecord,
    volumes: Volumes,
    _held: Arc<()>,
}

impl VolumeLock {
    /// Opens the volume's directory.
    pub(crate) fn open(&self) -> io::Result<OwnedFd> {
        open_verified(&self.volumes, &self.volume, &self.record)
    }
}

fn open_verified(
    volumes: &Volumes,
    volume: &Resource,
    record: &VolumeRecord,
) -> io::Result<OwnedFd> {
    volumes.verify(volume, record).map_err(io::Error::other)?;
    Ok(open_root(&volumes.path_of(volume).map_err(io::Error::other)?)?)
}

/// The guards that have been handed out. The loop looks for dropped ones before each step, so a
/// release needs no message and takes effect at once.
pub(super) struct Guards {
    work_dir: PathBuf,
    held: BTreeMap<VolumeKey, (Weak<()>, ImportMarker)>,
}

impl Guards {
    pub(super) const fn new(work_dir: PathBuf) -> Self {
        Self { work_dir, held: BTreeMap::new() }
    }
}

impl EventLoop {
    pub(super) fn lock_volume(
        &mut self,
        key: VolumeKey,
        activity: Activity,
    ) -> Result<VolumeLock, String> {
        self.release_volumes();
        let LockedVolume { volume, record, user } = self.core.lock_volume(&key, activity)?;
        let import_marker = ImportMarker::of(&self.guards.work_dir, &key, record.create_seq);
        let (held, volumes) = (Arc::new(()), self.volumes.clone());
        let exporter = (activity == Activity::Export && user.is_some())
            .then(|| self.backups.exporter(key.clone(), Inventory::of(&self.core)));
        self.guards.held.insert(key, (Arc::downgrade(&held), import_marker.clone()));
        Ok(VolumeLock { volume, user, import_marker, exporter, record, volumes, _held: held })
    }

    /// Releases the locks whose guards have been dropped.
    pub(super) fn release_volumes(&mut self) {
        let dropped = self.guards.held.extract_if(.., |_, (held, _)| held.strong_count() == 0);
        for (key, (_, marker)) in dropped {
            self.core.set_volume_lock(&key, marker.exists().then_some(Activity::FailedImport));
        }
    }

    /// Empties the volumes with unfinished imports. Must run before any order is executed.
    pub(super) fn roll_back_imports(&mut self) {
        let mut failed = Vec::new();
        for (key, (volume, record)) in &self.core.recorded_volumes() {
            let marker = ImportMarker::of(&self.guards.work_dir, key, record.create_seq);
            if !marker.exists() {
                continue;
            }
            let root = open_verified(&self.volumes, volume, record);
            match root.and_then(|root| marker.roll_back(&root)) {
                Ok(()) => info!(volume = %key, "rolled back an interrupted import"),
                Err(error) => {
                    error!(volume = %key, %error, "cannot roll back an interrupted import");
                    self.core.set_volume_lock(key, Some(Activity::FailedImport));
                    failed.push(marker);
                }
            }
        }
        if let Err(error) = import::retain_markers(&self.guards.work_dir, &failed) {
            warn!(%error, "cannot remove the import markers of destroyed volumes");
        }
    }
}
