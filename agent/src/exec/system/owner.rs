//! The owner and mode of a file.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// All rights for the owner, none for anybody else.
pub(crate) const PRIVATE: u32 = 0o700;

/// The owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Owner {
    /// Returns the user and group of this process.
    pub(crate) fn agent() -> Self {
        Self { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }
}

/// Sets the owner and mode of a directory if they differ.
pub(crate) fn set_access(directory: &Path, owner: Owner, mode: u32) -> io::Result<()> {
    let found = fs::metadata(directory)?;
    if (found.uid(), found.gid()) != (owner.uid, owner.gid) {
        chown(directory, Some(owner.uid), Some(owner.gid))?;
    }
    if found.mode() & 0o7777 != mode {
        fs::set_permissions(directory, Permissions::from_mode(mode))?;
    }
    Ok(())
}
