//! A file system on a loop device that can lose its unsynced writes, as in a power cut. It is
//! mounted only in a namespace of its own, so the kernel releases the mount and the device when the
//! last process there exits.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::namespace::Namespace;
use crate::wait;

/// Size of the sparse image.
const IMAGE_BYTES: u64 = 4 << 30;

/// How long the kernel may take to release a loop device.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// The file systems that support a shutdown without a log flush.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FileSystem {
    /// ext4.
    #[default]
    Ext4,
    /// XFS.
    Xfs,
}

/// An image with a file system. Dropping it removes the image.
#[derive(Debug)]
pub(crate) struct LoopDisk {
    image: PathBuf,
    mount_point: PathBuf,
    /// `None` while it is not mounted.
    namespace: Option<Namespace>,
}

impl LoopDisk {
    /// Makes an empty file system in a file beside `mount_point`, and mounts it.
    pub(crate) fn create(mount_point: &Path, file_system: FileSystem) -> anyhow::Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "loop devices need root");
        output(Command::new("xfs_io").arg("-V"))?;
        let image = mount_point.with_added_extension("power-loss.img");
        // A drill that was killed leaves its image.
        let _removed = fs::remove_file(&image);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&image);
        let file = file.with_context(|| format!("cannot create {}", image.display()))?;
        let mut disk = Self { image, mount_point: mount_point.to_owned(), namespace: None };
        file.set_len(IMAGE_BYTES)?;
        let mkfs = match file_system {
            FileSystem::Ext4 => "mkfs.ext4",
            FileSystem::Xfs => "mkfs.xfs",
        };
        output(Command::new(mkfs).arg("-q").arg(&disk.image))?;
        disk.mount()?;
        disk.open_root()?;
        Ok(disk)
    }

    /// Mounts the file system in a new namespace, which replays its log.
    pub(crate) fn mount(&mut self) -> anyhow::Result<()> {
        self.namespace = Some(Namespace::with_image(&self.mount_point, &self.image)?);
        Ok(())
    }

    /// Waits until the device is released, and with it the cached pages. All processes that were
    /// started on the disk must exit for that.
    pub(crate) async fn unmount(&mut self) -> anyhow::Result<()> {
        self.namespace = None;
        wait::until("a loop device is released", RELEASE_TIMEOUT, async || {
            let device = self.device().map_err(|error| format!("{error:#}"))?;
            if device.is_empty() { Ok(()) } else { Err(format!("{device} is in use")) }
        })
        .await
    }

    /// Returns the command prefix that runs a program on this disk. The program is killed when the
    /// thread that started it exits, because it would keep the disk mounted.
    pub(crate) fn wrapper(&self) -> anyhow::Result<Vec<String>> {
        let mut words = ["setpriv", "--pdeathsig=KILL", "--"].map(str::to_owned).to_vec();
        words.extend(self.namespace()?.wrapper());
        Ok(words)
    }

    /// Returns the root directory as reachable from outside. It changes with each mount.
    pub(crate) fn root(&self) -> anyhow::Result<PathBuf> {
        Ok(self.namespace()?.path(&self.mount_point))
    }

    /// Stops all writes to the image, those of the file system's log too.
    pub(crate) fn shut_down(&self) -> anyhow::Result<()> {
        // The tool gets the verified descriptor, since a path could lead elsewhere by then.
        let arguments = ["-x", "-c", "shutdown", "/proc/self/fd/0"];
        output(Command::new("xfs_io").args(arguments).stdin(self.open_root()?))?;
        // Some versions of the tool exit with 0 after a failed command.
        let is_down = File::create(self.root()?.join("written-after-shutdown")).is_err();
        ensure!(is_down, "xfs_io did not shut down {}", self.image.display());
        Ok(())
    }

    /// Opens the root directory, and verifies that it is on the loop device of this image.
    fn open_root(&self) -> anyhow::Result<File> {
        let root = File::open(self.root()?)?;
        let found = root.metadata()?.dev();
        ensure!(
            fs::metadata(self.device()?).is_ok_and(|device| device.rdev() == found),
            "{} is not the file system of {}",
            self.mount_point.display(),
            self.image.display()
        );
        Ok(root)
    }

    /// Returns the path of the image's loop device, which is empty if there is none.
    fn device(&self) -> anyhow::Result<String> {
        output(Command::new("losetup").args(["-nO", "NAME", "--associated"]).arg(&self.image))
    }

    fn namespace(&self) -> anyhow::Result<&Namespace> {
        self.namespace.as_ref().with_context(|| format!("{} is not mounted", self.image.display()))
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _removed = fs::remove_file(&self.image);
    }
}

/// Runs a tool in its own process group, so that Ctrl-C does not fail the round.
fn output(command: &mut Command) -> anyhow::Result<String> {
    let name = command.get_program().display().to_string();
    let done = command.process_group(0).output().with_context(|| format!("cannot run {name}"))?;
    ensure!(done.status.success(), "{name}: {}", String::from_utf8_lossy(&done.stderr).trim());
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[tokio::test]
    #[ignore = "system: needs root, e2fsprogs and xfsprogs"]
    async fn only_synced_data_survives_a_shutdown() {
        for file_system in [FileSystem::Ext4, FileSystem::Xfs] {
            let folder = tempfile::tempdir().unwrap();
            let mut disk = LoopDisk::create(folder.path(), file_system).unwrap();
            let mut file = File::create(disk.root().unwrap().join("rows")).unwrap();
            file.write_all(b"synced").unwrap();
            file.sync_all().unwrap();
            file.write_all(b", cached").unwrap();
            drop(file);
            disk.shut_down().unwrap();
            disk.unmount().await.unwrap();
            disk.mount().unwrap();
            let rows = fs::read_to_string(disk.root().unwrap().join("rows")).unwrap();
            assert_eq!(rows, "synced", "{file_system:?}");
        }
    }

    #[test]
    #[ignore = "system: needs root, e2fsprogs and xfsprogs"]
    fn another_file_system_at_the_mount_point_is_not_shut_down() {
        let folder = tempfile::tempdir().unwrap();
        let disk = LoopDisk::create(folder.path(), FileSystem::Ext4).unwrap();
        let on_top = ["-t", "tmpfs", "none", folder.path().to_str().unwrap()];
        disk.namespace().unwrap().run("mount", &on_top).unwrap();
        let error = disk.shut_down().unwrap_err().to_string();
        assert!(error.contains("is not the file system of"), "{error}");
    }
}
