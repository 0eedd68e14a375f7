//! The trash at the root of a disk: how a directory gets there, durably, and how it is emptied.
//! Next: `stamp.rs`.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::Dir;
use rustix::io::Errno;
use tracing::{error, warn};

use resources::id::Seq;

use super::directory::{
    Missing, exists, make_below, marker_of, open_below, open_parent, open_path, open_root, remove,
};
use super::{Root, TRASH, VolumeFailure, Volumes};
use crate::core::event::Marker;
use crate::failpoint;

impl Volumes {
    /// Removes what orders up to `upto` moved to the trash. What cannot be removed is tried
    /// again at the next occasion.
    pub(crate) fn empty_trash(&self, upto: Seq) {
        let roots = self.roots.iter().filter(|(_, kind)| **kind == Root::Directories);
        for (root, _) in roots {
            if let Err(error) = self.empty_trash_of(root, upto) {
                let path = root.join(TRASH).join(self.owner.as_str());
                warn!(path = %path.display(), %error, "cannot empty the trash yet");
            }
        }
    }

    fn empty_trash_of(&self, root: &Path, upto: Seq) -> io::Result<()> {
        let open = || open_below(&open_below(&open_root(root)?, OsStr::new(TRASH))?, self.own());
        let trash = match open() {
            Err(Errno::NOENT) => return Ok(()),
            trash => trash?,
        };
        let mut names = Vec::new();
        for entry in Dir::read_from(&trash)? {
            let name = entry?.file_name().to_owned();
            if trash_seq(&name).is_some_and(|seq| seq <= upto) {
                names.push(name);
            }
        }
        let mut end = Ok(());
        for name in &names {
            end = end.and(remove(&trash, name));
            failpoint::pass("an entry of the trash is removed");
        }
        end
    }

    fn own(&self) -> &OsStr {
        OsStr::new(self.owner.as_str())
    }

    /// Moves a volume's directory to the trash and makes that durable.
    pub(super) fn discard(
        &self,
        root: &Path,
        below: &Path,
        entry: &str,
        marker: Option<Marker>,
    ) -> Result<(), VolumeFailure> {
        let path = root.join(below);
        let fail = |act| {
            let path = path.display().to_string();
            move |errno: Errno| VolumeFailure { path, act, source: errno.into() }
        };
        let trash = self.make_trash(root).map_err(fail("make the trash"))?;
        let found = find(root, below).map_err(fail("look at the volume"))?;
        if found.is_some() && found == marker {
            let parent =
                open_parent(root, below, Missing::Report).map_err(fail("open the parent"))?;
            let name = below.file_name().unwrap_or_default();
            let entry = free_name(&trash, entry).map_err(fail("look into the trash"))?;
            rustix::fs::renameat(&parent, name, &trash, &entry)
                .map_err(fail("move to the trash"))?;
            failpoint::pass("a volume is moved to the trash");
            rustix::fs::fsync(&trash).map_err(fail("sync the trash"))?;
            failpoint::pass("the trash is synced");
            rustix::fs::fsync(&parent).map_err(fail("sync the parent"))?;
            failpoint::pass("the volume's parent is synced");
            return Ok(());
        }
        let was_moved = exists(&trash, OsStr::new(entry)).map_err(fail("look into the trash"))?;
        match found {
            // An earlier attempt moved it; only its durability is unknown.
            _ if was_moved => {
                rustix::fs::fsync(&trash).map_err(fail("sync the trash"))?;
                if let Ok(parent) = open_parent(root, below, Missing::Report) {
                    rustix::fs::fsync(&parent).map_err(fail("sync the parent"))?;
                }
                failpoint::pass("an earlier move is synced");
            }
            None => warn!(path = %path.display(), "the directory of a destroyed volume is missing"),
            Some(_) => {
                error!(
                    path = %path.display(), "left alone: not the directory of the destroyed volume"
                );
            }
        }
        Ok(())
    }

    /// The agent's own part of the trash at this root.
    fn make_trash(&self, root: &Path) -> rustix::io::Result<OwnedFd> {
        let mut directory = open_root(root)?;
        for name in [OsStr::new(TRASH), self.own()] {
            make_below(&directory, name)?;
            directory = open_below(&directory, name)?;
        }
        Ok(directory)
    }
}

fn trash_seq(name: &CString) -> Option<Seq> {
    name.to_str().ok()?.split_once('-')?.0.parse().ok().map(Seq)
}

/// The marker of the directory at this place, if one is there.
fn find(root: &Path, below: &Path) -> rustix::io::Result<Option<Marker>> {
    match open_path(root, below) {
        Ok(directory) => marker_of(&directory).map(Some),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(None),
        Err(errno) => Err(errno),
    }
}

/// `name`, or `name.<n>` when it is taken.
fn free_name(directory: &OwnedFd, name: &str) -> rustix::io::Result<String> {
    let mut candidate = name.to_owned();
    let mut n = 0_u32;
    while exists(directory, OsStr::new(&candidate))? {
        n += 1;
        candidate = format!("{name}.{n}");
    }
    Ok(candidate)
}
