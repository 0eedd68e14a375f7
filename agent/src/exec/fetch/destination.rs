//! Creates files, directories and links below a sandbox. No path leads outside, by `..` or through
//! a symbolic link, and everything created is removed again unless it is committed.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};

/// Maximum number of files, links and directories created from one archive.
const ENTRIES_MAX: usize = 1_000_000;
/// Maximum total length of their paths, which are kept in memory.
const PATH_BYTES_MAX: usize = 256 << 20;
/// Setuid, setgid and sticky bits are dropped.
const PERMISSION_BITS: u32 = 0o777;

pub(super) struct Destination {
    /// The canonical path of the sandbox.
    root: PathBuf,
    created: Vec<PathBuf>,
    entries: usize,
    path_bytes: usize,
    /// Applied at the end, because a read-only directory could not be filled.
    directory_modes: Vec<(PathBuf, u32)>,
}

impl Destination {
    pub(super) fn new(sandbox: &Path) -> io::Result<Self> {
        Ok(Self {
            root: fs::canonicalize(sandbox)?,
            created: Vec::new(),
            entries: 0,
            path_bytes: 0,
            directory_modes: Vec::new(),
        })
    }

    /// Creates an empty file, open for reading and writing.
    pub(super) fn file(&mut self, name: &Path, mode: u32) -> io::Result<File> {
        let file = self.replace(name, |path| File::create_new(path))?;
        file.set_permissions(Permissions::from_mode(mode & PERMISSION_BITS))?;
        Ok(file)
    }

    pub(super) fn directory(&mut self, name: &Path, mode: u32) -> io::Result<()> {
        let path = self.make_directories(name)?;
        self.count(&path)?;
        if path != self.root {
            self.directory_modes.push((path, mode & PERMISSION_BITS));
        }
        Ok(())
    }

    /// Creates a symbolic link. It may point anywhere, because nothing is written through a link
    /// that leads outside.
    pub(super) fn symlink(&mut self, name: &Path, target: &Path) -> io::Result<()> {
        self.replace(name, |path| symlink(target, path))
    }

    pub(super) fn hard_link(&mut self, name: &Path, target: &Path) -> io::Result<()> {
        let target = self.resolve(target)?;
        // tar stores a file that was named twice as a link to itself.
        if self.resolve(name)? == target {
            return Ok(());
        }
        self.replace(name, |path| fs::hard_link(&target, path))
    }

    pub(super) fn fifo(&mut self, name: &Path, mode: u32) -> io::Result<()> {
        let mode = Mode::from_raw_mode(mode & PERMISSION_BITS);
        self.replace(name, |path| Ok(rustix::fs::mknodat(CWD, path, FileType::Fifo, mode, 0)?))
    }

    /// Keeps everything that was created.
    pub(super) fn commit(mut self) -> io::Result<()> {
        // Children come before their parents, which may lose the permission to be entered.
        self.directory_modes.sort_by(|(one, _), (other, _)| one.cmp(other));
        for (path, mode) in self.directory_modes.iter().rev() {
            fs::set_permissions(path, Permissions::from_mode(*mode))?;
        }
        self.created.clear();
        Ok(())
    }

    /// Creates an entry in place of any file or link of that name, without following the link.
    fn replace<T>(
        &mut self,
        name: &Path,
        create: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let path = self.resolve(name)?;
        self.count(&path)?;
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let created = create(&path)?;
        self.created.push(path);
        Ok(created)
    }

    /// Returns the path of an entry in its canonical parent directory, which it creates.
    fn resolve(&mut self, name: &Path) -> io::Result<PathBuf> {
        let (Some(parent), Some(last)) = (name.parent(), name.file_name()) else {
            return Err(io::Error::other("the path names no file inside the sandbox"));
        };
        Ok(self.make_directories(parent)?.join(last))
    }

    fn make_directories(&mut self, name: &Path) -> io::Result<PathBuf> {
        let mut path = self.root.clone();
        for component in name.components() {
            match component {
                Component::Normal(part) => path.push(part),
                Component::ParentDir => {
                    return Err(io::Error::other("a path with '..' could leave the sandbox"));
                }
                // As in tar, an absolute path is relative to the destination.
                Component::RootDir | Component::CurDir | Component::Prefix(_) => continue,
            }
            match fs::symlink_metadata(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.count(&path)?;
                    fs::create_dir(&path)?;
                    self.created.push(path.clone());
                }
                Err(error) => return Err(error),
                Ok(found) if found.is_dir() => {}
                Ok(found) if found.is_symlink() => path = self.follow(&path)?,
                Ok(_) => return Err(io::ErrorKind::NotADirectory.into()),
            }
        }
        Ok(path)
    }

    fn follow(&self, link: &Path) -> io::Result<PathBuf> {
        let target = fs::canonicalize(link).ok();
        target.filter(|target| target.starts_with(&self.root) && target.is_dir()).ok_or_else(|| {
            let link = link.strip_prefix(&self.root).unwrap_or(link);
            io::Error::other(format!(
                "the symbolic link {link:?} does not lead to a directory inside the sandbox"
            ))
        })
    }

    fn count(&mut self, path: &Path) -> io::Result<()> {
        self.entries += 1;
        self.path_bytes += path.as_os_str().len();
        if self.entries > ENTRIES_MAX || self.path_bytes > PATH_BYTES_MAX {
            let megabytes = PATH_BYTES_MAX >> 20;
            return Err(io::Error::other(format!(
                "the archive exceeds the limit of {ENTRIES_MAX} entries or {megabytes} MiB of paths"
            )));
        }
        Ok(())
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        for path in self.created.iter().rev() {
            // A path that was replaced is listed twice.
            let _missing = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}
