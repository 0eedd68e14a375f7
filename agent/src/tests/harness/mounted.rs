//! Mounts temporary file systems for tests.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::temp_dir;

/// A temporary file system that is unmounted on drop.
pub(crate) struct Mounted(pub(crate) TempDir);

impl Mounted {
    pub(crate) fn tmpfs(options: &str) -> Self {
        let mounted = Self(temp_dir());
        mounted.mount(options);
        mounted
    }
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
    pub(crate) fn mount(&self, options: &str) {
        mount_at(self.path(), options);
    }
    pub(crate) fn unmount(&self) {
        unmount(self.path());
    }
}

/// Mounts a tmpfs at `path`.
pub(crate) fn mount_at(path: &Path, options: &str) {
    let mount = ["-t", "tmpfs", "-o", options, "none"].map(OsStr::new);
    let output = Command::new("mount").args(mount).arg(path).output().unwrap();
    assert!(output.status.success(), "this test needs the right to mount a tmpfs: {output:?}");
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
