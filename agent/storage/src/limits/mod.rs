//! The mechanisms that make a volume's size a hard limit. Both run system tools, because loop
//! devices, ext4 and project quotas have no safe library interface.
//!
//! - `image.rs`: an ext4 image on a loop device
//! - `quota.rs`: an XFS project quota
//! - `tools.rs`: runs the tools
//!
//! Errors are reasons for the user. `volumes/enforcement.rs` decides when each step runs.

pub mod image;
pub(super) mod quota;
pub mod tools;

use std::ops::RangeInclusive;
use std::path::Path;

use serde::{Deserialize, Serialize};

use agent_protocol::usage::MEGABYTE;

pub(super) use self::tools::{IfLocked, LockedDirectory, run_in};

/// The hard limit that new volumes on ROOT and PATH disks get. Existing volumes keep theirs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum VolumeEnforcement {
    /// Volumes are plain directories.
    #[default]
    None,
    /// Volumes are ext4 images.
    Image,
    /// Volumes are directories with an XFS project quota, whose ids come from this range.
    Quota(RangeInclusive<u32>),
}

/// The hard limit of one volume. It is chosen at CREATE and stored in the volume's stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Limit {
    /// The volume's directory holds an image, and the data is inside that.
    Image,
    /// The volume's directory belongs to the project with this id.
    Quota(u32),
}

/// The usage of a file system or project, as the kernel accounts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub bytes: u64,
    pub inodes: u64,
    pub(crate) available_bytes: u64,
    pub(crate) available_inodes: u64,
    /// The total of bytes, including any that are reserved.
    pub capacity: u64,
}

impl Space {
    /// Reads the figures at `path`, without the `own_inodes` that an empty volume has.
    fn at(path: &Path, own_inodes: u64) -> Result<Self, String> {
        let found = rustix::fs::statvfs(path).map_err(failure("inspect", path))?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Self {
            bytes: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            inodes: found.f_files.saturating_sub(found.f_ffree).saturating_sub(own_inodes),
            available_bytes: bytes(found.f_bavail),
            available_inodes: found.f_favail,
            capacity: bytes(found.f_blocks),
        })
    }

    /// Fails if the data needs more than `size` bytes.
    fn check_fits(self, size: u64) -> Result<(), String> {
        if self.bytes <= size {
            return Ok(());
        }
        Err(format!(
            "it holds {} MiB, which do not fit into {} MiB; delete some of its data, or shrink \
             it by less",
            self.bytes.div_ceil(MEGABYTE),
            size / MEGABYTE
        ))
    }
}

/// Returns a function that describes a failed action on `path`.
fn failure<E: Into<std::io::Error>>(action: &str, path: &Path) -> impl Fn(E) -> String {
    move |error| format!("cannot {action} {}: {}", path.display(), error.into())
}
