//! Opens paths in directories that a task controls. No link is followed, and the result is a
//! descriptor, so a task cannot redirect a mount by swapping a path after it was checked.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};

use super::context;
use super::owner::Owner;

const HANDLE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
/// Limit for a file that is read from an image.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// What to do if a path does not exist.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Missing {
    Fail,
    /// Create it and its parents.
    Directory(Owner),
    /// Create an empty file and its parents.
    File(Owner),
}

/// Opens a trusted path, following links.
pub(crate) fn open(path: &Path) -> io::Result<OwnedFd> {
    rustix::fs::open(path, HANDLE, Mode::empty()).map_err(context("open", path))
}

/// Opens `path` below the trusted directory `base`.
pub(crate) fn open_beneath(base: &Path, path: &Path, missing: Missing) -> io::Result<OwnedFd> {
    let (mut current, mut reached) = (open(base)?, base.to_owned());
    let names =
        path.components().filter(|it| !matches!(it, Component::RootDir | Component::CurDir));
    let mut names = names.peekable();
    while let Some(component) = names.next() {
        let Component::Normal(name) = component else {
            return Err(io::Error::other(format!("{} contains '..'", path.display())));
        };
        reached.push(name);
        let missing = match missing {
            Missing::File(owner) if names.peek().is_some() => Missing::Directory(owner),
            other => other,
        };
        let open = || rustix::fs::openat(&current, name, HANDLE | OFlags::NOFOLLOW, Mode::empty());
        let opened = match open() {
            Err(Errno::NOENT) => create(&current, name, missing).and_then(|()| open()),
            opened => opened,
        };
        current = opened.map_err(context("open", &reached))?;
        if file_type(&current)? == FileType::Symlink {
            return Err(io::Error::other(format!(
                "{} is a symbolic link, which the path of a volume or file must not contain",
                reached.display()
            )));
        }
    }
    Ok(current)
}

/// Opens a path of an image, whose links resolve as if `root` were `/`.
fn open_in_root(root: &Path, path: &Path) -> io::Result<OwnedFd> {
    let flags = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    match rustix::fs::openat2(open(root)?, path, HANDLE, Mode::empty(), flags) {
        // Linux before 5.6.
        Err(Errno::NOSYS) => open_beneath(root, path, Missing::Fail),
        opened => Ok(opened?),
    }
}

pub(crate) fn metadata_in_root(root: &Path, path: &Path) -> io::Result<Metadata> {
    File::from(open_in_root(root, path)?).metadata()
}

/// Reads a text file of an image. A device or pipe in its place is never opened.
pub(crate) fn read_in_root(root: &Path, path: &Path) -> io::Result<String> {
    let (handle, mut bytes) = (open_in_root(root, path)?, Vec::new());
    if file_type(&handle)? != FileType::RegularFile {
        return Err(io::Error::other("it is not a regular file"));
    }
    File::open(link_to(&handle))?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the link in `/proc` to an open file.
pub(crate) fn link_to(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

pub(crate) fn file_type(file: &OwnedFd) -> io::Result<FileType> {
    Ok(FileType::from_raw_mode(rustix::fs::fstat(file)?.st_mode))
}

fn create(parent: &OwnedFd, name: &OsStr, missing: Missing) -> rustix::io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = |more: OFlags| rustix::fs::openat(parent, name, flags | more, Mode::RUSR);
    let (created, owner, mode) = match missing {
        Missing::Fail => return Err(Errno::NOENT),
        Missing::Directory(owner) => {
            let made = rustix::fs::mkdirat(parent, name, Mode::RWXU);
            (made.and_then(|()| open(OFlags::DIRECTORY)), owner, 0o755)
        }
        Missing::File(owner) => (open(OFlags::CREATE | OFlags::EXCL), owner, 0o644),
    };
    let created = match created {
        // Another task was first.
        Err(Errno::EXIST) => return Ok(()),
        created => created?,
    };
    rustix::fs::fchown(&created, Some(Uid::from_raw(owner.uid)), Some(Gid::from_raw(owner.gid)))?;
    rustix::fs::fchmod(&created, Mode::from_raw_mode(mode))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn links_and_parents_are_refused_at_any_depth() {
        let folder = tempfile::tempdir().unwrap();
        let [base, outside] = ["base", "outside"].map(|name| folder.path().join(name));
        fs::create_dir_all(base.join("a")).unwrap();
        fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, base.join("a/link")).unwrap();
        let open = |path: &str| open_beneath(&base, Path::new(path), Missing::File(Owner::agent()));
        for (path, text) in [("a/link", "link"), ("a/link/x", "link"), ("a/../../outside/x", "..")]
        {
            let error = open(path).unwrap_err().to_string();
            assert!(error.contains(text), "{path}: {error}");
        }
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        open("a/b/c").unwrap();
        assert!(base.join("a/b/c").is_file());
        assert!(open_beneath(&base, Path::new("d"), Missing::Fail).is_err());
    }
}
