//! Creates the directories of new volumes. A new volume never contains the data of an earlier one:
//! such leftovers are recognised by their stamp and moved to
//! `<root>/.leftovers/<order>-<n>/<role>/<id>`, where only an operator deletes them. On a MOUNT
//! disk they cannot be moved, so the CREATE fails. Files that an operator put into an unstamped
//! directory become part of the volume, as in Mesos.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::atomic::Ordering;

use rustix::fs::{AtFlags, Mode};
use rustix::io::Errno;
use tracing::{info, warn};

use resources::resource::Resource;
use resources::types::id::Seq;

use super::directory::{
    Missing, close_to_others, free_name, make_below, make_private, marker_of, open_below,
    open_parent, open_root, reclaim, some_entries,
};
use super::stamp::{self, Found, Stamp};
use super::{LEFTOVERS, Place, Root, Volumes, name_of};
use crate::core::event::{Attempt, Marker};
use crate::storage::failpoint;

/// One volume of a CREATE order.
struct Wanted {
    seq: Seq,
    attempt: Attempt,
    /// Its position in the order.
    position: usize,
    name: String,
    place: Place,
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
    pub(crate) fn create(
        &self,
        seq: Seq,
        volumes: &[Resource],
        attempt: Attempt,
    ) -> Result<Vec<Marker>, String> {
        let mut made = Vec::new();
        let markers = self.create_all(seq, volumes, attempt, &mut made);
        if markers.is_err() {
            for (parent, name) in made.iter().rev() {
                // Roll back only the directories that this call created, and only if they are
                // empty.
                if let Err(errno) = rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR) {
                    warn!(?name, %errno, "cannot remove a directory of a failed CREATE");
                }
            }
        }
        markers
    }

    /// Returns the last count of leftover directories on all disks.
    pub(crate) fn leftovers(&self) -> usize {
        self.leftovers.load(Ordering::Relaxed)
    }

    /// Recounts the leftovers; an operator may have removed some.
    pub(crate) fn count_leftovers(&self) {
        let roots = self.roots.iter().filter(|(_, kind)| **kind == Root::Directories);
        let count = |root: &Path| fs::read_dir(root.join(LEFTOVERS)).map_or(0, Iterator::count);
        self.leftovers.store(roots.map(|(root, _)| count(root)).sum(), Ordering::Relaxed);
    }

    fn create_all(
        &self,
        seq: Seq,
        volumes: &[Resource],
        attempt: Attempt,
        made: &mut Vec<(OwnedFd, OsString)>,
    ) -> Result<Vec<Marker>, String> {
        let mut prepared = Vec::new();
        for (position, volume) in volumes.iter().enumerate() {
            let (name, place) = (name_of(volume), self.place(volume)?);
            let wanted = Wanted { seq, attempt, position, name, place };
            let existing = match &wanted.place {
                Place::Mount(root) => self.prepare_mount(&wanted, root)?,
                Place::Directory { root, below } => {
                    self.check_unclaimed(&wanted.place)?;
                    self.prepare_directory(&wanted, root, below, made).map_err(wanted.failure())?
                }
            };
            prepared.push((wanted, existing));
        }
        // Stamp last: a failed CREATE must not turn an operator's files into leftovers.
        let finish = |(wanted, existing): &(Wanted, Existing)| {
            self.finish(wanted, *existing).map_err(wanted.failure())
        };
        prepared.iter().map(finish).collect()
    }

    /// Fails if the directory is a volume of another agent that shares this PATH disk and may still
    /// use it.
    fn check_unclaimed(&self, place: &Place) -> Result<(), String> {
        let found = place.open().and_then(|directory| Found::read(place, &directory)).ok();
        let stamp = found.as_ref().and_then(Found::original);
        let Some(stamp) = stamp.filter(|it| it.owner != self.owner && !it.is_orphaned()) else {
            return Ok(());
        };
        Err(format!(
            "cannot make {}: it is a volume of another agent (work directory {}); use another \
             volume id, or move the directory away if that agent is gone",
            place.path().display(),
            stamp.work_dir.as_deref().unwrap_or(stamp.owner.as_str())
        ))
    }

    fn prepare_directory(
        &self,
        wanted: &Wanted,
        root: &Path,
        below: &Path,
        made: &mut Vec<(OwnedFd, OsString)>,
    ) -> rustix::io::Result<Existing> {
        let name = below.file_name().ok_or(Errno::INVAL)?;
        let parent = open_parent(root, below, Missing::Make)?;
        if !make_below(&parent, name, Mode::RWXU)? {
            let existing = self.examine(wanted, &open_below(&parent, name)?)?;
            if existing != Existing::Leftover {
                return Ok(existing);
            }
            self.move_aside(wanted, root, below, &parent)?;
            make_below(&parent, name, Mode::RWXU)?;
        }
        made.push((parent, name.to_owned()));
        Ok(Existing::Adopted)
    }

    fn prepare_mount(&self, wanted: &Wanted, root: &Path) -> Result<Existing, String> {
        let directory = open_root(root).map_err(wanted.failure())?;
        let device = marker_of(&directory).map_err(wanted.failure())?.device;
        if self.roots.get(root) != Some(&Root::Mount(Some(device))) {
            return Err(format!(
                "cannot use {}: not the file system that was mounted there at the agent's start",
                root.display()
            ));
        }
        match self.examine(wanted, &directory).map_err(wanted.failure())? {
            Existing::Leftover => Err(format!(
                "cannot use {}: it holds files that may be the data of an earlier volume; move \
                 them off this disk, then create the volume again",
                root.display()
            )),
            existing => Ok(existing),
        }
    }

    fn examine(&self, wanted: &Wanted, directory: &OwnedFd) -> rustix::io::Result<Existing> {
        let found = Found::read(&wanted.place, directory)?;
        let own = found.original().filter(|stamp| stamp.owner == self.owner);
        // Masters send a CREATE only once, so only a replay or recreation can find it already done.
        match own.filter(|_| wanted.attempt != Attempt::Ordered) {
            Some(stamp) if stamp.seq > wanted.seq => return Ok(Existing::Later),
            Some(stamp) if stamp.seq == wanted.seq => return Ok(Existing::Adopted),
            Some(_) | None => {}
        }
        let is_mount = matches!(wanted.place, Place::Mount(_));
        let entries = some_entries(directory, 2)?;
        if entries.iter().all(|name| is_mount && name.as_bytes() == b"lost+found") {
            return Ok(if found.is_stamped { Existing::Vacant } else { Existing::Adopted });
        }
        // A directory's path identifies its volume. For a mount, only the stamp does.
        let is_this_volume =
            |stamp: &Stamp| stamp.volume.as_ref().is_none_or(|v| *v == wanted.name);
        let is_recreated = wanted.attempt == Attempt::Recreated
            && (!is_mount || found.stamps().all(is_this_volume));
        let was_emptied = found.original().is_some_and(|stamp| stamp.is_destroyed);
        // On a mount that cannot be stamped, an earlier volume's files are indistinguishable from
        // an operator's.
        let may_be_used = found.is_stamped || (is_mount && !stamp::is_supported(directory));
        if may_be_used && !is_recreated && !was_emptied {
            return Ok(Existing::Leftover);
        }
        let path = wanted.place.path();
        info!(path = %path.display(), "the new volume keeps the files found in its directory");
        Ok(Existing::Adopted)
    }

    fn move_aside(
        &self,
        wanted: &Wanted,
        root: &Path,
        below: &Path,
        parent: &OwnedFd,
    ) -> rustix::io::Result<()> {
        let leftovers = make_private(&open_root(root)?, OsStr::new(LEFTOVERS))?;
        let entry = free_name(&leftovers, &format!("{}-{}", wanted.seq, wanted.position))?;
        let mut aside = Path::new(LEFTOVERS).join(entry);
        aside.extend(below.iter().skip(2));
        let name = below.file_name().ok_or(Errno::INVAL)?;
        let target = open_parent(root, &aside, Missing::MakePrivate)?;
        rustix::fs::renameat(parent, name, &target, name)?;
        failpoint::pass("leftovers are moved aside");
        rustix::fs::fsync(&target)?;
        warn!(
            volume = wanted.name, moved_to = %root.join(aside).display(),
            "the directory of a new volume held the data of an earlier one; it is kept until an \
             operator removes it"
        );
        self.count_leftovers();
        Ok(())
    }

    /// Restricts the directory's permissions, stamps it, and syncs it.
    fn finish(&self, wanted: &Wanted, existing: Existing) -> rustix::io::Result<Marker> {
        let directory = wanted.place.open()?;
        let marker = marker_of(&directory)?;
        if existing != Existing::Later {
            if existing == Existing::Vacant {
                reclaim(&directory);
            } else {
                close_to_others(&directory);
            }
            self.stamp(&wanted.name, wanted.seq, marker).put_on(&wanted.place, &directory);
        }
        rustix::fs::fsync(&directory)?;
        failpoint::pass("a volume's directory is synced");
        Ok(marker)
    }
}

impl Wanted {
    fn failure(&self) -> impl Fn(Errno) -> String {
        let verb = if matches!(self.place, Place::Mount(_)) { "use" } else { "make" };
        move |errno| {
            format!("cannot {verb} {}: {}", self.place.path().display(), io::Error::from(errno))
        }
    }
}
