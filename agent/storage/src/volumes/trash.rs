//! Moves the directories of destroyed volumes durably to the trash at their disk's root, and
//! empties it.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Dir};
use rustix::io::Errno;
use tracing::{error, warn};

use resources::types::id::Seq;

use super::deletion::{Files, Reason, remove_volume_files};
use super::directory::{
    IfMissing, exists, make_private, open_child, open_parent, open_path, open_root,
    restrict_to_owner, unused_name,
};
use super::{Root, TRASH, VolumeFailure, Volumes, stamp};
use crate::checkpoint::free_space::is_short_of_space;
use crate::failpoint;

impl Volumes {
    /// Deletes what orders up to `upto` moved to the trash. Failures are retried on the next call.
    pub fn empty_trash(&self, upto: Seq) {
        let roots = self.roots.iter().filter(|(_, kind)| **kind == Root::Directories);
        for (root, _) in roots {
            if let Err(error) = self.empty_trash_of(root, upto) {
                let path = root.join(TRASH).join(self.owner.as_str());
                warn!(path = %path.display(), %error, "cannot empty the trash yet");
            }
        }
    }

    fn empty_trash_of(&self, root: &Path, upto: Seq) -> io::Result<()> {
        let trash = match self.open_trash(root) {
            Err(Errno::NOENT) => return Ok(()),
            trash => trash?,
        };
        // Older agents left it accessible to other users.
        restrict_to_owner(&trash);
        let mut names = Vec::new();
        for entry in Dir::read_from(&trash)? {
            let name = entry?.file_name().to_owned();
            if let Some(seq) = trash_seq(&name).filter(|seq| *seq <= upto) {
                names.push((name, seq));
            }
        }
        let mut result = Ok(());
        for (name, seq) in &names {
            let entry = Files::Entry(trash.as_fd(), OsStr::from_bytes(name.as_bytes()));
            result = result.and(remove_volume_files(entry, Reason::Destroy(*seq)));
            failpoint::pass("an entry of the trash is removed");
        }
        result
    }

    fn trash_name(&self) -> &OsStr {
        OsStr::new(self.owner.as_str())
    }

    /// Durably moves the directory of volume `n` of a DESTROY to the trash, if `is_volume` confirms
    /// its identity.
    pub(super) fn discard(
        &self,
        root: &Path,
        relative: &Path,
        seq: Seq,
        n: usize,
        is_volume: impl Fn(&OwnedFd) -> rustix::io::Result<bool>,
    ) -> Result<(), VolumeFailure> {
        let (path, entry) = (root.join(relative), &format!("{seq}-{n}"));
        let fail = |action| {
            let path = path.display().to_string();
            move |errno: Errno| VolumeFailure { path, action, source: errno.into() }
        };
        let found = find(root, relative).map_err(fail("inspect the volume"))?;
        if let Some(directory) = &found
            && is_volume(directory).map_err(fail("inspect the volume"))?
        {
            let empty =
                || remove_volume_files(Files::Contents(directory.as_fd()), Reason::Destroy(seq));
            // On a full disk, delete the data in place first: the trash and the next order both
            // need space.
            if is_short_of_space(directory)
                && let Err(error) = empty()
            {
                warn!(path = %path.display(), %error, "cannot empty the volume in place");
            }
            let parent =
                open_parent(root, relative, IfMissing::Fail).map_err(fail("open the parent"))?;
            let name = relative.file_name().unwrap_or_default();
            match self.move_to_trash(root, &parent, name, entry) {
                Err(Errno::NOSPC | Errno::DQUOT) => {
                    let removed = match empty() {
                        Ok(()) => rustix::fs::unlinkat(&parent, name, AtFlags::REMOVEDIR),
                        Err(error) => Err(Errno::from_io_error(&error).unwrap_or(Errno::NOTEMPTY)),
                    };
                    removed.map_err(fail("remove the volume"))?;
                }
                moved => moved.map_err(fail("move to the trash"))?,
            }
            rustix::fs::fsync(&parent).map_err(fail("sync the parent"))?;
            failpoint::pass("the volume's parent is synced");
            stamp::remove_file(root, relative);
            return Ok(());
        }
        let trash = self.open_trash(root).ok();
        match trash.filter(|trash| exists(trash, OsStr::new(entry)) == Ok(true)) {
            // An earlier attempt moved it but may not have synced.
            Some(trash) => {
                rustix::fs::fsync(&trash).map_err(fail("sync the trash"))?;
                if let Ok(parent) = open_parent(root, relative, IfMissing::Fail) {
                    rustix::fs::fsync(&parent).map_err(fail("sync the parent"))?;
                }
                failpoint::pass("an earlier move is synced");
                if found.is_none() {
                    stamp::remove_file(root, relative);
                }
            }
            // Keep the stamp file in both cases, so that the data is recognised as a leftover if it
            // returns.
            None if found.is_none() => {
                warn!(path = %path.display(), "the directory of a destroyed volume is missing");
            }
            None => {
                error!(
                    path = %path.display(), "not removed: the destroyed volume was unavailable"
                );
            }
        }
        Ok(())
    }

    fn move_to_trash(
        &self,
        root: &Path,
        parent: &OwnedFd,
        name: &OsStr,
        entry: &str,
    ) -> rustix::io::Result<()> {
        let trash =
            make_private(&make_private(&open_root(root)?, OsStr::new(TRASH))?, self.trash_name())?;
        rustix::fs::renameat(parent, name, &trash, unused_name(&trash, entry)?)?;
        failpoint::pass("a volume is moved to the trash");
        rustix::fs::fsync(&trash)?;
        failpoint::pass("the trash is synced");
        Ok(())
    }

    /// Opens this agent's trash directory at this root.
    fn open_trash(&self, root: &Path) -> rustix::io::Result<OwnedFd> {
        open_child(&open_child(&open_root(root)?, OsStr::new(TRASH))?, self.trash_name())
    }
}

fn trash_seq(name: &CString) -> Option<Seq> {
    name.to_str().ok()?.split_once('-')?.0.parse().ok().map(Seq)
}

/// Opens the directory at this path, if there is one.
fn find(root: &Path, relative: &Path) -> rustix::io::Result<Option<OwnedFd>> {
    match open_path(root, relative) {
        Ok(directory) => Ok(Some(directory)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => Ok(None),
        Err(errno) => Err(errno),
    }
}
