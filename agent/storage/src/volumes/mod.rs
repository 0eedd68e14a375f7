//! Manages volume directories on ROOT, PATH and MOUNT disks. Every change is durable when its
//! function returns, and every function can be repeated after a crash at any point.
//!
//! A CREATE makes a directory and stamps it. A DESTROY moves it to `<root>/.trash/<checkpoint
//! id>/<seq>-<n>`, but only if its stamp or inode matches the record; a MOUNT disk is emptied in
//! place. Agents that share a PATH disk each empty only their own trash.
//!
//! - `create.rs`: CREATE, and the data left by earlier volumes
//! - `adopt.rs`: takes over the directories of a Mesos agent
//! - `enforcement.rs`: hard limits, and where the data of a volume is
//! - `staging.rs`: btrfs subvolumes, and the places for the copies of backups
//! - `stamp.rs`: identifies directories across reboots and restores
//! - `deletion.rs`: the one function that removes files of a volume
//! - `trash.rs`: moves directories to the trash and empties it
//! - `deferred.rs`: repeats removals that have failed
//! - `presence.rs`: detects PATH disks that are not mounted, or are another agent's
//! - `rebuilt.rs`: recognises directories after the checkpoint was lost
//! - `directory.rs`, `removal.rs`: directory operations on file descriptors
//!
//! Only a disk's root is trusted. Below it, no symbolic link is followed and no other file system
//! is entered. See `docs/develop/agent-protocol.md`.

mod adopt;
mod create;
mod deferred;
pub mod deletion;
pub mod directory;
pub mod enforcement;
pub mod presence;
pub mod rebuilt;
mod removal;
pub mod staging;
pub mod stamp;
mod trash;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use agent_core::event::{Marker, VolumeKey, VolumeRecord};
use rustix::io::Errno;
use thiserror::Error;
use tracing::{error, info, warn};

use agent_protocol::copy::Flaw;
use resources::resource::volume_path::volume_path;
use resources::resource::{DiskSource, DiskSourceKind, Resource};
use resources::types::id::{CheckpointId, Seq};

use self::deletion::{Files, Reason, remove_volume_files};
use self::directory::{is_unmounted, marker_of, open_path, open_root, reclaim, restrict_to_owner};
use self::stamp::{Stamp, StampedDirectory, Verdict};
use crate::failpoint;
use crate::limits::Limit;
use crate::limits::VolumeEnforcement;

/// The directory at a disk's root for volumes that await deletion.
pub const TRASH: &str = ".trash";
/// The directory at a disk's root for data of earlier volumes that a CREATE found.
pub const LEFTOVERS: &str = ".leftovers";

/// Returns the kind and root of a resource's disk, or `None` for the ROOT disk.
pub fn root_of(work_dir: &Path, resource: &Resource) -> Option<(DiskSourceKind, PathBuf)> {
    let DiskSource { kind, root, .. } = resource.disk_source()?;
    // `join` keeps an absolute root as it is.
    Some((*kind, work_dir.join(root.as_deref().unwrap_or_default())))
}

/// A failure to remove a volume.
#[derive(Debug, Error)]
#[error("{path}: cannot {action}: {source}")]
pub struct VolumeFailure {
    path: String,
    action: &'static str,
    source: io::Error,
}

/// The volume directories of one agent.
#[derive(Debug, Clone)]
pub struct Volumes {
    work_dir: PathBuf,
    /// The id that names this agent's stamps and trash directories.
    owner: CheckpointId,
    /// The roots of all disks.
    roots: BTreeMap<PathBuf, Root>,
    accepted: presence::AcceptedRoots,
    /// The number of leftover entries on all disks, shared among clones.
    leftovers: Arc<AtomicUsize>,
    /// The limit that new volumes get.
    enforcement: VolumeEnforcement,
}

/// The kind of a disk root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Root {
    /// Its volumes are directories, and it may hold a trash.
    Directories,
    /// The whole root is one volume, on this device; `None` if it was not mounted at startup.
    Mount(Option<u64>),
}

/// The location of a volume.
#[derive(Debug, Clone)]
enum VolumeLocation {
    /// A directory below the disk's root.
    Directory { root: PathBuf, relative: PathBuf },
    /// The root of a mount.
    Mount(PathBuf),
}

impl VolumeLocation {
    fn path(&self) -> PathBuf {
        match self {
            Self::Mount(root) => root.clone(),
            Self::Directory { root, relative } => root.join(relative),
        }
    }

    fn open(&self) -> rustix::io::Result<OwnedFd> {
        match self {
            Self::Mount(root) => open_root(root),
            Self::Directory { root, relative } => open_path(root, relative),
        }
    }
}

impl Volumes {
    /// Creates the manager for the declared disks. Volumes on unmounted MOUNT disks are unusable.
    pub fn new<'a>(
        work_dir: &Path,
        owner: &CheckpointId,
        declared: impl IntoIterator<Item = &'a Resource>,
        is_unmounted: impl Fn(&Path) -> bool,
    ) -> Self {
        let mut roots = BTreeMap::from([(work_dir.to_owned(), Root::Directories)]);
        for resource in declared {
            match root_of(work_dir, resource) {
                Some((DiskSourceKind::Path, root)) => {
                    roots.insert(root, Root::Directories);
                }
                Some((DiskSourceKind::Mount, root)) => {
                    let found = open_root(&root).and_then(|root| marker_of(&root)).ok();
                    let device = found.filter(|_| !is_unmounted(&root)).map(|found| found.device);
                    roots.insert(root, Root::Mount(device));
                }
                Some((DiskSourceKind::Block | DiskSourceKind::Raw, _)) | None => {}
            }
        }
        Self {
            work_dir: work_dir.to_owned(),
            owner: owner.clone(),
            roots,
            accepted: Arc::default(),
            leftovers: Arc::default(),
            enforcement: VolumeEnforcement::None,
        }
    }

    /// Returns whether this volume's directory was created by an order after `seq` or by another
    /// agent. Always false on a MOUNT disk without extended attributes.
    pub fn is_created_after(&self, volume: &Resource, seq: Seq) -> bool {
        let Ok(location) = self.locate(volume) else { return false };
        let found =
            location.open().and_then(|directory| StampedDirectory::read(&location, &directory));
        let is_later = |stamp: &Stamp| stamp.owner != self.owner || stamp.seq > seq;
        found.is_ok_and(|found| found.original().is_some_and(is_later))
    }

    /// Removes the directories of a DESTROY up to the first failure.
    #[cfg(debug_assertions)]
    pub fn destroy(
        &self,
        seq: Seq,
        volumes: &[(Resource, Option<VolumeRecord>)],
    ) -> Result<(), VolumeFailure> {
        let mut all = volumes.iter().enumerate();
        all.try_for_each(|(n, (volume, record))| self.destroy_one(seq, n, volume, record.as_ref()))
    }

    /// Removes the directory of volume `n` of a DESTROY, unless it does not match its record.
    fn destroy_one(
        &self,
        seq: Seq,
        n: usize,
        volume: &Resource,
        record: Option<&VolumeRecord>,
    ) -> Result<(), VolumeFailure> {
        let location = match self.locate(volume) {
            Ok(location) => location,
            Err(reason) => {
                warn!(volume = %volume.human().mib(), reason, "destroyed volume has no directory");
                return Ok(());
            }
        };
        let verdict = |directory: &OwnedFd| match record {
            Some(record) => Ok(self.identify(volume, record, &location, directory)?.1),
            None => Ok(Verdict::Different),
        };
        if location.open().and_then(|directory| verdict(&directory)) == Ok(Verdict::Later) {
            info!(
                volume = %volume.human().mib(),
                "not removed: a later order has created a volume at this path"
            );
            return Ok(());
        }
        let is_volume = |directory: &OwnedFd| verdict(directory).map(|it| it == Verdict::Same);
        match &location {
            VolumeLocation::Mount(root) => clear_mount(root, seq, is_volume)?,
            VolumeLocation::Directory { root, relative } => {
                let _lock = self.lift_limit(volume, record, &location);
                self.discard(root, relative, seq, n, is_volume)?;
            }
        }
        Ok(())
    }

    /// Checks that the volume's directory exists and matches its record, and mounts its image if it
    /// has one. The error is the reason.
    pub fn verify(&self, volume: &Resource, record: &VolumeRecord) -> Result<(), String> {
        let location = self.locate(volume)?;
        let found = location
            .open()
            .and_then(|directory| self.identify(volume, record, &location, &directory));
        let problem = match found {
            Ok((found, Verdict::Same)) if found.limit() == Some(Limit::Image) => {
                return self.ensure_mounted(&location, found.marker);
            }
            Ok((_, Verdict::Same)) => return Ok(()),
            Ok((_, Verdict::Later)) => "a later volume was made there".to_owned(),
            Ok((_, Verdict::Foreign)) => "another agent has made a volume there".to_owned(),
            Ok((_, Verdict::OtherUid(uid))) => {
                format!("its stamp has the uid {uid}, which is not this volume's")
            }
            Ok((found, Verdict::Different))
                if matches!(location, VolumeLocation::Mount(_))
                    || found.marker.device != record.marker.device =>
            {
                "another file system is mounted there, or none".to_owned()
            }
            Ok((_, Verdict::Different)) => "another directory than the one made".to_owned(),
            Err(Errno::NOENT) => "missing".to_owned(),
            Err(Errno::LOOP) => "replaced by a symbolic link".to_owned(),
            Err(Errno::NOTDIR) => "replaced by something that is no directory".to_owned(),
            Err(Errno::XDEV) => "another file system is mounted there".to_owned(),
            Err(errno) => io::Error::from(errno).to_string(),
        };
        Err(format!("{}: {problem}", location.path().display()))
    }

    /// Returns what is wrong with the stamps of a directory that still counts as the volume.
    pub fn find_flaw(&self, volume: &Resource, record: &VolumeRecord) -> Option<Flaw> {
        let record = &self.resolve(volume, *record);
        let location = self.locate(volume).ok()?;
        let directory = location.open().ok()?;
        let (found, verdict) = self.identify(volume, record, &location, &directory).ok()?;
        let expected = self.stamp(&name_of(volume), record.create_seq, found.marker);
        found.flaw(&location, &expected).filter(|_| verdict == Verdict::Same)
    }

    /// Renews outdated stamps of an available volume and returns its current record. Also restricts
    /// the permissions of a volume from an older agent, unless a task uses it.
    pub fn refresh(
        &self,
        volume: &Resource,
        record: &VolumeRecord,
        is_used: bool,
    ) -> Option<VolumeRecord> {
        let location = self.locate(volume).ok()?;
        let directory = location.open().ok()?;
        let (found, Verdict::Same) = self.identify(volume, record, &location, &directory).ok()?
        else {
            return None;
        };
        let (limit, name) = (found.limit(), name_of(volume));
        // An older copy of the checkpoint may lack the uid.
        let uid = record.uid.or_else(|| found.uids(&self.owner, &name, record.create_seq).next());
        let stamp = Stamp { limit, uid, ..self.stamp(&name, record.create_seq, found.marker) };
        if !found.is_current(&location, &stamp) {
            if !is_used && found.stamps().all(|stamp| stamp.volume.is_none()) {
                restrict_to_owner(&directory);
            }
            stamp.write_to(&location, &directory);
            rustix::fs::fsync(&directory).ok()?;
        }
        if let Some(limit) = limit {
            self.restore_limit(volume, &location, limit);
        }
        Some(VolumeRecord { marker: found.marker, uid, ..*record })
    }

    fn identify(
        &self,
        volume: &Resource,
        record: &VolumeRecord,
        location: &VolumeLocation,
        directory: &OwnedFd,
    ) -> rustix::io::Result<(StampedDirectory, Verdict)> {
        let record = &self.resolve(volume, *record);
        let found = StampedDirectory::read(location, directory)?;
        // A backup restored onto the bare mount point is not on the volume's disk.
        let is_bare_mount_point = matches!(location, VolumeLocation::Mount(_))
            && !found.marker.is_same(record.marker)
            && is_unmounted(directory);
        let verdict = if is_bare_mount_point {
            Verdict::Different
        } else {
            found.verdict(&self.owner, &name_of(volume), record)
        };
        Ok((found, verdict))
    }

    fn stamp(&self, volume: &str, seq: Seq, directory: Marker) -> Stamp {
        let (owner, volume) = (self.owner.clone(), Some(volume.to_owned()));
        let work_dir = self.work_dir.to_str().map(str::to_owned);
        Stamp {
            owner,
            work_dir,
            seq,
            volume,
            directory,
            is_destroyed: false,
            limit: None,
            uid: None,
        }
    }

    fn locate(&self, volume: &Resource) -> Result<VolumeLocation, String> {
        let unsupported = || format!("volumes on this kind of disk are not supported: {volume}");
        let work_dir = self.work_dir.to_str().ok_or("the work directory is no UTF-8 path")?;
        let path = PathBuf::from(volume_path(work_dir, volume).ok_or_else(unsupported)?);
        let root = match root_of(&self.work_dir, volume) {
            None => self.work_dir.clone(),
            Some((DiskSourceKind::Path, root)) => root,
            Some((DiskSourceKind::Mount, root)) => return Ok(VolumeLocation::Mount(root)),
            Some((DiskSourceKind::Block | DiskSourceKind::Raw, _)) => return Err(unsupported()),
        };
        let relative = path.strip_prefix(&root).map_err(|_| unsupported())?.to_owned();
        Ok(VolumeLocation::Directory { root, relative })
    }
}

/// Returns `<role>:<id>` of a volume.
fn name_of(volume: &Resource) -> String {
    VolumeKey::of(volume).map(|key| key.to_string()).unwrap_or_default()
}

/// Removes everything inside a mount's root, durably; the root stays.
fn clear_mount(
    root: &Path,
    seq: Seq,
    is_volume: impl Fn(&OwnedFd) -> rustix::io::Result<bool>,
) -> Result<(), VolumeFailure> {
    let fail = |action| {
        let path = root.display().to_string();
        move |source: io::Error| VolumeFailure { path, action, source }
    };
    let directory = match open_root(root) {
        Ok(directory) => directory,
        Err(Errno::NOENT) => {
            warn!(path = %root.display(), "the mount of a destroyed volume is missing");
            return Ok(());
        }
        Err(errno) => return Err(fail("open the mount")(errno.into())),
    };
    if !is_volume(&directory).map_err(|e| fail("inspect the mount")(e.into()))? {
        error!(path = %root.display(), "not emptied: the destroyed volume was unavailable");
        return Ok(());
    }
    // Otherwise the last user could add files, which the next volume would adopt as an operator's.
    reclaim(&directory);
    remove_volume_files(Files::Contents(directory.as_fd()), Reason::Destroy(seq))
        .map_err(fail("empty the mount"))?;
    // Keep the stamp, in case a stale checkpoint is restored. `is_destroyed` marks files added
    // later as not being leftovers.
    let location = VolumeLocation::Mount(root.to_owned());
    if let Ok(found) = StampedDirectory::read(&location, &directory)
        && let Some(stamp) = found.stamps().next()
    {
        let stamp = Stamp { directory: found.marker, is_destroyed: true, ..stamp.clone() };
        stamp.write_to(&location, &directory);
    }
    rustix::fs::fsync(&directory).map_err(|e| fail("sync the mount")(e.into()))?;
    failpoint::pass("an emptied mount is synced");
    Ok(())
}

#[cfg(test)]
mod tests;
