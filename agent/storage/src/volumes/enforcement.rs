//! Applies hard limits through a volume's life: at CREATE, at each start and check, at a resize and
//! at DESTROY. The limit is recorded in the volume's stamp, where no task or archive can forge it,
//! and does not follow later changes of the agent's flags.

use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use agent_core::event::{Marker, VolumeRecord, VolumeResize};
use rustix::io::Errno;
use rustix::mount::UnmountFlags;
use tracing::{info, warn};

use agent_protocol::usage::{Enforcement, size_bytes};
use resources::resource::volume_path::volume_path;
use resources::resource::{DiskSourceKind, Resource};
use resources::types::id::Seq;

use super::deletion::{Files, Reason, remove_volume_files};
use super::directory::{IfMissing, marker_of, open_parent};
use super::stamp::{StampedDirectory, Verdict};
use super::{VolumeLocation, Volumes, name_of, root_of};
use crate::health;
use crate::limits::VolumeEnforcement;
use crate::limits::image::{self, Image};
use crate::limits::{IfLocked, Limit, LockedDirectory, Space, quota};

/// The directory of the mount points of all images, relative to the work directory.
const MOUNTS: &str = "volumes/mounts";

/// Checks that the host supports `enforcement` on the `declared` disks. The error names the flag.
pub fn probe(
    enforcement: &VolumeEnforcement,
    work_dir: &Path,
    declared: &[Resource],
) -> Result<(), String> {
    match enforcement {
        VolumeEnforcement::None => Ok(()),
        VolumeEnforcement::Image => {
            image::probe().map_err(|reason| format!("--volume-enforcement=image: {reason}"))
        }
        VolumeEnforcement::Quota(_) => {
            let mut disks = declared.iter().filter(|resource| resource.name == "disk");
            let probed = disks.try_for_each(|disk| match root_of(work_dir, disk) {
                None => quota::probe(work_dir),
                // A failed disk must not keep the agent from serving the others.
                Some((DiskSourceKind::Path, root)) => quota::probe(&root)
                    .or_else(|reason| health::failure(&root).map(drop).ok_or(reason)),
                Some(_) => Ok(()),
            });
            probed.map_err(|reason| format!("--isolation=disk/xfs: {reason}"))
        }
    }
}

/// Returns the paths that [`Volumes::path_of`] can give for a volume, without accessing the disk.
pub fn possible_paths(work_dir: &Path, volume: &Resource) -> Vec<PathBuf> {
    let directory = work_dir.to_str().and_then(|work_dir| volume_path(work_dir, volume));
    let in_image = volume.reservation_role().zip(volume.volume_id()).map(|(role, id)| {
        image::data_below(&work_dir.join(MOUNTS).join(role.directory_name()).join(id.as_str()))
    });
    directory.map(PathBuf::from).into_iter().chain(in_image).collect()
}

impl Volumes {
    /// Sets the limit that new volumes get.
    pub fn with_enforcement(self, enforcement: VolumeEnforcement) -> Self {
        Self { enforcement, ..self }
    }

    /// Returns the directory with a volume's data. Fails if the volume is an image that is not
    /// mounted.
    pub fn path_of(&self, volume: &Resource) -> Result<PathBuf, String> {
        let location = self.locate(volume)?;
        let path = location.path();
        match limit_at(&location)? {
            Some(Limit::Image) => image::data_path(&path, &self.mount_point(&location))
                .ok_or_else(|| format!("{}: its image is not mounted", path.display())),
            Some(Limit::Quota(_)) | None => Ok(path),
        }
    }

    /// Returns the kernel's figures for a volume whose hard limit is in force.
    pub fn space_of(&self, volume: &Resource) -> Option<(Enforcement, Space)> {
        let limit = limit_at(&self.locate(volume).ok()?).ok()??;
        let path = self.path_of(volume).ok()?;
        match limit {
            Limit::Image => Some((Enforcement::Image, image::space(&path).ok()?)),
            Limit::Quota(_) => Some((Enforcement::Quota, quota::space(&path, size_bytes(volume))?)),
        }
    }

    /// Applies a GROW_VOLUME or SHRINK_VOLUME to the volume's limit, if it has one. The error is
    /// the reason for the user.
    pub fn resize(&self, resize: &VolumeResize) -> Result<(), String> {
        let VolumeResize { volume, record, bytes, is_replayed } = resize;
        let failed = |reason: String| format!("cannot resize volume {}: {reason}", name_of(volume));
        let location = self.locate(volume).map_err(failed)?;
        let found = record.and_then(|record| {
            let directory = location.open().ok()?;
            let (found, verdict) = self.identify(volume, &record, &location, &directory).ok()?;
            (verdict == Verdict::Same).then(|| (found.limit(), directory))
        });
        let from = size_bytes(volume);
        let resized = match found {
            Some((None, _)) => return Ok(()),
            Some((Some(Limit::Image), directory)) => {
                self.image(&location, directory).and_then(|image| image.resize(from, *bytes))
            }
            Some((Some(Limit::Quota(project)), _)) => {
                quota::resize(&location.path(), project, from, *bytes)
            }
            // A later order of the interrupted batch may have destroyed the volume.
            None if *is_replayed || self.enforcement == VolumeEnforcement::None => return Ok(()),
            None => Err("it is unavailable; bring its directory back first".to_owned()),
        };
        resized.map_err(failed)?;
        info!(volume = name_of(volume), bytes, "volume resized");
        Ok(())
    }

    /// Unmounts the images of volumes that no task uses, so that a stopped agent does not keep its
    /// disks busy.
    pub fn unmount_unused(&self, unused: &[Resource]) {
        for location in unused.iter().filter_map(|volume| self.locate(volume).ok()) {
            self.unmount(&location, UnmountFlags::empty());
        }
    }

    pub(super) fn unmount(&self, location: &VolumeLocation, flags: UnmountFlags) {
        if matches!(location, VolumeLocation::Directory { .. })
            && let Err(reason) = image::unmount(&self.mount_point(location), flags)
        {
            warn!(reason, "the image of a volume stays mounted");
        }
    }

    /// Chooses the limit of a new volume, and sets it if it is a quota. An image is built later,
    /// once the stamp says that the directory holds one.
    pub(super) fn new_limit(
        &self,
        location: &VolumeLocation,
        size: u64,
        is_empty: bool,
    ) -> Result<Option<Limit>, String> {
        match (&self.enforcement, location) {
            // A MOUNT disk is its own limit.
            (VolumeEnforcement::None, _) | (_, VolumeLocation::Mount(_)) => Ok(None),
            (VolumeEnforcement::Image, _) if is_empty => Ok(Some(Limit::Image)),
            (VolumeEnforcement::Image, _) => Err(
                "the directory holds files, and an image starts empty; move them away, and copy \
                 them into the volume once it exists"
                    .to_owned(),
            ),
            (VolumeEnforcement::Quota(range), _) => {
                let directory = location.path();
                let project = quota::unused_project(&directory, range.clone())?;
                if let Err(reason) = quota::assign(&directory, project, size) {
                    release_project(&directory, project);
                    return Err(reason);
                }
                Ok(Some(Limit::Quota(project)))
            }
        }
    }

    /// Builds or mounts the image of a new volume. Returns whether it is new.
    pub(super) fn provide_image(
        &self,
        seq: Seq,
        location: &VolumeLocation,
        size: u64,
    ) -> Result<bool, String> {
        if limit_at(location)? != Some(Limit::Image) {
            return Err("its stamp cannot be written".to_owned());
        }
        let image = self.image(location, open(location)?)?;
        if image.exists() {
            return image.mount().map(|_| false);
        }
        let made = image.create(size).map(|()| true);
        made.or_else(|reason| remove_new_image(seq, location, &image).and(Err(reason)))
    }

    /// Undoes a limit that a failed CREATE has set.
    pub(super) fn remove_new_limit(&self, seq: Seq, location: &VolumeLocation, limit: Limit) {
        let removed = open(location).and_then(|directory| match limit {
            Limit::Image => remove_new_image(seq, location, &self.image(location, directory)?),
            Limit::Quota(project) => quota::release(&location.path(), project),
        });
        if let Err(reason) = removed {
            warn!(reason, "cannot remove the limit of a failed CREATE");
        }
    }

    /// Puts a limit back in force at startup: waits for a tool that the previous agent left
    /// running, or assigns the project again after a restore.
    pub(super) fn restore_limit(&self, volume: &Resource, location: &VolumeLocation, limit: Limit) {
        let (path, size) = (location.path(), size_bytes(volume));
        let restored = open(location).and_then(|directory| match limit {
            Limit::Image => self.image(location, directory).map(drop),
            Limit::Quota(_) if quota::space(&path, size).is_some() => Ok(()),
            Limit::Quota(project) => quota::assign(&path, project, size),
        });
        if let Err(reason) = restored {
            warn!(volume = name_of(volume), reason, "cannot restore the volume's hard limit");
        }
    }

    /// Mounts a volume's image unless it is mounted, or is being changed by an order.
    pub(super) fn ensure_mounted(
        &self,
        location: &VolumeLocation,
        verified: Marker,
    ) -> Result<(), String> {
        let path = location.path();
        let locked = LockedDirectory::lock(path.clone(), open(location)?, IfLocked::Skip)?;
        let Some(directory) = locked else { return Ok(()) };
        // A DESTROY may have moved the directory before it was locked.
        if location.open().and_then(|current| marker_of(&current)) != Ok(verified) {
            return Err(format!("{}: moved during the check", path.display()));
        }
        let mounted = self.locked_image(location, directory).and_then(|image| image.mount());
        mounted
            .map(drop)
            .map_err(|reason| format!("{}: cannot mount its image: {reason}", path.display()))
    }

    /// Lifts the limit of a volume that is being destroyed. The returned lock keeps the periodic
    /// check from mounting its image again.
    pub(super) fn lift_limit(
        &self,
        volume: &Resource,
        record: Option<&VolumeRecord>,
        location: &VolumeLocation,
    ) -> Option<Image> {
        let found = record.zip(location.open().ok()).and_then(|(record, directory)| {
            let (found, verdict) = self.identify(volume, record, location, &directory).ok()?;
            Some((found.limit().filter(|_| verdict == Verdict::Same)?, directory))
        });
        let lock = match found {
            Some((Limit::Image, directory)) => self.image(location, directory).ok(),
            Some((Limit::Quota(project), _)) => {
                release_project(&location.path(), project);
                None
            }
            None => None,
        };
        // The image of an unavailable volume may be mounted too.
        self.unmount(location, UnmountFlags::DETACH);
        lock
    }

    /// Locks the image in a volume's directory.
    fn image(&self, location: &VolumeLocation, directory: OwnedFd) -> Result<Image, String> {
        let directory = LockedDirectory::lock(location.path(), directory, IfLocked::Wait)?;
        self.locked_image(location, directory.ok_or("the directory is locked")?)
    }

    fn locked_image(
        &self,
        location: &VolumeLocation,
        directory: LockedDirectory,
    ) -> Result<Image, String> {
        let mount_point = self.mount_point(location);
        open_parent(&self.work_dir, &relative_mount_point(location), IfMissing::Make)
            .map_err(|errno| format!("cannot make {}: {errno}", mount_point.display()))?;
        Ok(Image { directory, mount_point })
    }

    fn mount_point(&self, location: &VolumeLocation) -> PathBuf {
        self.work_dir.join(relative_mount_point(location))
    }
}

/// `volumes/mounts/<role>/<id>` for `volumes/roles/<role>/<id>` on any disk.
fn relative_mount_point(location: &VolumeLocation) -> PathBuf {
    let mut path = PathBuf::from(MOUNTS);
    if let VolumeLocation::Directory { relative, .. } = location {
        path.extend(relative.iter().skip(2));
    }
    path
}

/// Returns the limit of the volume at a location. A missing directory has none.
fn limit_at(location: &VolumeLocation) -> Result<Option<Limit>, String> {
    match location.open().and_then(|directory| StampedDirectory::read(location, &directory)) {
        Ok(found) => Ok(found.limit()),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(format!("cannot open {}: {errno}", location.path().display())),
    }
}

fn open(location: &VolumeLocation) -> Result<OwnedFd, String> {
    location.open().map_err(|errno| format!("cannot open {}: {errno}", location.path().display()))
}

/// Removes the image of a failed CREATE.
fn remove_new_image(seq: Seq, location: &VolumeLocation, image: &Image) -> Result<(), String> {
    image.abandon()?;
    let directory = open(location)?;
    let file = Files::Entry(directory.as_fd(), image::IMAGE.as_ref());
    remove_volume_files(file, Reason::FailedCreate(seq)).map_err(|error| {
        format!("cannot remove {}: {error}", location.path().join(image::IMAGE).display())
    })
}

fn release_project(directory: &Path, project: u32) {
    if let Err(reason) = quota::release(directory, project) {
        warn!(project, reason, "cannot remove the quota; the project id stays in use");
    }
}
