//! Tells whether the root of a PATH disk still leads to that disk. A volume below a bare mount
//! point would be hidden by the next mount, and another agent's disk must not be changed.
//!
//! The last accepted state of each root is kept in `meta/disks.json`, not in the checkpoint, so
//! that earlier releases ignore it. Without that file, only the recorded volumes are evidence.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use agent_core::event::Marker;
use resources::resource::{DiskSourceKind, Resource};
use resources::set::Resources;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::directory::{IfMissing, is_unmounted, marker_of, open_parent, open_root};
use super::rebuilt::stamped_volumes;
use super::{Root, Volumes, root_of};

const FILE: &str = "meta/disks.json";
/// An operator's request in a disk's root. The agent removes it, so it applies only once.
const RELEASE: &str = ".holdfast-release";

/// Asks the agent to use a disk's root as it is now.
pub fn release_disk(root: &Path) -> io::Result<()> {
    durable::write(root.join(RELEASE), "", 0o644)
}

/// Returns whether such a request is waiting.
pub fn is_released(root: &Path) -> bool {
    root.join(RELEASE).exists()
}

/// The state of a root when the agent last accepted it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Accepted {
    /// Absent for a disk that only an earlier release or a lost work directory has seen.
    directory: Option<Marker>,
    /// The mount point at or above the root.
    mount: Option<PathBuf>,
    has_volumes: bool,
}

/// The accepted roots, shared among the clones of `Volumes`.
pub(super) type AcceptedRoots = Arc<Mutex<BTreeMap<PathBuf, Accepted>>>;

impl Volumes {
    /// Loads the accepted roots. `known` has the declared resources of the last start.
    pub fn load_disks(&self, known: &[Resource], total: &Resources) {
        let bytes = fs::read(self.work_dir.join(FILE)).ok();
        let stored: Option<BTreeMap<PathBuf, Accepted>> =
            bytes.and_then(|it| serde_json::from_slice(&it).ok());
        let path_root = |resource: &Resource| {
            let (kind, root) = root_of(&self.work_dir, resource)?;
            (kind == DiskSourceKind::Path).then_some(root)
        };
        let mut all = stored.unwrap_or_else(|| {
            known.iter().filter_map(path_root).map(|root| (root, Accepted::default())).collect()
        });
        all.retain(|root, _| self.roots.contains_key(root));
        all.values_mut().for_each(|it| it.has_volumes = false);
        for root in total.volumes().filter_map(path_root) {
            all.entry(root).or_default().has_volumes = true;
        }
        if self.roots.values().filter(|it| **it == Root::Directories).count() > 1 {
            self.save(&all);
        }
        *self.accepted() = all;
        // The root of a MOUNT disk is its next volume, which must start empty.
        for (root, _) in self.roots.iter().filter(|(_, it)| **it != Root::Directories) {
            drop(fs::remove_file(root.join(RELEASE)));
        }
    }

    /// Fails with the reason if the root of a PATH disk must not be used. Other roots pass.
    pub fn check_disk(&self, root: &Path) -> Result<(), String> {
        if root == self.work_dir || self.roots.get(root) != Some(&Root::Directories) {
            return Ok(());
        }
        // A disk that returns errors is there, and is reported as failed.
        let volumes = root.join("volumes").symlink_metadata();
        if volumes.as_ref().is_err_and(|it| it.kind() != io::ErrorKind::NotFound) {
            return Ok(());
        }
        let (last, is_released) = (self.accepted().get(root).cloned(), is_released(root));
        if is_released {
            // Without this directory, the next start would miss the recorded volumes again.
            drop(open_parent(root, Path::new("volumes/roles"), IfMissing::Make));
        }
        let real = root.canonicalize().unwrap_or_else(|_| root.to_owned());
        let mount = real.ancestors().find(|it| open_root(it).is_ok_and(|it| !is_unmounted(&it)));
        let now = Accepted {
            directory: open_root(root).and_then(|it| marker_of(&it)).ok(),
            mount: mount.map(Path::to_owned),
            has_volumes: volumes.is_ok(),
        };
        if !is_released && let Some(fault) = self.fault(&real, last.as_ref(), &now) {
            return Err(format!(
                "{fault}; mount the right disk, or accept this one with `holdfast agent \
                 release-disk {}` on its host",
                root.display()
            ));
        }
        if last.as_ref() != Some(&now) && now.directory.is_some() {
            let mut all = self.accepted();
            all.insert(root.to_owned(), now);
            self.save(&all);
        }
        if is_released && durable::remove_file(root.join(RELEASE)).is_ok() {
            info!(root = %root.display(), "an operator has released the disk");
        }
        Ok(())
    }

    fn fault(&self, root: &Path, last: Option<&Accepted>, now: &Accepted) -> Option<String> {
        // An empty file system that is mounted right there is a replacement, and hides nothing.
        let is_mount_point = now.mount.as_deref() == Some(root);
        if last.is_some_and(|it| it.has_volumes) && !now.has_volumes && !is_mount_point {
            return Some("it is not mounted, or was emptied".to_owned());
        }
        let is_same = |old: Marker| now.directory.is_some_and(|it| it.is_same(old));
        if last.is_some_and(|it| it.directory.is_none_or(is_same)) {
            return None;
        }
        // Another directory is at the root. With this agent's volumes, it is a restored disk.
        let found = stamped_volumes(root, false);
        if found.iter().any(|it| it.owner == self.owner) {
            return None;
        }
        if let Some((old, new)) = last.and_then(|it| it.mount.as_ref()).zip(now.mount.as_ref())
            && old != new
            && old.starts_with(new)
        {
            return Some(format!("{} is not mounted", old.display()));
        }
        // Agents of one host may share a disk.
        let other = found.iter().find(|it| it.is_orphaned)?;
        Some(format!("it has volumes of another agent, such as {}", other.path.display()))
    }

    fn accepted(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Accepted>> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn save(&self, all: &BTreeMap<PathBuf, Accepted>) {
        let (path, bytes) = (self.work_dir.join(FILE), serde_json::to_vec(all));
        let saved = bytes.map_err(io::Error::from).and_then(|it| durable::write(&path, it, 0o644));
        if let Err(error) = saved {
            warn!(path = %path.display(), %error, "cannot record where the disks are mounted");
        }
    }
}
