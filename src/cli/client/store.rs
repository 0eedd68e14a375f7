//! Replaces files that belong to the user, such as the config file and a context's CA file.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use durable::Draft;

/// Writes a file that the user may have set up, and keeps its links, owner and mode.
pub(crate) fn store(path: &Path, content: impl AsRef<[u8]>, mode_if_new: u32) -> io::Result<()> {
    let content = content.as_ref();
    if !path.exists() && !path.is_symlink() {
        durable::create_dir_all(path.with_file_name(""), 0o777)?;
        return Draft::create_concurrent(path, mode_if_new)?.commit_with(content);
    }
    // This refuses a write-protected file, and creates the target of a dangling link.
    let old = fs::File::options().append(true).create(true).mode(mode_if_new).open(path)?;
    let old = old.metadata()?;
    let overwrite = || fs::write(path, content).and_then(|()| durable::sync(path));
    if !old.is_file() || old.nlink() > 1 {
        return overwrite();
    }
    let replaced = Draft::create_concurrent(path.canonicalize()?, 0o600).and_then(|draft| {
        fchown(draft.file(), Some(old.uid()), Some(old.gid()))?;
        draft.file().set_permissions(old.permissions())?;
        draft.commit_with(content)
    });
    replaced.or_else(|error| match error.kind() {
        // The file is a mount point, or it or its directory belongs to another user.
        ErrorKind::ResourceBusy | ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied => {
            overwrite()
        }
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_a_link_and_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("dotfiles/config"), dir.path().join("config"));
        store(&file, "old", 0o700).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        store(&link, "new", 0o666).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o700);
    }
}
