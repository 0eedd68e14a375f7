//! File locks on paths that their holder may rename or delete. The kernel releases a lock when its
//! process dies, so a crash leaves nothing locked.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;
use std::thread;
use std::time::Duration;

/// Time between attempts to take a lock.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Sharing {
    Shared,
    Exclusive,
}

/// Locks the file or directory that `open` returns for `path`. Gives up when `check` fails.
pub(crate) fn wait(
    path: &Path,
    sharing: Sharing,
    open: impl Fn(&Path) -> io::Result<File>,
    check: impl Fn() -> io::Result<()>,
) -> io::Result<File> {
    loop {
        if let Some(file) = try_lock(path, sharing, open(path)?)? {
            return Ok(file);
        }
        check()?;
        thread::sleep(PAUSE);
    }
}

/// Locks an existing file or directory exclusively, unless it is in use.
pub(crate) fn if_unused(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => try_lock(path, Sharing::Exclusive, file?),
    }
}

fn try_lock(path: &Path, sharing: Sharing, file: File) -> io::Result<Option<File>> {
    let locked = match sharing {
        Sharing::Shared => file.try_lock_shared(),
        Sharing::Exclusive => file.try_lock(),
    };
    match locked {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    // The previous holder may have moved the file since it was opened.
    let own = file.metadata()?;
    let is_current =
        fs::metadata(path).is_ok_and(|it| (it.dev(), it.ino()) == (own.dev(), own.ino()));
    Ok(is_current.then_some(file))
}

/// Opens a file for reading and writing, creating it if necessary.
pub(crate) fn open_or_create(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(path)
}

/// Creates a directory for content that tasks trust, or checks that an existing one is closed to
/// other users.
pub(crate) fn make_private_directory(path: &Path) -> io::Result<()> {
    let make = || {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let metadata = fs::metadata(path)?;
        if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
            return Err(io::Error::other("it must belong to the agent's user and have mode 0700"));
        }
        Ok(())
    };
    make().map_err(|error| io::Error::other(format!("cannot use {}: {error}", path.display())))
}
