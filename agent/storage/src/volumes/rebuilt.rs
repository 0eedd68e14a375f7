//! Recognises the directories of volumes by their stamps alone. A rebuilt checkpoint lacks their
//! inodes and creating orders, and a disk may be mounted only after the rebuild.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use agent_core::event::{Marker, VolumeRecord};
use resources::resource::{DiskSourceKind, Resource};
use resources::set::Resources;
use resources::types::id::{CheckpointId, Seq};

use super::directory::{is_unmounted, list_entries};
use super::stamp::{self, Stamp, StampedDirectory};
use super::{VolumeLocation, Volumes, name_of, root_of};

/// The directory of a volume that an agent at some work directory has created.
#[derive(Debug)]
pub struct FoundVolume {
    pub owner: CheckpointId,
    /// Its CREATE order.
    pub seq: Seq,
    pub path: PathBuf,
}

/// Lists the directories on the declared disks whose stamp names this work directory.
pub fn find_volumes(work_dir: &Path, declared: &Resources) -> Vec<FoundVolume> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let disks = declared.iter().filter_map(|it| root_of(work_dir, it));
    let disks = disks.map(|(kind, root)| (root, kind == DiskSourceKind::Mount));
    let mut locations = Vec::new();
    for (root, is_mount) in disks.chain([(work_dir.to_owned(), false)]).collect::<BTreeSet<_>>() {
        if is_mount {
            locations.push(VolumeLocation::Mount(root));
            continue;
        }
        let volumes = entries(root.join("volumes/roles")).flat_map(|role| entries(role.path()));
        locations.extend(volumes.filter_map(|volume| {
            let relative = volume.path().strip_prefix(&root).ok()?.to_owned();
            Some(VolumeLocation::Directory { root: root.clone(), relative })
        }));
    }
    let found = locations.into_iter().filter_map(|location| {
        let found = StampedDirectory::read(&location, &location.open().ok()?).ok()?;
        let is_own = |it: &&Stamp| !it.is_destroyed && it.work_dir.as_deref() == work_dir.to_str();
        let Stamp { owner, seq, .. } = found.stamps().find(is_own)?.clone();
        Some(FoundVolume { owner, seq, path: location.path() })
    });
    found.collect()
}

impl Volumes {
    /// Returns the record that the lost checkpoint had, if the directory tells. Any other record is
    /// returned unchanged, and one without a marker matches no directory.
    pub fn resolve(&self, volume: &Resource, record: VolumeRecord) -> VolumeRecord {
        let is_rebuilt = record.marker == Marker::UNKNOWN;
        is_rebuilt.then(|| self.read_record(volume, record)).flatten().unwrap_or(record)
    }

    fn read_record(&self, volume: &Resource, rebuilt: VolumeRecord) -> Option<VolumeRecord> {
        let location = self.locate(volume).ok()?;
        let directory = location.open().ok()?;
        let found = StampedDirectory::read(&location, &directory).ok()?;
        if !found.is_stamped {
            // Where a stamp cannot be kept, files at the volume's path are the only evidence.
            let is_bare = matches!(location, VolumeLocation::Mount(_)) && is_unmounted(&directory);
            let entries = list_entries(&directory, 2).ok()?;
            let has_files = entries.iter().any(|name| name.as_bytes() != b"lost+found");
            return (has_files && !is_bare && !stamp::is_supported(&directory))
                .then_some(VolumeRecord { marker: found.marker, ..rebuilt });
        }
        // A later order's directory belongs to the volume that has replaced this one.
        let stamp = found.original().into_iter().chain(found.stamps()).find(|it| {
            it.owner == self.owner
                && it.seq <= rebuilt.create_seq
                && !it.is_destroyed
                && it.volume.as_ref().is_none_or(|name| *name == name_of(volume))
        })?;
        Some(VolumeRecord { create_seq: stamp.seq, marker: stamp.directory })
    }
}
