//! A volume as an ext4 image on a loop device.
//!
//! The image is a file in the volume's directory, so stamps, the trash and leftovers work as for
//! any volume. It is mounted elsewhere. Tasks get the subdirectory `data`, which hides
//! `lost+found` and does not exist while nothing is mounted.
//!
//! An image changes only through its journal or by a rename. `mkfs.ext4` and an offline `resize2fs`
//! are not crash-safe, so they work on a draft that then replaces the image.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use rustix::mount::UnmountFlags;
use tracing::{debug, info, warn};

use agent_protocol::usage::MEGABYTE;

use super::tools::find_tool;
use super::{LockedDirectory, Space, failure};
use crate::failpoint;

/// The image in the volume's directory.
pub const IMAGE: &str = "volume.ext4";
/// An image that is being built or resized.
const DRAFT: &str = "volume.ext4.draft";
/// Holds the reason why an automatic repair of the image has failed.
const DAMAGE: &str = "volume.ext4.damage";
/// The directory in the image that tasks use.
const DATA: &str = "data";
/// The offset of the superblock.
const SUPERBLOCK: u64 = 1_024;
const BLOCK_BYTES: u64 = 4_096;
/// A smaller ext4 file system has no journal.
const BYTES_MIN: u64 = 8 * MEGABYTE;
/// The inodes of an empty image: those that ext4 reserves, `lost+found` and `data`.
const OWN_INODES: u64 = 12;
/// Free space that an image must leave on its disk, for the checkpoint and logs.
const MARGIN_BYTES: u64 = 8 * MEGABYTE;
/// Without `noinit_itable` the kernel zeroes inode tables, which punches holes into the image.
const MOUNT_OPTIONS: &str = "loop,nosuid,nodev,noinit_itable,errors=remount-ro";
const AWAITS_REPAIR: &str =
    "its file system has errors; stop any task that uses it, so that the agent can repair it";
/// Time for the last users of an image to close it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The part of a repair's output that is logged.
const REPORT_CHARS_MAX: usize = 8_192;
const PAUSE: Duration = Duration::from_millis(20);

/// Checks that this process can create, mount and resize images.
pub fn probe() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("mounting images needs root; run the agent as root".to_owned());
    }
    let control = Path::new("/dev/loop-control");
    File::options().write(true).open(control).map_err(|error| {
        format!("{}; load the kernel module loop", failure("open", control)(error))
    })?;
    let tools = ["mount", "losetup", "mkfs.ext4", "e2fsck", "e2image", "resize2fs", "tune2fs"];
    let found = tools.into_iter().try_for_each(|tool| find_tool(tool).map(drop));
    found.map_err(|missing| format!("{missing}; install util-linux and e2fsprogs"))
}

/// Returns the tasks' directory, if the image in `directory` is what is mounted at `mount_point`.
pub(crate) fn data_path(directory: &Path, mount_point: &Path) -> Option<PathBuf> {
    loop_device(&directory.join(IMAGE), mount_point)?;
    Some(data_below(mount_point)).filter(|data| data.is_dir())
}

/// Returns where the tasks' directory is while an image is mounted at `mount_point`.
pub(crate) fn data_below(mount_point: &Path) -> PathBuf {
    mount_point.join(DATA)
}

/// Returns the usage of the mounted image that contains `data`.
pub fn space(data: &Path) -> Result<Space, String> {
    Space::at(data, OWN_INODES)
}

/// Returns the loop device that is mounted at `mount_point`, if `image` is its backing file.
fn loop_device(image: &Path, mount_point: &Path) -> Option<PathBuf> {
    let device = fs::symlink_metadata(mount_point).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let entry = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
    let backing = fs::read_to_string(entry.join("loop/backing_file")).ok()?;
    let identity = |path: &Path| fs::symlink_metadata(path).ok().map(|it| (it.dev(), it.ino()));
    if identity(Path::new(backing.strip_suffix('\n')?))? != identity(image)? {
        return None;
    }
    Some(Path::new("/dev").join(fs::read_link(entry).ok()?.file_name()?))
}

/// Unmounts whatever is at a volume's mount point, and removes the mount point. The removal also
/// detaches the copies of the mount in the namespaces of running tasks. With `UnmountFlags::DETACH`
/// it succeeds even if files are open.
pub fn unmount(mount_point: &Path, flags: UnmountFlags) -> Result<(), String> {
    loop {
        match fs::remove_dir(mount_point) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(failure("remove", mount_point)(error));
            }
            Ok(()) | Err(_) => return Ok(()),
        }
        rustix::mount::unmount(mount_point, flags | UnmountFlags::NOFOLLOW)
            .map_err(failure("unmount", mount_point))?;
        failpoint::pass("an image is unmounted");
    }
}

/// The image of one volume.
#[derive(Debug)]
pub struct Image {
    pub directory: LockedDirectory,
    /// Its parent must exist.
    pub mount_point: PathBuf,
}

impl Image {
    fn path(&self) -> PathBuf {
        self.directory.path.join(IMAGE)
    }

    fn draft(&self) -> PathBuf {
        self.directory.path.join(DRAFT)
    }

    pub fn exists(&self) -> bool {
        !fs::symlink_metadata(self.path()).is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    /// Builds an empty image and leaves it mounted. After a failure, call [`Self::abandon`].
    pub fn create(&self, size: u64) -> Result<(), String> {
        let (size, draft) = (whole_blocks(size)?, self.draft());
        unmount(&self.mount_point, UnmountFlags::DETACH)?;
        remove_file(&draft)?;
        self.check_free(size, "the image")?;
        let file = create_file(&draft)?;
        allocate(&file, size).map_err(failure("allocate", &draft))?;
        failpoint::pass("a draft is allocated");
        // Without `nodiscard` the file becomes sparse, and its space is no longer reserved.
        self.directory.run("mkfs.ext4", &[&"-qF", &"-b4096", &"-m0", &"-Enodiscard", &DRAFT])?;
        allocate(&file, size).map_err(failure("allocate", &draft))?;
        self.mount_file(&draft)?;
        let data = self.mount_point.join(DATA);
        DirBuilder::new().mode(0o700).create(&data).map_err(failure("make", &data))?;
        let synced = File::open(&self.mount_point).and_then(|root| root.sync_all());
        synced.map_err(failure("sync", &self.mount_point))?;
        self.commit_draft()
    }

    /// Unmounts an image that no task has used, and removes its draft. The caller removes
    /// [`IMAGE`].
    pub fn abandon(&self) -> Result<(), String> {
        unmount(&self.mount_point, UnmountFlags::DETACH)?;
        remove_file(&self.draft())
    }

    /// Checks and mounts the image unless it is mounted, and returns its loop device. Fails if the
    /// file system is damaged.
    pub fn mount(&self) -> Result<PathBuf, String> {
        let path = self.path();
        remove_file(&self.draft())?;
        let device = match loop_device(&path, &self.mount_point) {
            Some(device) => device,
            None => {
                let file = open_file(&path)?;
                unmount(&self.mount_point, UnmountFlags::DETACH)?;
                self.check()?;
                let device = self.mount_file(&path)?;
                // A resize, a restore or `fstrim` may have left holes.
                let reserved = file.metadata().and_then(|found| allocate(&file, found.len()));
                if let Err(error) = reserved {
                    warn!(path = %path.display(), %error, "cannot reserve the space of an image");
                }
                device
            }
        };
        // Unlike the file, the device shows the superblock as the kernel has it.
        if has_errors(&device)? {
            // A later call repairs it, so that the volume is reported as unavailable meanwhile.
            if let Err(reason) = unmount(&self.mount_point, UnmountFlags::empty()) {
                debug!(reason, "a damaged image stays mounted");
            }
            return Err(AWAITS_REPAIR.to_owned());
        }
        if !self.mount_point.join(DATA).is_dir() {
            return Err(format!("{} has no directory '{DATA}'", path.display()));
        }
        Ok(device)
    }

    /// Replays the journal of the unmounted image. If the file system has recorded an error, checks
    /// all of it and makes the repairs that need no operator.
    fn check(&self) -> Result<(), String> {
        let (path, damage) = (self.path(), self.directory.path.join(DAMAGE));
        // A task's mount namespace may keep the file system active, and e2fsck would corrupt it.
        let devices = self.directory.run("losetup", &[&"-nlO", &"NAME", &"--associated", &path])?;
        if let Some(device) = devices.split_whitespace().next() {
            // The device may be detaching, and is then empty.
            let has_errors = has_errors(device.as_ref()).or_else(|_| has_errors(&path))?;
            return if has_errors { Err(AWAITS_REPAIR.to_owned()) } else { Ok(()) };
        }
        let had_errors = has_errors(&path)?;
        // Another attempt would fail too, and could run at the same time as the operator's e2fsck.
        if had_errors && let Ok(reason) = fs::read_to_string(&damage) {
            return Err(needs_operator(&path, &reason));
        }
        // Exit codes 1 to 3 mean that errors were corrected.
        match self.directory.run_accepting(&[0, 1, 2, 3], "e2fsck", &[&"-p", &IMAGE]) {
            Ok(report) => {
                if had_errors || report.contains("with errors") {
                    let report = format!("{report:.REPORT_CHARS_MAX$}");
                    warn!(path = %path.display(), report, "repaired an image; verify its data");
                }
                remove_file(&damage)
            }
            Err(reason) => {
                if let Err(error) = fs::write(&damage, &reason) {
                    warn!(path = %damage.display(), %error, "cannot record a failed repair");
                }
                Err(needs_operator(&path, &reason))
            }
        }
    }

    fn mount_file(&self, path: &Path) -> Result<PathBuf, String> {
        fs::create_dir(&self.mount_point).map_err(failure("make", &self.mount_point))?;
        // `mount` reuses a loop device that already has this file, so the file system is never
        // active twice.
        self.directory
            .run("mount", &[&"-t", &"ext4", &"-o", &MOUNT_OPTIONS, &path, &self.mount_point])?;
        let device = loop_device(path, &self.mount_point)
            .ok_or_else(|| format!("/sys does not list the loop device of {}", path.display()))?;
        // Direct I/O avoids caching all data twice. Not every disk supports it.
        if let Err(reason) = self.directory.run("losetup", &[&"--direct-io=on", &device]) {
            debug!(path = %path.display(), reason, "the image uses buffered I/O");
        }
        Ok(device)
    }

    /// Changes the size from `from` bytes, or from wherever an interrupted attempt left it. After
    /// a failure the data is unchanged, and the image is mounted if it can be.
    pub fn resize(&self, from: u64, to: u64) -> Result<(), String> {
        let (to, path) = (whole_blocks(to)?, self.path());
        let device = self.mount()?;
        let space = space(&self.mount_point)?;
        space.check_fits(to)?;
        let length = fs::metadata(&path).map_err(failure("inspect", &path))?.len();
        if to >= length {
            self.extend(length, to)?;
            // The kernel grows a mounted file system through its journal, but only for a process
            // with CAP_SYS_RESOURCE.
            let grown = self.directory.run("losetup", &[&"--set-capacity", &device]);
            match grown.and_then(|_| self.directory.run("resize2fs", &[&device])) {
                Ok(_) => return self.sync_mounted(),
                Err(reason) => info!(path = %path.display(), reason, "growing a copy of the image"),
            }
        }
        let resized = self.release().and_then(|()| {
            let replaced = self.resize_copy(space, to);
            replaced.or_else(|reason| self.undo_extension(from).and(Err(reason)))
        });
        // The new size is durable even if the mount fails, which makes the volume unavailable.
        if let Err(reason) = self.mount() {
            warn!(path = %path.display(), reason, "cannot mount the image after a resize");
        }
        resized
    }

    fn extend(&self, length: u64, to: u64) -> Result<(), String> {
        let path = self.path();
        if to > length {
            self.check_free(to - length, "the larger image")?;
        }
        let file = open_file(&path)?;
        if let Err(error) = allocate(&file, to) {
            file.set_len(length).map_err(failure("truncate", &path))?;
            return Err(failure("extend", &path)(error));
        }
        failpoint::pass("an image is extended");
        Ok(())
    }

    /// Returns the space that a failed grow took. The image must not be mounted.
    fn undo_extension(&self, from: u64) -> Result<(), String> {
        let path = self.path();
        let file = open_file(&path)?;
        let undone = file_system_bytes(&file).and_then(|needed| {
            let length = needed.max(from - from % BLOCK_BYTES);
            if length < file.metadata()?.len() { file.set_len(length) } else { Ok(()) }
        });
        undone.map_err(failure("truncate", &path))
    }

    fn sync_mounted(&self) -> Result<(), String> {
        let root = File::open(&self.mount_point).map_err(failure("open", &self.mount_point))?;
        rustix::fs::syncfs(root).map_err(failure("sync", &self.mount_point))
    }

    /// Unmounts the image and waits until its loop device is gone, after which nothing writes it.
    fn release(&self) -> Result<(), String> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        loop {
            let devices = unmount(&self.mount_point, UnmountFlags::empty())
                .and_then(|()| self.directory.run("losetup", &[&"--associated", &self.path()]));
            let reason = match devices {
                Ok(devices) if devices.is_empty() => return Ok(()),
                Ok(_) => "its loop device is still open".to_owned(),
                Err(reason) => reason,
            };
            if Instant::now() >= deadline {
                return Err(format!("it is in use ({reason}); stop the process that uses it"));
            }
            thread::sleep(PAUSE);
        }
    }

    /// Resizes a sparse copy of the unmounted image, checks it, and renames it over the image.
    fn resize_copy(&self, space: Space, to: u64) -> Result<(), String> {
        let (path, draft) = (self.path(), self.draft());
        let from = file_system_bytes(&open_file(&path)?).map_err(failure("read", &path))?;
        let metadata = from.saturating_sub(space.capacity);
        // A shrink writes the blocks that it moves a second time.
        let moved = space.bytes.min(from.saturating_sub(to));
        self.check_free(space.bytes + metadata + moved, "a temporary copy of its data")?;
        let file = create_file(&draft)?;
        self.directory.run("e2image", &[&"-ra", &IMAGE, &DRAFT])?;
        // The journal of a much larger file system would take most of the new size.
        let has_new_journal = to <= from / 4;
        if has_new_journal {
            self.directory.run("tune2fs", &[&"-O", &"^has_journal", &DRAFT])?;
        }
        // Exit code 1 means that errors were corrected.
        self.directory.run_accepting(&[0, 1], "e2fsck", &[&"-fp", &DRAFT])?;
        file.set_len(from.max(to)).map_err(failure("extend", &draft))?;
        let advise = |reason: String| {
            if to >= from {
                return reason;
            }
            format!(
                "its {} MiB of data and the file system's metadata do not fit into {} MiB; delete \
                 some data, or shrink it by less: {reason}",
                space.bytes.div_ceil(MEGABYTE),
                to / MEGABYTE
            )
        };
        // `-f` skips an estimate that refuses many sizes that fit. Only the draft is at risk.
        let blocks = (to / BLOCK_BYTES).to_string();
        self.directory.run("resize2fs", &[&"-f", &DRAFT, &blocks]).map_err(advise)?;
        file.set_len(to).map_err(failure("truncate", &draft))?;
        if has_new_journal {
            self.directory.run("tune2fs", &[&"-j", &DRAFT]).map_err(advise)?;
        }
        self.directory.run("e2fsck", &[&"-fn", &DRAFT])?;
        self.commit_draft()
    }

    fn commit_draft(&self) -> Result<(), String> {
        let draft = self.draft();
        failpoint::pass("a draft is complete");
        durable::rename(&draft, self.path()).map_err(failure("rename", &draft))?;
        failpoint::pass("a draft is the image");
        Ok(())
    }

    fn check_free(&self, needed: u64, purpose: &str) -> Result<(), String> {
        let free = Space::at(&self.directory.path, 0)?.available_bytes;
        if needed.saturating_add(MARGIN_BYTES) <= free {
            return Ok(());
        }
        Err(format!(
            "{purpose} needs {} MiB, and the disk has {} MiB free; free space on it",
            needed.saturating_add(MARGIN_BYTES).div_ceil(MEGABYTE),
            free / MEGABYTE
        ))
    }
}

fn whole_blocks(size: u64) -> Result<u64, String> {
    if size < BYTES_MIN {
        return Err(format!("an image must have at least {} MiB", BYTES_MIN / MEGABYTE));
    }
    Ok(size - size % BLOCK_BYTES)
}

/// Returns whether the superblock in an image or device is destroyed, or has the error flag.
fn has_errors(path: &Path) -> Result<bool, String> {
    const MAGIC_AND_STATE: u64 = SUPERBLOCK + 0x38;
    const MAGIC: [u8; 2] = [0x53, 0xef];
    const ERROR_FLAG: u8 = 2;
    let mut bytes = [0; 3];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut bytes, MAGIC_AND_STATE));
    read.map_err(failure("read", path))?;
    let [magic @ .., state] = bytes;
    Ok(magic != MAGIC || state & ERROR_FLAG != 0)
}

fn needs_operator(image: &Path, reason: &str) -> String {
    format!(
        "its file system is damaged; save a copy of the image, then run `e2fsck -f {}` ({reason})",
        image.display()
    )
}

/// Reads the size of an unmounted ext4 file system from its superblock.
fn file_system_bytes(image: &File) -> std::io::Result<u64> {
    const BLOCKS_COUNT_LO: u64 = SUPERBLOCK + 0x4;
    const BLOCKS_COUNT_HI: u64 = SUPERBLOCK + 0x150;
    let word = |offset| {
        let mut bytes = [0; 4];
        image.read_exact_at(&mut bytes, offset).map(|()| u64::from(u32::from_le_bytes(bytes)))
    };
    Ok(((word(BLOCKS_COUNT_HI)? << 32) | word(BLOCKS_COUNT_LO)?).saturating_mul(BLOCK_BYTES))
}

/// Durably reserves the first `size` bytes of a file. On a disk that cannot, the file is sparse.
fn allocate(file: &File, size: u64) -> std::io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, size) {
        Err(Errno::OPNOTSUPP) => file.set_len(size)?,
        allocated => allocated?,
    }
    file.sync_all()
}

fn create_file(path: &Path) -> Result<File, String> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(failure("create", path))
}

fn open_file(path: &Path) -> Result<File, String> {
    File::options().read(true).write(true).open(path).map_err(failure("open", path))
}

fn remove_file(path: &Path) -> Result<(), String> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failure("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}
