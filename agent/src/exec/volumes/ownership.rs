//! Decides the owner and mode of a volume that one task has to itself.
//!
//! A new volume takes both from the task's image, and later keeps what its tasks set. It changes
//! hands when the user changes. It may be open to other users only below a closed directory, which
//! a task passes by having the volume mounted.
//!
//! The agent closes the directory above such a volume with the mode 0700. It cannot do so on a
//! MOUNT disk, or while an executor runs without `filesystem/linux`. Each launch then removes the
//! volume's permissions for others.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid, XattrFlags};

use crate::exec::isolation::host::Isolation;
use crate::exec::isolation::mounts::VolumePlan;
use crate::exec::run_dir::live_runs;
use crate::exec::system::owner::{Owner, PRIVATE, set_access};

/// The mode bits for users other than the owner and the group.
const OTHERS: u32 = 0o007;
/// The usual mode of a directory.
pub(crate) const OPEN: u32 = 0o755;
/// Marks a volume that the agent gave to a user, as opposed to one that a root task gave away.
const GIVEN: &str = "trusted.holdfast.given";

/// The process that gets a volume.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recipient<'a> {
    pub(crate) user: Owner,
    /// Its run directory if it mounts the volume; `None` if it follows a link.
    pub(crate) mounting_run: Option<&'a Path>,
    /// The owner and mode of the mount point in its image.
    pub(crate) template: Option<(Owner, u32)>,
}

/// Prepares a volume for its next process.
pub(super) fn take(plan: &VolumePlan, recipient: Recipient<'_>) -> io::Result<()> {
    let (volume, Recipient { user, mounting_run, template }) = (&plan.source, recipient);
    let (mut owner, mut mode) = access_of(&fs::metadata(volume)?);
    if let Some(template) = template
        && (owner, mode) == (Owner::agent(), PRIVATE)
        && fs::read_dir(volume)?.flatten().all(|entry| entry.file_name() == "lost+found")
    {
        (owner, mode) = template;
    }
    let changes_hands = if user.uid == 0 {
        // An image's entry point may switch to the user who has the volume now.
        rustix::fs::removexattr(volume, GIVEN).is_ok() && template.is_none()
    } else {
        // Without extended attributes, a later root task leaves the volume with this user.
        let _marked = rustix::fs::setxattr(volume, GIVEN, b"1", XattrFlags::empty());
        owner.uid != user.uid
    };
    if changes_hands {
        // The top directory changes last, so that the next launch resumes an interrupted walk.
        if plan.hands_over_files && user.uid != 0 {
            hand_over_files(volume, user)?;
        }
        (owner, mode) = (user, if template.is_some() { mode } else { PRIVATE });
    }
    // An entry point may open the volume later.
    let may_be_open = mode & OTHERS != 0 || template.is_some();
    if may_be_open && !mounting_run.is_some_and(|run| close_path(volume, run)) {
        mode &= !OTHERS;
    }
    set_access(volume, owner, mode | PRIVATE)
}

pub(crate) fn access_of(file: &Metadata) -> (Owner, u32) {
    (Owner { uid: file.uid(), gid: file.gid() }, file.mode() & 0o7777)
}

fn is_closed(directory: &Path) -> bool {
    fs::metadata(directory).is_ok_and(|it| it.uid() == 0 && it.mode() & 0o077 == 0)
}

/// Returns the parent of a volume if it is the agent's, which that of a MOUNT disk is not.
fn own_parent(volume: &Path) -> Option<&Path> {
    let is_below =
        |height, name| volume.ancestors().nth(height).is_some_and(|it| it.ends_with(name));
    volume.parent().filter(|_| is_below(2, "volumes/roles") || is_below(3, "volumes/mounts"))
}

/// Tries to close the host's path to a volume to all users but root. Returns whether it is closed.
fn close_path(volume: &Path, run_dir: &Path) -> bool {
    // An executor from before the agent had `filesystem/linux` needs the path for its links.
    let all_mount = || {
        let runs = live_runs(run_dir.parent().unwrap_or(run_dir));
        runs.is_ok_and(|runs| runs.iter().all(|run| Isolation::recorded(run).hidden.is_some()))
    };
    volume.ancestors().skip(1).any(is_closed)
        || own_parent(volume)
            .is_some_and(|it| all_mount() && set_access(it, Owner::agent(), PRIVATE).is_ok())
}

/// Undoes [`close_path`] for a link, after closing each of the volumes that relied on it.
pub(super) fn open_path(volume: &Path) -> io::Result<()> {
    let Some(parent) = own_parent(volume).filter(|it| is_closed(it)) else { return Ok(()) };
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            let (owner, mode) = access_of(&entry.metadata()?);
            set_access(&entry.path(), owner, mode & !OTHERS)?;
        }
    }
    set_access(parent, Owner::agent(), OPEN)
}

/// Gives a user everything inside a volume. An earlier task chose that content, so the walk follows
/// no link, and skips devices, other file systems and files that also have a name elsewhere.
fn hand_over_files(volume: &Path, user: Owner) -> io::Result<()> {
    let (uid, gid) = (Some(Uid::from_raw(user.uid)), Some(Gid::from_raw(user.gid)));
    let (flags, mode) = (OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
    let mut stack = vec![Dir::new(fs::File::open(volume)?)?];
    let mut hard_links: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    while let Some(directory) = stack.last_mut() {
        let Some(entry) = directory.next().transpose()? else {
            stack.pop();
            continue;
        };
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let file =
            fs::File::from(rustix::fs::openat(directory.fd()?, name, flags | OFlags::PATH, mode)?);
        let (parent, found) = (directory.stat()?, file.metadata()?);
        match FileType::from_raw_mode(found.mode()) {
            _ if found.dev() != parent.st_dev => continue,
            FileType::BlockDevice | FileType::CharacterDevice => continue,
            FileType::Directory => {
                stack.push(Dir::new(rustix::fs::openat(&file, ".", flags, mode)?)?)
            }
            _ if found.nlink() > 1 => {
                // A rename changes the time, so no name is counted twice.
                let names =
                    hard_links.entry((found.ino(), found.ctime(), found.ctime_nsec())).or_default();
                names.insert((parent.st_ino, name.to_owned()));
                if (names.len() as u64) < found.nlink() {
                    continue;
                }
            }
            _ => {}
        }
        rustix::fs::chownat(&file, "", uid, gid, AtFlags::EMPTY_PATH)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "system: needs root"]
    fn a_volume_keeps_its_access_until_its_user_changes() {
        test_support::require::root();
        let folder = tempfile::tempdir().unwrap();
        let [volume, run, outside] =
            ["volumes/roles/r/v", "runs/1", "outside"].map(|it| folder.path().join(it));
        let [root, ann, bob] = [0, 71, 72].map(|id| Owner { uid: id, gid: id });
        fs::create_dir_all(&volume).unwrap();
        set_access(&volume, root, PRIVATE).unwrap();
        let plan = VolumePlan {
            lasting_path: None,
            source: volume.clone(),
            target: "data".into(),
            is_read_only: false,
            changes_owner: true,
            group: None,
            is_host_path: false,
            hands_over_files: true,
        };
        let access = |name: &str| access_of(&fs::metadata(volume.join(name)).unwrap());
        let launch = |user, template: Option<(Owner, u32)>| {
            let recipient = Recipient { user, mounting_run: template.map(|_| &*run), template };
            super::super::access::grant_access(&plan, recipient).unwrap();
            access(".")
        };
        assert_eq!(launch(root, Some((ann, 0o1777))), (ann, 0o1777));
        assert!(volume.ancestors().skip(1).any(is_closed));
        set_access(&volume, ann, OPEN).unwrap();
        assert_eq!(launch(root, Some((ann, 0o1777))), (ann, OPEN));
        assert_eq!(launch(root, None), (ann, 0o750));
        assert_eq!(access(".."), (root, OPEN));

        fs::create_dir(volume.join("db")).unwrap();
        for (file, link) in [(&volume.join("db/table"), "twin"), (&outside, "hard")] {
            fs::write(file, "").unwrap();
            fs::hard_link(file, volume.join(link)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, volume.join("soft")).unwrap();
        assert_eq!(launch(bob, None), (bob, PRIVATE));
        assert_eq!(["db", "db/table", "hard"].map(|name| access(name).0), [bob, bob, root]);
        assert_eq!(launch(root, None), (root, PRIVATE));
    }
}
