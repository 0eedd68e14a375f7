//! Removes directory trees that tasks have written: volumes and sandboxes. A tree may be of any
//! depth, so the walk is iterative and holds at most three descriptors. It never follows a
//! symbolic link and stops at a mounted file system.

use std::ffi::{CStr, CString, OsStr};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;

use rustix::fs::{AtFlags, Mode};
use rustix::io::Errno;

use super::directory::{DIRECTORY, inode_of, list_entries, open_child};
use crate::failpoint;

/// Entries of one directory that are listed at once.
const LIST_BATCH_MAX: usize = 1_024;

/// A directory that the walk has left for one of its subdirectories.
struct Ancestor {
    /// Its device and inode, to verify the return through `..`.
    inode: (u64, u64),
    /// The subdirectory that the walk is in.
    entered: CString,
    /// Entries that are listed and not yet removed.
    pending: Vec<CString>,
}

/// Removes an entry of `parent` with everything below it.
pub fn remove(parent: &OwnedFd, name: &CStr) -> io::Result<()> {
    let Some(directory) = unlink_or_open(parent, name)? else { return Ok(()) };
    remove_contents(&directory)?;
    remove_empty(parent, name)
}

/// Removes the contents of a directory.
pub(super) fn remove_contents(top: &OwnedFd) -> io::Result<()> {
    let mut current = top.try_clone()?;
    let mut pending = Vec::new();
    let mut ancestors: Vec<Ancestor> = Vec::new();
    loop {
        if pending.is_empty() {
            pending = with_access(&current, || list_entries(&current, LIST_BATCH_MAX))?;
        }
        if let Some(name) = pending.pop() {
            if let Some(child) = unlink_or_open(&current, &name).map_err(with_name(&name))? {
                let pending = std::mem::take(&mut pending);
                ancestors.push(Ancestor { inode: inode_of(&current)?, entered: name, pending });
                current = child;
                continue;
            }
        } else {
            let Some(ancestor) = ancestors.pop() else { return Ok(()) };
            let name = &ancestor.entered;
            current = ascend(&current, ancestor.inode).map_err(with_name(name))?;
            remove_empty(&current, name).map_err(with_name(name))?;
            pending = ancestor.pending;
        }
        failpoint::pass("an entry is removed");
    }
}

/// Unlinks the entry, or opens it if it is a directory.
fn unlink_or_open(parent: &OwnedFd, name: &CStr) -> io::Result<Option<OwnedFd>> {
    match with_access(parent, || rustix::fs::unlinkat(parent, name, AtFlags::empty())) {
        Ok(()) | Err(Errno::NOENT) => return Ok(None),
        Err(Errno::ISDIR) => {}
        Err(errno) => return Err(errno.into()),
    }
    let open = || open_child(parent, OsStr::from_bytes(name.to_bytes()));
    match open() {
        // The owner may lack permissions on its own directory. Root never gets here.
        Err(Errno::ACCESS) => {
            rustix::fs::chmodat(parent, name, Mode::RWXU, AtFlags::empty())?;
            Ok(Some(open()?))
        }
        Err(Errno::XDEV) => Err(io::Error::other("a file system is mounted there")),
        opened => Ok(Some(opened?)),
    }
}

/// Opens the parent of `child`, which must still be the directory that the walk came from:
/// otherwise the walk would go on outside the tree.
fn ascend(child: &OwnedFd, expected: (u64, u64)) -> io::Result<OwnedFd> {
    let parent = with_access(child, || rustix::fs::openat(child, c"..", DIRECTORY, Mode::empty()))?;
    if inode_of(&parent)? != expected {
        return Err(io::Error::other("the directory was moved while it was being removed"));
    }
    Ok(parent)
}

fn remove_empty(parent: &OwnedFd, name: &CStr) -> io::Result<()> {
    Ok(with_access(parent, || rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR))?)
}

/// Runs `operation`, and retries with mode 0700 if the directory denies access to its owner.
fn with_access<T>(
    directory: &OwnedFd,
    operation: impl Fn() -> rustix::io::Result<T>,
) -> rustix::io::Result<T> {
    match operation() {
        Err(Errno::ACCESS) => {
            rustix::fs::fchmod(directory, Mode::RWXU)?;
            operation()
        }
        result => result,
    }
}

fn with_name(name: &CStr) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", name.to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::volumes::directory::open_root;

    /// The tree is too deep for recursion and for the usual limit of 1,024 descriptors.
    #[test]
    fn removes_a_very_deep_tree_on_a_small_stack() {
        let folder = tempfile::tempdir().unwrap();
        let top = open_root(folder.path()).unwrap();
        let mut directory = top.try_clone().unwrap();
        for _ in 0..20_000 {
            for name in ["d", "sibling"] {
                rustix::fs::mkdirat(&directory, name, Mode::RWXU).unwrap();
            }
            directory = open_child(&directory, OsStr::new("d")).unwrap();
        }
        drop(directory);
        let small = std::thread::Builder::new().stack_size(128 << 10);
        small.spawn(move || remove(&top, c"d")).unwrap().join().unwrap().unwrap();
        let left: Vec<_> = fs::read_dir(&folder).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(left, ["sibling"]);
    }

    #[test]
    fn does_not_ascend_out_of_a_directory_that_was_moved() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        fs::create_dir_all(path("tree/child")).unwrap();
        let tree = inode_of(&open_root(&path("tree")).unwrap()).unwrap();
        let child = open_root(&path("tree/child")).unwrap();
        ascend(&child, tree).unwrap();
        fs::rename(path("tree/child"), path("child")).unwrap();
        assert!(ascend(&child, tree).unwrap_err().to_string().contains("was moved"));
    }
}
