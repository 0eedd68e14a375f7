//! Creates the directories of new volumes. A new volume never contains the data of an earlier one:
//! such leftovers are recognised by their stamp and moved to
//! `<root>/.leftovers/<order>-<n>/<role>/<id>`, where only an operator deletes them. On a MOUNT
//! disk they cannot be moved, so the CREATE fails. Files that an operator put into an unstamped
//! directory become part of the volume, as in Mesos.
//!
//! A CREATE also fails if the directory is a volume of another agent that shares the PATH disk, or
//! if a MOUNT disk is not empty and cannot be stamped. That is the case without extended
//! attributes, and for a root agent without `CAP_SYS_ADMIN`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use agent_core::event::{CreateSource, Marker, VolumeKey, VolumeUids};
use rustix::fs::{AtFlags, Mode, StatVfsMountFlags};
use rustix::io::Errno;
use tracing::{info, warn};

use agent_protocol::usage::size_bytes;
use resources::resource::Resource;
use resources::types::id::{Seq, VolumeUid};

use super::directory::{
    IfMissing, list_entries, make_private, marker_of, open_child, open_parent, open_root, reclaim,
    restrict_to_owner, unused_name,
};
use super::stamp::{self, Stamp, StampedDirectory};
use super::{LEFTOVERS, Root, VolumeLocation, Volumes, name_of};
use crate::failpoint;
use crate::limits::Limit;

/// One volume of a CREATE order.
struct NewVolume {
    seq: Seq,
    source: CreateSource,
    /// Its position in the order.
    position: usize,
    name: String,
    uid: Option<VolumeUid>,
    location: VolumeLocation,
    size_bytes: u64,
}

/// What a CREATE has made so far, and removes again if it fails.
#[derive(Default)]
struct Made {
    /// New directories, each as a root and a path below it.
    directories: Vec<(PathBuf, PathBuf)>,
    limits: Vec<(VolumeLocation, Limit)>,
    stamped: Vec<VolumeLocation>,
}

/// The action that a CREATE takes on an existing directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Existing {
    /// A later order created it, so a replay leaves it unchanged.
    Later,
    /// It becomes the volume, with its files and its owner.
    Adopted,
    /// An earlier volume left it empty, so it is reused.
    Vacant,
    /// It holds the data of an earlier volume.
    Leftover,
}

impl Volumes {
    /// Creates the directories of all `volumes`, or of none. The error is the reason for the user.
    pub fn create(
        &self,
        seq: Seq,
        volumes: &[Resource],
        uids: &VolumeUids,
        source: CreateSource,
    ) -> Result<Vec<Marker>, String> {
        let mut made = Made::default();
        let markers = self.create_all(seq, volumes, uids, source, &mut made);
        if markers.is_err() {
            for (location, limit) in &made.limits {
                self.remove_new_limit(seq, location, *limit);
            }
            for (root, relative) in made.directories.iter().rev() {
                // Roll back only the directories that this call created, and only if they are
                // empty.
                let name = relative.file_name().unwrap_or_default();
                let removed = open_parent(root, relative, IfMissing::Fail)
                    .and_then(|parent| rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR));
                if let Err(errno) = removed {
                    warn!(?name, %errno, "cannot remove a directory of a failed CREATE");
                }
            }
            for location in made.stamped.iter().filter(|it| it.open().err() == Some(Errno::NOENT)) {
                if let VolumeLocation::Directory { root, relative } = location {
                    stamp::remove_file(root, relative);
                }
            }
        }
        markers
    }

    /// Returns the last count of leftover directories on all disks.
    pub fn leftovers(&self) -> usize {
        self.leftovers.load(Ordering::Relaxed)
    }

    /// Recounts the leftovers; an operator may have removed some.
    pub fn count_leftovers(&self) {
        let roots = self.roots.iter().filter(|(_, kind)| **kind == Root::Directories);
        let count = |root: &Path| fs::read_dir(root.join(LEFTOVERS)).map_or(0, Iterator::count);
        self.leftovers.store(roots.map(|(root, _)| count(root)).sum(), Ordering::Relaxed);
    }

    fn create_all(
        &self,
        seq: Seq,
        volumes: &[Resource],
        uids: &VolumeUids,
        source: CreateSource,
        made: &mut Made,
    ) -> Result<Vec<Marker>, String> {
        let mut prepared = Vec::new();
        for (position, volume) in volumes.iter().enumerate() {
            let (name, location) = (name_of(volume), self.locate(volume)?);
            let size_bytes = size_bytes(volume);
            let uid = VolumeKey::of(volume).and_then(|key| uids.get(&key).copied());
            let new_volume = NewVolume { seq, source, position, name, uid, location, size_bytes };
            new_volume.check_writable()?;
            let existing = match &new_volume.location {
                VolumeLocation::Mount(root) => self.prepare_mount(&new_volume, root)?,
                VolumeLocation::Directory { root, relative } => {
                    self.check_unclaimed(&new_volume.location)?;
                    // The periodic check may not have noticed an unmount yet.
                    self.check_disk(root).map_err(|reason| new_volume.refusal(&reason))?;
                    self.prepare_directory(&new_volume, root, relative, &mut made.directories)
                        .map_err(new_volume.failure())?
                }
            };
            let limit = self.choose_limit(&new_volume, existing, made)?;
            prepared.push((new_volume, existing, limit));
        }
        sync_parents(prepared.iter().map(|(new_volume, ..)| new_volume))?;
        // Stamp last: a failed CREATE must not turn an operator's files into leftovers.
        let mut markers = Vec::new();
        for (new_volume, existing, limit) in &prepared {
            markers.push(self.finish(new_volume, *existing, *limit).map_err(new_volume.failure())?);
            made.stamped.push(new_volume.location.clone());
        }
        // After all stamps, so that the file system commits them together.
        for (new_volume, ..) in &prepared {
            new_volume.location.open().and_then(rustix::fs::fsync).map_err(new_volume.failure())?;
            failpoint::pass("a volume's directory is synced");
        }
        // Images follow their stamps, so that a replay does not take one for an operator's file.
        for (new_volume, ..) in prepared.iter().filter(|(.., limit)| *limit == Some(Limit::Image)) {
            let provided = self.provide_image(seq, &new_volume.location, new_volume.size_bytes);
            if provided.map_err(|reason| new_volume.refusal(&reason))? {
                made.limits.push((new_volume.location.clone(), Limit::Image));
            }
        }
        Ok(markers)
    }

    /// Returns the limit of a new volume. One that is replayed or recreated keeps the limit that it
    /// had, whatever the flags are now.
    fn choose_limit(
        &self,
        new_volume: &NewVolume,
        existing: Existing,
        made: &mut Made,
    ) -> Result<Option<Limit>, String> {
        let location = &new_volume.location;
        let directory = location.open().map_err(new_volume.failure())?;
        let found = StampedDirectory::read(location, &directory).map_err(new_volume.failure())?;
        let is_empty = list_entries(&directory, 1).map_err(new_volume.failure())?.is_empty();
        let is_replayed = found.original().is_some_and(|stamp| stamp.seq == new_volume.seq);
        let is_recreated = new_volume.source == CreateSource::Recreated && !is_empty;
        match existing {
            Existing::Later => return Ok(None),
            Existing::Adopted if is_replayed || is_recreated => return Ok(found.limit()),
            Existing::Adopted | Existing::Vacant | Existing::Leftover => {}
        }
        let limit = self.new_limit(location, new_volume.size_bytes, is_empty);
        let limit = limit.map_err(|reason| new_volume.refusal(&reason))?;
        if let Some(quota @ Limit::Quota(_)) = limit {
            made.limits.push((location.clone(), quota));
        }
        Ok(limit)
    }

    /// Fails if the directory is a volume of another agent that shares this PATH disk and may still
    /// use it.
    fn check_unclaimed(&self, location: &VolumeLocation) -> Result<(), String> {
        let found =
            location.open().and_then(|directory| StampedDirectory::read(location, &directory)).ok();
        let stamp = found.as_ref().and_then(StampedDirectory::original);
        let Some(stamp) = stamp.filter(|it| it.owner != self.owner && !it.is_orphaned()) else {
            return Ok(());
        };
        Err(format!(
            "cannot make {}: it is a volume of another agent (work directory {}); use another \
             volume id, or move the directory away if that agent is gone",
            location.path().display(),
            stamp.work_dir.as_deref().unwrap_or(stamp.owner.as_str())
        ))
    }

    fn prepare_directory(
        &self,
        new_volume: &NewVolume,
        root: &Path,
        relative: &Path,
        created: &mut Vec<(PathBuf, PathBuf)>,
    ) -> rustix::io::Result<Existing> {
        let name = relative.file_name().ok_or(Errno::INVAL)?;
        let parent = open_parent(root, relative, IfMissing::Make)?;
        let make = || {
            let is_subvolume = self.make_subvolume(&parent, name, &root.join(relative));
            let made = rustix::fs::mkdirat(&parent, name, Mode::RWXU);
            failpoint::pass("a directory is made");
            if made == Err(Errno::EXIST) { Ok(is_subvolume) } else { made.map(|()| true) }
        };
        if !make()? {
            let existing = self.examine(new_volume, &open_child(&parent, name)?)?;
            if existing != Existing::Leftover {
                return Ok(existing);
            }
            self.move_aside(new_volume, root, relative, &parent)?;
            make()?;
        }
        created.push((root.to_owned(), relative.to_owned()));
        Ok(Existing::Adopted)
    }

    fn prepare_mount(&self, new_volume: &NewVolume, root: &Path) -> Result<Existing, String> {
        let directory = open_root(root).map_err(new_volume.failure())?;
        let device = marker_of(&directory).map_err(new_volume.failure())?.device;
        if self.roots.get(root) != Some(&Root::Mount(Some(device))) {
            return Err(format!(
                "cannot use {}: not the file system that was mounted there at the agent's start",
                root.display()
            ));
        }
        match self.examine(new_volume, &directory).map_err(new_volume.failure())? {
            Existing::Leftover => Err(format!(
                "cannot use {}: it holds files that may be the data of an earlier volume; move \
                 them off this disk, then create the volume again",
                root.display()
            )),
            existing => Ok(existing),
        }
    }

    fn examine(&self, new_volume: &NewVolume, directory: &OwnedFd) -> rustix::io::Result<Existing> {
        let found = StampedDirectory::read(&new_volume.location, directory)?;
        let own_stamp = found.original().filter(|stamp| stamp.owner == self.owner);
        // Masters send a CREATE only once, so only a replay or recreation can find it already done.
        match own_stamp.filter(|_| new_volume.source != CreateSource::Ordered) {
            Some(stamp) if stamp.seq > new_volume.seq => return Ok(Existing::Later),
            Some(stamp) if stamp.seq == new_volume.seq => return Ok(Existing::Adopted),
            Some(_) | None => {}
        }
        let is_mount = matches!(new_volume.location, VolumeLocation::Mount(_));
        let entries = list_entries(directory, 2)?;
        if entries.iter().all(|name| is_mount && name.as_bytes() == b"lost+found") {
            return Ok(if found.is_stamped { Existing::Vacant } else { Existing::Adopted });
        }
        // A directory's path identifies its volume. For a mount, only the stamp does.
        let is_this_volume =
            |stamp: &Stamp| stamp.volume.as_ref().is_none_or(|v| *v == new_volume.name);
        let is_recreated = new_volume.source == CreateSource::Recreated
            && (!is_mount || found.stamps().all(is_this_volume));
        let was_emptied = found.original().is_some_and(|stamp| stamp.is_destroyed);
        // On a mount that cannot be stamped, an earlier volume's files are indistinguishable from
        // an operator's.
        let may_be_used = found.is_stamped || (is_mount && !stamp::is_supported(directory));
        if may_be_used && !is_recreated && !was_emptied {
            return Ok(Existing::Leftover);
        }
        let path = new_volume.location.path();
        info!(path = %path.display(), "the new volume keeps the files found in its directory");
        Ok(Existing::Adopted)
    }

    fn move_aside(
        &self,
        new_volume: &NewVolume,
        root: &Path,
        relative: &Path,
        parent: &OwnedFd,
    ) -> rustix::io::Result<()> {
        let leftovers = make_private(&open_root(root)?, OsStr::new(LEFTOVERS))?;
        let entry =
            unused_name(&leftovers, &format!("{}-{}", new_volume.seq, new_volume.position))?;
        let mut destination = Path::new(LEFTOVERS).join(entry);
        destination.extend(relative.iter().skip(2));
        let name = relative.file_name().ok_or(Errno::INVAL)?;
        let target = open_parent(root, &destination, IfMissing::MakePrivate)?;
        rustix::fs::renameat(parent, name, &target, name)?;
        failpoint::pass("leftovers are moved aside");
        rustix::fs::fsync(&target)?;
        warn!(
            volume = new_volume.name, moved_to = %root.join(destination).display(),
            "the directory of a new volume held the data of an earlier one; it is kept until an \
             operator removes it"
        );
        self.count_leftovers();
        Ok(())
    }

    /// Restricts the directory's permissions and stamps it.
    fn finish(
        &self,
        new_volume: &NewVolume,
        existing: Existing,
        limit: Option<Limit>,
    ) -> rustix::io::Result<Marker> {
        let directory = new_volume.location.open()?;
        let marker = marker_of(&directory)?;
        if existing != Existing::Later {
            if existing == Existing::Vacant {
                reclaim(&directory);
            } else {
                restrict_to_owner(&directory);
            }
            let stamp = self.stamp(&new_volume.name, new_volume.seq, marker);
            Stamp { limit, uid: new_volume.uid, ..stamp }
                .write_to(&new_volume.location, &directory);
        }
        failpoint::pass("a volume's directory is stamped");
        Ok(marker)
    }
}

/// Makes the names of the volumes durable, with one sync for each parent directory.
fn sync_parents<'a>(all: impl Iterator<Item = &'a NewVolume>) -> Result<(), String> {
    let mut synced = BTreeSet::new();
    for new_volume in all {
        if let VolumeLocation::Directory { root, relative } = &new_volume.location
            && synced.insert((root, relative.parent()))
        {
            let parent = open_parent(root, relative, IfMissing::Fail);
            parent.and_then(rustix::fs::fsync).map_err(new_volume.failure())?;
            failpoint::pass("its parent is synced");
        }
    }
    Ok(())
}

impl NewVolume {
    /// An existing directory needs no write but its stamp, whose failure is only logged.
    fn check_writable(&self) -> Result<(), String> {
        let found = self.location.open().and_then(rustix::fs::fstatvfs);
        let is_read_only = found.is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY));
        if is_read_only && self.source == CreateSource::Ordered {
            return Err(self.failure()(Errno::ROFS));
        }
        Ok(())
    }

    fn refusal(&self, reason: &str) -> String {
        format!("cannot make {}: {reason}", self.location.path().display())
    }

    fn failure(&self) -> impl Fn(Errno) -> String {
        let verb = if matches!(self.location, VolumeLocation::Mount(_)) { "use" } else { "make" };
        move |errno| {
            format!("cannot {verb} {}: {}", self.location.path().display(), io::Error::from(errno))
        }
    }
}
