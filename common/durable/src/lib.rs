//! File operations that survive a power failure once they have returned.
//!
//! A file's content is durable after a sync of the file, and its name after a sync of its
//! directory. [`write()`] replaces a small file with both, and [`Draft`] one that is streamed or
//! verified first. All calls block, and the umask applies to every mode.

#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Linux's limit for the symbolic links in one path.
const LINKS_MAX: usize = 40;

/// Creates or replaces a file in an existing directory, through [`Draft::create`].
///
/// # Errors
/// Any I/O error. As after a crash, the file is then either unchanged or complete.
pub fn write(path: impl AsRef<Path>, bytes: impl AsRef<[u8]>, mode: u32) -> io::Result<()> {
    Draft::create(path, mode)?.commit_with(bytes)
}

/// A file that gets its name once it is complete and durable. It is removed if dropped before.
#[derive(Debug)]
pub struct Draft {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
    is_renamed: bool,
}

impl Draft {
    /// Starts a file as `PATH.part`, for one writer at a time. The name is fixed so that the
    /// leftovers of crashes do not accumulate.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create(path: impl AsRef<Path>, mode: u32) -> io::Result<Self> {
        Self::create_at(path.as_ref().with_added_extension("part"), path, mode)
    }

    /// Starts a file that other processes may replace at the same time.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create_concurrent(path: impl AsRef<Path>, mode: u32) -> io::Result<Self> {
        let extension = format!("{}.partial", std::process::id());
        Self::create_at(path.as_ref().with_added_extension(extension), path, mode)
    }

    /// Starts a file under a given temporary name on the same file system.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn create_at(
        temporary: impl Into<PathBuf>,
        path: impl AsRef<Path>,
        mode: u32,
    ) -> io::Result<Self> {
        let temporary = temporary.into();
        let create = || File::options().write(true).create_new(true).mode(mode).open(&temporary);
        let file = match create() {
            // A leftover is not reused, because it may be a link or have another mode.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                fs::remove_file(&temporary)?;
                create()?
            }
            created => created?,
        };
        Ok(Self { file, temporary, path: path.as_ref().to_owned(), is_renamed: false })
    }

    /// Returns the file, which is open for writing.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Returns the file's path until the commit.
    #[must_use]
    pub fn temporary_path(&self) -> &Path {
        &self.temporary
    }

    /// Syncs the file, renames it, and syncs its directory.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn commit(mut self) -> io::Result<()> {
        sync_file(&self.file)?;
        fs::rename(&self.temporary, &self.path)?;
        self.is_renamed = true;
        sync_parent(&self.path)
    }

    /// Appends these bytes and commits.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn commit_with(mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.file.write_all(bytes.as_ref())?;
        self.commit()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.is_renamed {
            drop(fs::remove_file(&self.temporary));
        }
    }
}

/// Syncs a file or directory, renames it, and syncs both parents. The files inside a directory must
/// be durable already.
///
/// # Errors
/// Any I/O error.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (from, to) = (from.as_ref(), to.as_ref());
    let kind = fs::symlink_metadata(from)?;
    if kind.is_file() || kind.is_dir() {
        sync(from)?;
    }
    fs::rename(from, to)?;
    sync_parent(to)?;
    if parent(from) == parent(to) { Ok(()) } else { sync_parent(from) }
}

/// Removes a file.
///
/// # Errors
/// Any I/O error.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    fs::remove_file(&path)?;
    sync_parent(path)
}

/// Creates a directory and its ancestors, with this mode for those that are missing.
///
/// # Errors
/// Any I/O error.
pub fn create_dir_all(path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    // On a dead mount, `mkdir` would only report that the directory exists.
    path.as_ref().try_exists()?;
    let is_missing = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let missing: Vec<&Path> = path.as_ref().ancestors().take_while(is_missing).collect();
    DirBuilder::new().recursive(true).mode(mode).create(&path)?;
    missing.into_iter().try_for_each(sync_parent)
}

/// Syncs the content of a file or the entries of a directory.
///
/// # Errors
/// Any I/O error, except that the file system has no such sync.
pub fn sync(path: impl AsRef<Path>) -> io::Result<()> {
    sync_file(&File::open(path)?)
}

/// Syncs the directory that contains `path`, unless this user may not open it.
///
/// # Errors
/// As for [`sync`].
pub fn sync_parent(path: impl AsRef<Path>) -> io::Result<()> {
    ignoring(&[ErrorKind::PermissionDenied], sync(parent(path.as_ref())))
}

/// Syncs a file that another program has written, and every directory on the way to it, also behind
/// symbolic links. Skips what is read-only or closed to this user.
///
/// # Errors
/// As for [`sync`].
pub fn sync_with_ancestors(path: impl AsRef<Path>) -> io::Result<()> {
    // The target of a link in `/proc` need not exist.
    let skipped = [ErrorKind::ReadOnlyFilesystem, ErrorKind::PermissionDenied, ErrorKind::NotFound];
    let mut pending = vec![std::path::absolute(path)?];
    for _ in 0..=LINKS_MAX {
        let Some(path) = pending.pop() else { break };
        for step in path.ancestors() {
            match fs::read_link(step) {
                Ok(target) => pending.push(parent(step).canonicalize()?.join(target)),
                Err(_) => ignoring(&skipped, sync(step))?,
            }
        }
    }
    Ok(())
}

fn sync_file(file: &File) -> io::Result<()> {
    #[cfg(test)]
    tests::record_sync(file);
    // EROFS stays an error: ext4 returns it after it has aborted its journal.
    ignoring(&[ErrorKind::InvalidInput, ErrorKind::Unsupported], file.sync_all())
}

fn ignoring(kinds: &[ErrorKind], result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) })
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
