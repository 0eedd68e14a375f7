//! Restricts a master's work directory to its owner, because the log holds task secrets. This also
//! fixes directories whose modes were left to the umask.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(super) const FILE_MODE: u32 = 0o600;
pub(super) const DIRECTORY_MODE: u32 = 0o700;
const STICKY: u32 = 0o1000;

/// Name prefixes of a master's files.
const FILE_PREFIXES: [&str; 8] = [
    "raft-",
    "trail-",
    "headroom",
    "quarantine",
    "recovery",
    "sync-test",
    "dismissed",
    "restored-",
];
/// The name prefix of the folders with a master's earlier files.
pub(crate) const SET_ASIDE: &str = "set-aside-";

/// Tells a master's files from those of an agent or the operator in the same directory.
pub(crate) fn is_master_file(entry: &fs::DirEntry) -> io::Result<bool> {
    let name = entry.file_name().to_string_lossy().into_owned();
    Ok(FILE_PREFIXES.iter().any(|it| name.starts_with(it)) && !entry.file_type()?.is_dir())
}

/// Restricts the master's files in `dir`, and `dir` itself unless it is shared: an agent's tasks
/// may have to pass through it.
pub(super) fn restrict(dir: &Path) -> io::Result<()> {
    let mut is_shared = fs::metadata(dir)?.permissions().mode() & STICKY != 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if is_master_file(&entry)? && entry.file_type()?.is_file() {
            set_mode(&entry.path(), FILE_MODE);
        } else if name != "lost+found" && !name.to_string_lossy().starts_with(SET_ASIDE) {
            is_shared = true;
        }
    }
    if !is_shared {
        set_mode(dir, DIRECTORY_MODE);
    }
    Ok(())
}

/// Sets the mode and only warns on failure: it takes ownership, and a directory mounted into a
/// container often belongs to another user.
fn set_mode(path: &Path, mode: u32) {
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode)) {
        let path = path.display();
        tracing::warn!(%error, "cannot restrict access to {path}: set its mode to {mode:o}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_directory_and_foreign_files_keep_their_modes() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["", "raft-log.redb", "agent.redb"].map(|name| dir.path().join(name));
        paths[1..].iter().for_each(|path| fs::write(path, "x").unwrap());
        paths.iter().for_each(|path| set_mode(path, 0o755));
        restrict(dir.path()).unwrap();
        let modes = paths.map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o755, 0o600, 0o755]);
    }
}
