//! The temporary directories of a step, and the rule that a backup leaves every volume room to grow
//! to its size. Snapshots and reflinks take space as the task overwrites data, so the rule is
//! checked for as long as a copy is held.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_protocol::usage::{MEGABYTE, size_bytes};
use tracing::warn;

use super::{Host, Inventory, Shared, fail, within};
use crate::exec::runner::gc::remove_tree;
use crate::storage::usage::walk;
use crate::storage::volumes::directory::open_root;
use crate::storage::volumes::staging;

/// Free space beyond the volumes' needs, for what tasks write until a copy has been removed. A
/// small disk keeps a tenth of its size instead.
const MARGIN_BYTES: u64 = 1 << 30;

/// A directory that only the agent can enter. It is removed when dropped.
pub(super) struct Scratch(pub(super) PathBuf);

impl Scratch {
    /// Makes one on the disk with this root.
    pub(super) fn new(host: &Host, root: &Path) -> io::Result<Self> {
        let name = format!("{:016x}", rand::random::<u64>());
        let path = host.context.volumes.staging(root).join(name);
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        made.map_err(within(path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

/// Removes a scratch directory with its mounts and snapshots.
pub(super) fn remove(directory: &Path) {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.for_each(|entry| delete_if_snapshot(&entry.path()));
    if let Err(error) = remove_tree(directory) {
        warn!(path = %directory.display(), %error, "cannot remove the files of a backup");
    }
}

/// After a failure, the snapshot can still be removed file by file.
pub(super) fn delete_if_snapshot(path: &Path) {
    if open_root(path).is_ok_and(|root| staging::is_subvolume(&root)) {
        let _refused = staging::delete_snapshot(path);
    }
}

/// Watches the file systems that a backup writes to.
pub(super) struct Space<'a> {
    shared: &'a Shared,
    /// By device number.
    disks: RefCell<BTreeMap<u64, Disk>>,
}

struct Disk {
    root: PathBuf,
    /// The source of `volumes`.
    inventory: Arc<Inventory>,
    /// The directory and size of each volume on it.
    volumes: Vec<(PathBuf, u64)>,
    /// An upper bound on the unused parts of those volumes.
    reserved: u64,
}

impl<'a> Space<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        Self { shared, disks: RefCell::default() }
    }

    pub(super) fn watch(&self, root: &Path) -> io::Result<()> {
        let device = fs::metadata(root)?.dev();
        self.disks.borrow_mut().insert(device, self.survey(root, device));
        Ok(())
    }

    /// Watches the file system of a repository if it also holds volumes.
    pub(super) fn watch_if_shared(&self, device: u64) {
        let disk = self.survey(Path::new(""), device);
        if !disk.volumes.is_empty() {
            self.disks.borrow_mut().insert(device, disk);
        }
    }

    fn survey(&self, root: &Path, device: u64) -> Disk {
        let (inventory, mut root, mut volumes) =
            (self.shared.inventory(), root.to_owned(), Vec::new());
        for (volume, _) in inventory.volumes.values() {
            if let Some((own_root, directory)) = self.shared.host.context.volumes.disk_of(volume)
                && fs::metadata(&own_root).is_ok_and(|it| it.dev() == device)
            {
                root = own_root;
                volumes.push((directory, size_bytes(volume)));
            }
        }
        let reserved = volumes.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
        Disk { root, inventory, volumes, reserved }
    }

    pub(super) fn check(&self) -> io::Result<()> {
        for (device, disk) in self.disks.borrow_mut().iter_mut() {
            if !Arc::ptr_eq(&disk.inventory, &self.shared.inventory()) {
                *disk = self.survey(&disk.root, *device);
            }
            if disk.check().is_err() {
                // Measuring is slow, so it waits until the bound is no longer enough.
                let unused =
                    disk.volumes.iter().map(|(path, size)| size.saturating_sub(walk(path).bytes));
                disk.reserved = unused.fold(0, u64::saturating_add);
                disk.check()?;
            }
        }
        Ok(())
    }
}

impl Disk {
    fn check(&self) -> io::Result<()> {
        let found = rustix::fs::statvfs(&self.root)?;
        let [free, size] =
            [found.f_bavail, found.f_blocks].map(|it| it.saturating_mul(found.f_frsize));
        let needed = self.reserved.saturating_add(MARGIN_BYTES.min(size / 10));
        // A file system without a limit reports no blocks or inodes.
        if found.f_favail < found.f_files / 50 {
            return fail(format!("the disk of {} is running out of inodes", self.root.display()));
        }
        if size == 0 || free >= needed {
            return Ok(());
        }
        fail(format!(
            "not enough space for the backup: the disk of {} has {} MiB free, and {} MiB must stay \
             free for its volumes; free some space, or set backup.command, which makes no copy",
            self.root.display(),
            free / MEGABYTE,
            needed.div_ceil(MEGABYTE)
        ))
    }
}
