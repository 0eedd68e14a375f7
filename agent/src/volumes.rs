//! Volume directories on ROOT, PATH and MOUNT disks (spec §7.6). Every change is durable when
//! its function returns, and every function may run again after a crash at any point. Knows
//! directories, not orders or sessions. Next: `volumes/trash.rs`.
//!
//! The disk's own root is trusted, as the operator named it; below it no symbolic link is ever
//! followed and no other file system entered. A DESTROY moves a directory to
//! `<root>/.trash/<checkpoint id>/<seq>-<n>`, and only when the directory is the very one that
//! the checkpoint says was made: same device, same inode. Agents that share the root of a PATH
//! disk empty only the trash of their own name. What a later order has made in a volume's place,
//! which an old copy of the checkpoint does not know, is not that volume (`volumes/stamp.rs`).

pub(crate) mod directory;
pub(crate) mod stamp;
mod trash;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::AtFlags;
use rustix::io::Errno;
use thiserror::Error;
use tracing::{error, info, warn};

use resources::id::{CheckpointId, Seq};
use resources::resource::{DiskSourceKind, Resource};
use resources::volume_path::volume_path;

use self::directory::{
    Missing, empty, holds_entries, make_below, marker_of, open_below, open_parent, open_path,
    open_root,
};
use self::stamp::{Maker, Stamp};
use crate::core::event::{Attempt, Marker, VolumeRecord};
use crate::disks::root_of;
use crate::failpoint;

/// Folder at the root of a disk for directories that wait to be removed.
pub(crate) const TRASH: &str = ".trash";

/// The disk failed, or a directory cannot be removed. The process aborts and tries again at its
/// next start.
#[derive(Debug, Error)]
#[error("{path}: cannot {act}: {source}")]
pub(crate) struct VolumeFailure {
    path: String,
    act: &'static str,
    source: io::Error,
}

/// The volume directories of one agent.
#[derive(Debug, Clone)]
pub(crate) struct Volumes {
    work_dir: PathBuf,
    /// Name of the agent's own part of each trash.
    owner: CheckpointId,
    /// Roots of the disks, with what stands there.
    roots: BTreeMap<PathBuf, Root>,
}

/// The root of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Root {
    /// Its volumes are directories, and it may hold a trash.
    Directories,
    /// It is a volume as a whole, on this device; none when it was not mounted at the start.
    Mount(Option<u64>),
}

/// Where a volume is.
#[derive(Debug)]
enum Place {
    /// A directory below the disk's root.
    Directory { root: PathBuf, below: PathBuf },
    /// The root of a mount.
    Mount(PathBuf),
}

impl Place {
    fn path(&self) -> PathBuf {
        match self {
            Self::Mount(root) => root.clone(),
            Self::Directory { root, below } => root.join(below),
        }
    }

    fn open(&self) -> rustix::io::Result<OwnedFd> {
        match self {
            Self::Mount(root) => open_root(root),
            Self::Directory { root, below } => open_path(root, below),
        }
    }
}

impl Volumes {
    /// The volumes of an agent with these resources. Volumes on mounts that are `unmounted`
    /// cannot be used.
    pub(crate) fn new<'a>(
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
        Self { work_dir: work_dir.to_owned(), owner: owner.clone(), roots }
    }

    /// Makes the directories of all `volumes`, or of none. An empty directory may be there
    /// already; one with content is another's data, which is neither handed over nor removed.
    /// What lies on a mount stays, as in Mesos. The error is the reason for the user.
    pub(crate) fn create(
        &self,
        seq: Seq,
        volumes: &[Resource],
        attempt: Attempt,
    ) -> Result<Vec<Marker>, String> {
        let stamp = Stamp { owner: &self.owner, seq, attempt };
        let mut markers = Vec::new();
        let mut made = Vec::new();
        for volume in volumes {
            let marker = match self.place(volume)? {
                Place::Mount(root) => self.mark_mount(&root, stamp),
                Place::Directory { root, below } => make(&root, &below, stamp, &mut made),
            };
            match marker {
                Ok(marker) => markers.push(marker),
                Err(reason) => {
                    for (parent, name) in made.iter().rev() {
                        // Only an empty directory goes, and only one made just now.
                        if let Err(errno) = rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR) {
                            warn!(?name, %errno, "a directory of a failed CREATE stays behind");
                        }
                    }
                    return Err(reason);
                }
            }
        }
        Ok(markers)
    }

    /// Where a volume's files are.
    pub(crate) fn path_of(&self, volume: &Resource) -> Result<PathBuf, String> {
        self.place(volume).map(|place| place.path())
    }

    /// Whether a volume was made in the place of this one by an order after `seq`, or by another
    /// agent. Never on a file system that keeps no extended attributes.
    pub(crate) fn is_made_since(&self, volume: &Resource, seq: Seq) -> bool {
        self.maker(volume).is_some_and(|maker| maker == Maker::Stranger || maker.is_after(seq))
    }

    fn maker(&self, volume: &Resource) -> Option<Maker> {
        stamp::maker(&self.place(volume).ok()?.open().ok()?, &self.owner)
    }

    /// Takes the directories of a DESTROY out of the way.
    pub(crate) fn destroy(
        &self,
        seq: Seq,
        volumes: &[(Resource, Option<VolumeRecord>)],
    ) -> Result<(), VolumeFailure> {
        for (n, (volume, record)) in volumes.iter().enumerate() {
            if record.is_some_and(|record| is_replaced(&record, self.maker(volume))) {
                info!(%volume, "left alone: a later order has made a volume in its place");
                continue;
            }
            let marker = record.map(|record| record.marker);
            match self.place(volume) {
                Ok(Place::Mount(root)) => clear_mount(&root, marker)?,
                Ok(Place::Directory { root, below }) => {
                    self.discard(&root, &below, &format!("{seq}-{n}"), marker)?;
                }
                Err(reason) => warn!(%volume, reason, "destroyed volume has no directory"),
            }
        }
        Ok(())
    }

    /// Whether the volume's directory is there and is the one that was made; if not, what is
    /// wrong.
    pub(crate) fn look(&self, volume: &Resource, record: &VolumeRecord) -> Result<(), String> {
        let place = self.place(volume)?;
        let found = place
            .open()
            .and_then(|there| Ok((marker_of(&there)?, stamp::maker(&there, &self.owner))));
        let wrong = match found {
            Ok((marker, maker)) if marker == record.marker => match is_replaced(record, maker) {
                true => "a later volume was made there".to_owned(),
                false => return Ok(()),
            },
            Ok((marker, _)) if marker.device != record.marker.device => {
                "another file system is mounted there, or none".to_owned()
            }
            Ok(_) => "another directory than the one made".to_owned(),
            Err(Errno::NOENT) => "missing".to_owned(),
            Err(Errno::LOOP) => "replaced by a symbolic link".to_owned(),
            Err(Errno::NOTDIR) => "replaced by something that is no directory".to_owned(),
            Err(Errno::XDEV) => "another file system is mounted there".to_owned(),
            Err(errno) => io::Error::from(errno).to_string(),
        };
        Err(format!("{}: {wrong}", place.path().display()))
    }

    fn place(&self, volume: &Resource) -> Result<Place, String> {
        let none = || format!("volumes on this kind of disk are not supported: {volume}");
        let work_dir = self.work_dir.to_str().ok_or("the work directory is no UTF-8 path")?;
        let path = PathBuf::from(volume_path(work_dir, volume).ok_or_else(none)?);
        let root = match root_of(&self.work_dir, volume) {
            None => self.work_dir.clone(),
            Some((DiskSourceKind::Path, root)) => root,
            Some((DiskSourceKind::Mount, root)) => return Ok(Place::Mount(root)),
            Some((DiskSourceKind::Block | DiskSourceKind::Raw, _)) => return Err(none()),
        };
        let below = path.strip_prefix(&root).map_err(|_| none())?.to_owned();
        Ok(Place::Directory { root, below })
    }

    fn mark_mount(&self, root: &Path, stamp: Stamp<'_>) -> Result<Marker, String> {
        let say =
            |errno: Errno| format!("cannot use {}: {}", root.display(), io::Error::from(errno));
        let directory = open_root(root).map_err(say)?;
        let marker = marker_of(&directory).map_err(say)?;
        if self.roots.get(root) != Some(&Root::Mount(Some(marker.device))) {
            return Err(format!(
                "cannot use {}: not the file system that was mounted there at the agent's start",
                root.display()
            ));
        }
        if holds_entries(&directory).map_err(say)? {
            info!(path = %root.display(), "new volume keeps the content found there");
        }
        stamp.put_on(&directory);
        rustix::fs::fsync(&directory).map_err(say)?;
        Ok(marker)
    }
}

/// Whether this agent has made a volume in the place of the one on record, later.
fn is_replaced(record: &VolumeRecord, maker: Option<Maker>) -> bool {
    maker.is_some_and(|maker| maker.is_after(record.create_seq))
}

fn make(
    root: &Path,
    below: &Path,
    stamp: Stamp<'_>,
    made: &mut Vec<(OwnedFd, OsString)>,
) -> Result<Marker, String> {
    let path = root.join(below);
    let say = |errno: Errno| format!("cannot make {}: {}", path.display(), io::Error::from(errno));
    let name = below.file_name().ok_or("a volume needs a name")?;
    let parent = open_parent(root, below, Missing::Make).map_err(say)?;
    let is_new = make_below(&parent, name).map_err(say)?;
    let directory = open_below(&parent, name);
    if is_new {
        made.push((parent, name.to_owned()));
    }
    let directory = directory.map_err(say)?;
    if !is_new && holds_entries(&directory).map_err(say)? {
        // CREATE never wipes (spec 7.4, 7.6): what an operator put here becomes the volume's.
        warn!(path = %path.display(), "a new volume takes over a directory that holds data");
    }
    stamp.put_on(&directory);
    rustix::fs::fsync(&directory).map_err(say)?;
    failpoint::pass("a volume's directory is synced");
    marker_of(&directory).map_err(say)
}

/// Removes everything inside a mount's root, durably; the root stays.
fn clear_mount(root: &Path, marker: Option<Marker>) -> Result<(), VolumeFailure> {
    let fail = |act| {
        let path = root.display().to_string();
        move |source: io::Error| VolumeFailure { path, act, source }
    };
    let directory = match open_root(root) {
        Ok(directory) => directory,
        Err(Errno::NOENT) => {
            warn!(path = %root.display(), "the mount of a destroyed volume is missing");
            return Ok(());
        }
        Err(errno) => return Err(fail("open the mount")(errno.into())),
    };
    if Some(marker_of(&directory).map_err(|e| fail("look at the mount")(e.into()))?) != marker {
        error!(path = %root.display(), "left alone: not the mount of the destroyed volume");
        return Ok(());
    }
    empty(&directory).map_err(fail("empty the mount"))?;
    rustix::fs::fsync(&directory).map_err(|e| fail("sync the mount")(e.into()))?;
    failpoint::pass("an emptied mount is synced");
    Ok(())
}

#[cfg(test)]
mod tests;
