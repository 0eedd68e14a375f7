//! Mounts temporary file systems for tests, if the process is allowed to.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::temp_dir;

/// A temporary file system that is unmounted on drop.
pub(crate) struct Mounted(pub(crate) TempDir);

impl Mounted {
    /// Mounts a tmpfs. Returns `None` if the process may not mount.
    pub(crate) fn try_new(options: &str) -> Option<Self> {
        let mounted = Self(temp_dir());
        mounted.mount(options).then_some(mounted)
    }
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
    pub(crate) fn mount(&self, options: &str) -> bool {
        mount_at(self.path(), options)
    }
    pub(crate) fn unmount(&self) {
        unmount(self.path());
    }
}

/// Mounts a tmpfs at `path`. Returns false if the process may not mount.
pub(crate) fn mount_at(path: &Path, options: &str) -> bool {
    let mount = ["-t", "tmpfs", "-o", options, "none"].map(OsStr::new);
    let output = Command::new("mount").args(mount).arg(path).output();
    let is_mounted = output.is_ok_and(|output| output.status.success());
    if !is_mounted {
        test_support::skip("needs the right to mount a tmpfs");
    }
    is_mounted
}

pub(crate) fn unmount(path: &Path) {
    let unmounted = Command::new("umount").arg(path).status();
    assert!(unmounted.is_ok_and(|status| status.success()));
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // The command fails harmlessly if nothing is mounted.
        let _ended = Command::new("umount").arg(self.path()).output();
    }
}
