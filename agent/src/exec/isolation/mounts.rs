//! Builds the mount namespace of a task.
//!
//! The sandbox and the volumes are first cloned as detached mounts. An empty file system then
//! covers the agent's directories, and the clones are attached where the task expects them. Host
//! paths are cloned after that, so that a parent of the work directory does not reveal it.
//!
//! For a user other than root, a mount point inside a host path must already exist. A volume at an
//! absolute path also disables set-user-id programs for such a user, because `sudo`, for example,
//! would trust files mounted at `/etc`. On a host without `/etc/resolv.conf`, a task outside a
//! container sees `/etc` read-only, and without the mounts below it.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use resources::task::volume_paths::LASTING_PATHS;
use rustix::fs::{CWD, FileType, StatVfsMountFlags};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags};
use rustix::thread::UnshareFlags;
use serde::{Deserialize, Serialize};

use super::context;
use crate::exec::system::owner::{Owner, PRIVATE, set_access};
use crate::exec::system::paths::{self, Missing, open_beneath};
use crate::exec::system::user::User;
use crate::storage::mounts::mount_points;

pub(super) const RESOLV_CONF: &str = "resolv.conf";
pub(super) const NSSWITCH_CONF: &str = "nsswitch.conf";
/// The directory with the socket of nscd, which would answer from the host's servers.
const NSCD: &str = "/var/run/nscd";

/// A volume and its location in the sandbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct VolumePlan {
    /// The volume's directory.
    pub(crate) source: PathBuf,
    /// The path of the link in the sandbox.
    pub(crate) target: PathBuf,
    /// Whether it may only be read.
    pub(crate) is_read_only: bool,
    /// Whether the directory goes to the user of the process.
    pub(crate) changes_owner: bool,
    /// For a shared volume, the group id through which its tasks reach it.
    #[serde(default)]
    pub(crate) group: Option<u32>,
    /// Whether the framework chose the source, which is then not a persistent volume.
    #[serde(default)]
    pub(crate) is_host_path: bool,
    /// Whether a new owner also gets the files inside, as with the volumes of services.
    #[serde(default)]
    pub(crate) hands_over_files: bool,
    /// A second mount point, in [`LASTING_PATHS`].
    #[serde(default)]
    pub(crate) lasting_path: Option<PathBuf>,
}

/// The files that replace those in a process's `/etc`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EtcFiles {
    pub(super) directory: PathBuf,
    /// The name of a container that does not share the host's.
    pub(super) hostname: Option<String>,
}

/// A volume and the place where a task sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct MountPlan {
    pub(crate) source: Source,
    /// Absolute, or relative to the sandbox. It contains no `..`.
    pub(crate) target: PathBuf,
    pub(crate) is_read_only: bool,
}

/// The content of a volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Source {
    /// A file or directory.
    Path {
        /// A sandbox, a persistent volume or a host path.
        base: PathBuf,
        /// The part below `base`, which tasks control.
        beneath: PathBuf,
        is_host: bool,
        /// Whether a missing `beneath` is created as a directory.
        is_created: bool,
    },
    /// A file with these bytes, which never reach a disk.
    Secret(Vec<u8>),
    /// The same, with a given owner and mode.
    SecretFile { bytes: Vec<u8>, owner: Owner, mode: u32 },
}

impl From<&VolumePlan> for MountPlan {
    fn from(plan: &VolumePlan) -> Self {
        let source = Source::Path {
            base: plan.source.clone(),
            beneath: PathBuf::new(),
            is_host: plan.is_host_path,
            is_created: !plan.is_read_only,
        };
        let target = plan.target.file_name().unwrap_or_default().into();
        Self { source, target, is_read_only: plan.is_read_only }
    }
}

impl VolumePlan {
    /// Returns the mounts that repeat this volume at its lasting path, with those inside it.
    pub(crate) fn lasting_mounts(&self, all: &[MountPlan]) -> Vec<MountPlan> {
        let Some(lasting) = &self.lasting_path else { return Vec::new() };
        let places: Vec<&Path> =
            all.iter().filter(|it| it.shows(self)).map(|it| &*it.target).collect();
        let inner = all.iter().filter(|it| !it.shows(self)).filter_map(|mount| {
            let rest = places.iter().find_map(|place| mount.target.strip_prefix(place).ok())?;
            Some(MountPlan { target: lasting.join(rest), ..mount.clone() })
        });
        inner.chain([MountPlan { target: lasting.clone(), ..self.into() }]).collect()
    }
}

impl MountPlan {
    /// Returns whether this mounts the whole of a volume.
    pub(crate) fn shows(&self, volume: &VolumePlan) -> bool {
        let Source::Path { base, beneath, .. } = &self.source else { return false };
        *base == volume.source && beneath.as_os_str().is_empty()
    }

    pub(crate) fn is_host(&self) -> bool {
        matches!(self.source, Source::Path { is_host: true, .. })
    }

    /// Returns a function that names this volume in an error.
    pub(crate) fn failure(&self) -> impl FnOnce(io::Error) -> io::Error {
        move |error| io::Error::other(format!("volume '{}': {error}", self.target.display()))
    }
}

/// The file system of one task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Namespace {
    /// The agent's directories.
    pub(crate) hidden: Vec<PathBuf>,
    pub(crate) sandbox: PathBuf,
    /// Sorted by target, so that each comes after those that contain it.
    pub(crate) mounts: Vec<MountPlan>,
    /// The task's user.
    pub(crate) user: User,
    /// The allowed host paths; `None` allows all.
    pub(crate) host_paths: Option<Vec<PathBuf>>,
    #[serde(default)]
    pub(crate) dns: Option<EtcFiles>,
}

/// The detached mounts of a namespace whose hidden directories are covered.
struct Detached<'a> {
    sandbox: OwnedFd,
    volumes: Vec<(&'a MountPlan, OwnedFd)>,
    covers: Vec<OwnedFd>,
}

impl Namespace {
    /// Moves the calling thread into this namespace, on the host's root file system.
    pub(super) fn enter(&self) -> io::Result<()> {
        unshare()?;
        self.dns.iter().try_for_each(|files| mount_etc(&files.directory))?;
        let Detached { sandbox, volumes, mut covers } = self.detach()?;
        let is_lasting =
            |plan: &MountPlan| plan.target.starts_with(LASTING_PATHS) && !plan.is_host();
        let (lasting, volumes): (Vec<_>, Vec<_>) =
            volumes.iter().partition(|(plan, _)| is_lasting(plan));
        if !lasting.is_empty() {
            covers.push(cover(Path::new(LASTING_PATHS))?);
        }
        for (plan, tree) in lasting {
            let creator = Some(self.user.owner());
            attach_volume(plan, tree, Path::new("/"), &plan.target, creator)
                .map_err(plan.failure())?;
        }
        let (absolute, relative): (Vec<_>, Vec<_>) =
            volumes.into_iter().partition(|(plan, _)| plan.target.is_absolute());
        // A set-user-id program would trust the task's files at a path such as `/etc`.
        if !absolute.is_empty() && self.user.owner().uid != 0 {
            rustix::thread::set_no_new_privs(true)?;
        }
        // These come first, because one of them may be a parent of the sandbox, such as `/tmp`.
        for (plan, tree) in absolute {
            self.attach_on_host(plan, tree).map_err(plan.failure())?;
        }
        attach(&sandbox, Path::new("/"), &self.sandbox, Some(Owner::agent()))?;
        for (plan, tree) in relative {
            attach_volume(plan, tree, &self.sandbox, &plan.target, self.creator(plan))
                .map_err(plan.failure())?;
        }
        covers.iter().try_for_each(make_read_only)
    }

    /// Attaches the sandbox and the volumes below `bundle`, for a container runtime to bind them.
    /// The calling thread must be in a namespace of its own. Returns each path with its target; the
    /// target of the sandbox is `inside`.
    pub(super) fn stage(
        &self,
        bundle: &Path,
        inside: &Path,
    ) -> io::Result<Vec<(PathBuf, PathBuf)>> {
        let bundle_tree = clone_path(bundle)?;
        let Detached { sandbox, volumes, .. } = self.detach()?;
        let agent = Some(Owner::agent());
        attach(&bundle_tree, Path::new("/"), bundle, agent)?;
        attach(&sandbox, bundle, Path::new("sandbox"), agent)?;
        let sandbox = bundle.join("sandbox");
        let mut staged = vec![(sandbox.clone(), inside.to_owned())];
        for (index, (plan, tree)) in volumes.iter().enumerate() {
            if plan.target.is_absolute() {
                let name = PathBuf::from(format!("volume-{index}"));
                attach_volume(plan, tree, bundle, &name, agent).map_err(plan.failure())?;
                staged.push((bundle.join(name), plan.target.clone()));
            } else {
                attach_volume(plan, tree, &sandbox, &plan.target, self.creator(plan))
                    .map_err(plan.failure())?;
            }
        }
        staged.sort_by(|left, right| left.1.cmp(&right.1));
        Ok(staged)
    }

    fn detach(&self) -> io::Result<Detached<'_>> {
        let sandbox = clone_path(&self.sandbox)?;
        let is_hidden =
            |plan: &&MountPlan| matches!(plan.source, Source::Path { is_host: false, .. });
        let mut volumes = Vec::new();
        for (index, plan) in self.mounts.iter().enumerate().filter(|(_, plan)| is_hidden(plan)) {
            volumes.push((plan, self.clone_source(plan, index).map_err(plan.failure())?));
        }
        for plan in &self.mounts {
            self.check_host_path(plan).map_err(plan.failure())?;
        }
        let existing = self.hidden.iter().filter(|directory| directory.is_dir());
        let covers = existing.map(|directory| cover(directory)).collect::<io::Result<_>>()?;
        for (index, plan) in self.mounts.iter().enumerate().filter(|(_, plan)| !is_hidden(plan)) {
            volumes.push((plan, self.clone_source(plan, index).map_err(plan.failure())?));
        }
        volumes.sort_by(|left, right| left.0.target.cmp(&right.0.target));
        Ok(Detached { sandbox, volumes, covers })
    }

    /// Returns the innermost volume that contains the mount point of another.
    fn around(&self, plan: &MountPlan) -> Option<&MountPlan> {
        self.mounts
            .iter()
            .rfind(|it| it.target != plan.target && plan.target.starts_with(&it.target))
    }

    /// Returns the owner for a missing mount point. Only root gets one inside a host path.
    fn creator(&self, plan: &MountPlan) -> Option<Owner> {
        let is_on_host = self.around(plan).is_some_and(MountPlan::is_host);
        Some(self.user.owner()).filter(|owner| owner.uid == 0 || !is_on_host)
    }

    fn check_host_path(&self, plan: &MountPlan) -> io::Result<()> {
        // A container runtime would create the mount point, as root.
        if let Some(around) = self.around(plan).filter(|_| self.creator(plan).is_none())
            && let Source::Path { base, beneath, .. } = &around.source
            && let Ok(rest) = plan.target.strip_prefix(&around.target)
        {
            open_host_path(base, &beneath.join(rest), &self.user, None)?;
        }
        let Source::Path { base, is_host: true, .. } = &plan.source else { return Ok(()) };
        let real = fs::canonicalize(base).map_err(context("find the host path", base))?;
        match self.hidden.iter().find(|hidden| real.starts_with(hidden)) {
            None => Ok(()),
            Some(hidden) => Err(io::Error::other(format!(
                "the host path {} is inside {}, which the agent hides from tasks",
                base.display(),
                hidden.display()
            ))),
        }
    }

    fn clone_source(&self, plan: &MountPlan, index: usize) -> io::Result<OwnedFd> {
        match &plan.source {
            Source::Path { base, beneath, is_host: true, .. } => {
                clone(&open_host_path(base, beneath, &self.user, self.host_paths.as_deref())?)
            }
            Source::Path { base, beneath, is_created, .. } => {
                let missing =
                    if *is_created { Missing::Directory(self.user.owner()) } else { Missing::Fail };
                clone(&open_beneath(base, beneath, missing)?)
            }
            Source::Secret(bytes) => {
                let mode = if plan.is_read_only { 0o400 } else { 0o600 };
                self.clone_secret(index, bytes, self.user.owner(), mode)
            }
            Source::SecretFile { bytes, owner, mode } => {
                self.clone_secret(index, bytes, *owner, *mode)
            }
        }
    }

    fn clone_secret(
        &self,
        index: usize,
        bytes: &[u8],
        owner: Owner,
        mode: u32,
    ) -> io::Result<OwnedFd> {
        // The cover is in memory and belongs to this namespace alone.
        let cover = self.hidden.iter().find(|hidden| self.sandbox.starts_with(hidden));
        let cover = cover.ok_or_else(|| io::Error::other("the sandbox is not hidden"))?;
        let directory = cover.join(".secrets");
        DirBuilder::new().recursive(true).mode(PRIVATE).create(&directory)?;
        let file = directory.join(index.to_string());
        fs::write(&file, bytes)?;
        set_access(&file, owner, mode)?;
        clone_path(&file)
    }

    /// Attaches a volume at an absolute path. Nothing is created on the host's file system.
    fn attach_on_host(&self, plan: &MountPlan, tree: &OwnedFd) -> io::Result<()> {
        if self.hidden.iter().any(|hidden| plan.target.starts_with(hidden)) {
            return Err(io::Error::other("the container path is inside the agent's directories"));
        }
        let creator =
            self.around(plan).filter(|around| !around.is_host()).map(|_| self.user.owner());
        attach_volume(plan, tree, Path::new("/"), &plan.target, creator).map_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                return error;
            }
            io::Error::other("without an image, an absolute container path must exist on the host")
        })
    }
}

/// Opens a host path with the rights of the task's user, if it lies within an `allowed` path.
pub(crate) fn open_host_path(
    base: &Path,
    beneath: &Path,
    user: &User,
    allowed: Option<&[PathBuf]>,
) -> io::Result<OwnedFd> {
    let opened = user.run_as(|| open_beneath(base, beneath, Missing::Fail))?;
    // The path of the open file, so that no link can be swapped after the check.
    let real = fs::read_link(paths::link_to(&opened))?;
    let contains = |path: &PathBuf| fs::canonicalize(path).is_ok_and(|it| real.starts_with(it));
    if allowed.is_some_and(|allowed| !allowed.iter().any(contains)) {
        let real = real.display();
        return Err(io::Error::other(format!(
            "the host path {real} is not in the agent's --allowed-host-paths"
        )));
    }
    Ok(opened)
}

/// Moves the calling thread into a copy of its mount namespace. Later mounts of the host propagate
/// into the copy, but none the other way.
pub(crate) fn unshare() -> io::Result<()> {
    #[expect(deprecated, reason = "it is unsafe for file descriptors only, which stay shared")]
    let unshared = rustix::thread::unshare(UnshareFlags::NEWNS);
    let flags = MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC;
    let changed = unshared.and_then(|()| rustix::mount::mount_change("/", flags));
    changed.map_err(|errno| io::Error::other(format!("cannot create a mount namespace: {errno}")))
}

/// Moves the calling thread into an existing mount namespace.
pub(super) fn join(namespace: &fs::File) -> io::Result<()> {
    use std::os::fd::AsFd as _;
    // The kernel refuses a thread that shares its working directory with others.
    #[expect(deprecated, reason = "it is unsafe for file descriptors only, which stay shared")]
    let unshared = rustix::thread::unshare(UnshareFlags::FS);
    unshared?;
    Ok(rustix::thread::move_into_link_name_space(namespace.as_fd(), None)?)
}

/// Returns a detached copy of the mounts at and below a trusted path.
pub(super) fn clone_path(path: &Path) -> io::Result<OwnedFd> {
    clone(&paths::open(path)?).map_err(context("bind", path))
}

fn clone(source: &OwnedFd) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let flags = flags | OpenTreeFlags::AT_EMPTY_PATH | OpenTreeFlags::AT_RECURSIVE;
    Ok(rustix::mount::open_tree(source, "", flags)?)
}

/// Mounts an empty file system over a directory, and opens it.
pub(super) fn cover(directory: &Path) -> io::Result<OwnedFd> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    rustix::mount::mount("tmpfs", directory, "tmpfs", flags, c"mode=755")
        .map_err(context("cover", directory))?;
    paths::open(directory)
}

/// Attaches a detached mount. With a `creator`, a missing mount point is created for that owner.
pub(super) fn attach(
    tree: &OwnedFd,
    base: &Path,
    path: &Path,
    creator: Option<Owner>,
) -> io::Result<()> {
    let is_directory = paths::file_type(tree)? == FileType::Directory;
    let missing = match creator {
        None => Missing::Fail,
        Some(owner) if is_directory => Missing::Directory(owner),
        Some(owner) => Missing::File(owner),
    };
    let target = open_beneath(base, path, missing)?;
    if (paths::file_type(&target)? == FileType::Directory) != is_directory {
        let (found, wanted) =
            if is_directory { ("file", "directory") } else { ("directory", "file") };
        return Err(io::Error::other(format!("the mount point is a {found}, not a {wanted}")));
    }
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    rustix::mount::move_mount(tree, "", &target, "", flags).map_err(context("mount on", path))
}

fn attach_volume(
    plan: &MountPlan,
    tree: &OwnedFd,
    base: &Path,
    path: &Path,
    creator: Option<Owner>,
) -> io::Result<()> {
    attach(tree, base, path, creator)?;
    if !plan.is_read_only {
        return Ok(());
    }
    make_read_only(tree)?;
    if plan.is_host() {
        // A remount does not reach the mounts below.
        let top = base.join(path);
        for below in mount_points()?.iter().filter(|it| it.starts_with(&top) && **it != top) {
            match paths::open(below).and_then(|mount| make_read_only(&mount)) {
                // It is one of the mounts that the volume covers.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) if error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => {}
                changed => changed?,
            }
        }
    }
    Ok(())
}

/// Makes an attached mount read-only and keeps its other restrictions. May change the working
/// directory.
pub(super) fn make_read_only(mount: &OwnedFd) -> io::Result<()> {
    let found = rustix::fs::fstatvfs(mount)?.f_flag;
    let mut flags = MountFlags::BIND | MountFlags::RDONLY;
    flags.set(MountFlags::NOSUID, found.contains(StatVfsMountFlags::NOSUID));
    flags.set(MountFlags::NODEV, found.contains(StatVfsMountFlags::NODEV));
    flags.set(MountFlags::NOEXEC, found.contains(StatVfsMountFlags::NOEXEC));
    // The `/proc` of a container does not show this process, so it is used for files only.
    let path = match rustix::process::fchdir(mount) {
        Ok(()) => ".".to_owned(),
        Err(_) => format!("/proc/self/fd/{}", mount.as_raw_fd()),
    };
    Ok(rustix::mount::mount_remount(path.as_str(), flags, "")?)
}

/// Returns whether a mount of `tree`'s directory is at `path` already.
pub(super) fn is_attached(tree: &OwnedFd, path: &Path) -> io::Result<bool> {
    let source = rustix::fs::fstat(tree)?;
    let found = rustix::fs::statat(CWD, path, rustix::fs::AtFlags::SYMLINK_NOFOLLOW);
    Ok(found.is_ok_and(|found| (found.st_dev, found.st_ino) == (source.st_dev, source.st_ino)))
}

/// Returns a detached mount of each file in `etc`, with its target.
pub(super) fn detach_etc(etc: &Path) -> io::Result<Vec<(OwnedFd, PathBuf)>> {
    let names = [RESOLV_CONF, NSSWITCH_CONF].into_iter().filter(|it| etc.join(it).exists());
    names.map(|it| Ok((clone_path(&etc.join(it))?, Path::new("/etc").join(it)))).collect()
}

/// Mounts a file. A link is covered and not followed, since its target may be missing or replaced.
pub(super) fn attach_etc((file, target): &(OwnedFd, PathBuf)) -> io::Result<()> {
    rustix::mount::move_mount(file, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
        .map_err(context("mount on", target))
}

/// Mounts the files in `etc` over the host's. The calling thread must have its own namespace.
pub(super) fn mount_etc(etc: &Path) -> io::Result<()> {
    if Path::new(NSCD).is_dir() {
        cover(Path::new(NSCD))?;
    }
    if identity(&Path::new("/etc").join(RESOLV_CONF)).is_some() {
        return detach_etc(etc)?.iter().try_for_each(attach_etc);
    }
    // There is no mount point, and none may be created on the host.
    let layer = paths::open(etc)?;
    let options = format!("lowerdir={}:/etc", paths::link_to(&layer).display());
    let options = std::ffi::CString::new(options)?;
    rustix::mount::mount("overlay", "/etc", "overlay", MountFlags::RDONLY, options.as_c_str())
        .map_err(context("add the missing resolv.conf to", Path::new("/etc")))
}

/// Tells files apart, also if an inode number is reused.
pub(super) fn identity(path: &Path) -> Option<(u64, u64, i64, i64)> {
    fs::symlink_metadata(path).ok().map(|it| (it.dev(), it.ino(), it.ctime(), it.ctime_nsec()))
}
