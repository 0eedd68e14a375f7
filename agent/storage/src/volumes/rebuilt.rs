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
use super::stamp::{self, StampedDirectory};
use super::{VolumeLocation, Volumes, name_of, root_of};

/// The directory of a volume that an agent at some work directory has created.
#[derive(Debug)]
pub struct FoundVolume {
    pub owner: CheckpointId,
    /// Its CREATE order.
    pub seq: Seq,
    pub path: PathBuf,
    /// The root of its disk.
    pub root: PathBuf,
    /// The path that its owner's work directory had.
    pub work_dir: Option<PathBuf>,
    /// Whether that path no longer holds its owner's work directory.
    pub is_orphaned: bool,
}

/// Lists the directories on the declared disks whose stamp names this work directory. Without any,
/// it lists those that no work directory of this host owns.
pub fn find_volumes(work_dir: &Path, declared: &Resources) -> Vec<FoundVolume> {
    let disks = declared.iter().filter_map(|it| root_of(work_dir, it));
    let disks = disks.map(|(kind, root)| (root, kind == DiskSourceKind::Mount));
    let disks: BTreeSet<_> = disks.chain([(work_dir.to_owned(), false)]).collect();
    let all = disks.iter().flat_map(|(root, is_mount)| stamped_volumes(root, *is_mount));
    let (own, mut others): (Vec<_>, Vec<_>) =
        all.partition(|it| it.work_dir.as_deref() == Some(work_dir));
    others.retain(|it| it.is_orphaned);
    if own.is_empty() { others } else { own }
}

/// Lists the volumes of all agents on one disk.
pub(super) fn stamped_volumes(root: &Path, is_mount: bool) -> Vec<FoundVolume> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let mut locations = Vec::new();
    if is_mount {
        locations.push(VolumeLocation::Mount(root.to_owned()));
    } else {
        let volumes = entries(root.join("volumes/roles")).flat_map(|role| entries(role.path()));
        locations.extend(volumes.filter_map(|volume| {
            let relative = volume.path().strip_prefix(root).ok()?.to_owned();
            Some(VolumeLocation::Directory { root: root.to_owned(), relative })
        }));
    }
    let found = locations.into_iter().filter_map(|location| {
        let found = StampedDirectory::read(&location, &location.open().ok()?).ok()?;
        let stamp = found.original().into_iter().chain(found.stamps()).next()?;
        (!stamp.is_destroyed).then(|| FoundVolume {
            owner: stamp.owner.clone(),
            seq: stamp.seq,
            path: location.path(),
            root: root.to_owned(),
            work_dir: stamp.work_dir.as_ref().map(PathBuf::from),
            is_orphaned: stamp.is_orphaned(),
        })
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
        Some(VolumeRecord { create_seq: stamp.seq, marker: stamp.directory, uid: stamp.uid })
    }
}
