//! Checks CREATE and DESTROY against an agent's existing volumes, and computes its available
//! resources. `conversion.rs` checks amounts.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::operation::Operation;
use crate::resource::Resource;
use crate::set::Resources;
use crate::types::id::VolumeId;
use crate::types::role::Role;
use crate::types::truncate;

/// A conflict between an operation and the agent's volumes.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum VolumeConflict {
    /// CREATE of a volume id that already exists for the role.
    #[error(
        "volumes[{index}]: persistence ID '{}' is not unique: the agent has one for the role '{}'",
        truncate::text(id.as_str()), truncate::text(role.as_str())
    )]
    Exists {
        /// Position in the request.
        index: usize,
        /// The reservation role.
        role: Role,
        /// The duplicate id.
        id: VolumeId,
    },
    /// DESTROY of a volume that does not exist.
    #[error("Persistent volumes not found: volumes[{index}] is {}", truncate::resource(volume))]
    NotFound {
        /// Position in the request.
        index: usize,
        /// The requested volume.
        volume: Box<Resource>,
    },
    /// DESTROY of a volume that is in use.
    #[error("Persistent volumes in use: volumes[{index}] is {}", truncate::resource(volume))]
    InUse {
        /// Position in the request.
        index: usize,
        /// The volume in use.
        volume: Box<Resource>,
    },
}

impl Operation {
    /// Checks the operation's volumes against the agent's. CREATE compares only role and id, so an
    /// identical shared volume is a duplicate too. `used` holds the resources of live tasks and
    /// executors. All arguments must be unallocated.
    ///
    /// # Errors
    /// Returns the first conflict.
    pub fn volume_conflict(
        &self,
        total: &Resources,
        used: &Resources,
    ) -> Result<(), VolumeConflict> {
        match self {
            Self::Create { volumes } => check_each(volumes, |index, volume| {
                match volume.reservation_role().zip(volume.volume_id()) {
                    Some((role, id)) if total.find_volume(role, id).is_some() => {
                        Err(VolumeConflict::Exists { index, role: role.clone(), id: id.clone() })
                    }
                    Some(_) | None => Ok(()),
                }
            }),
            Self::Destroy { volumes } => {
                check_each(volumes, |index, volume| {
                    if total.contains_one(volume) {
                        return Ok(());
                    }
                    Err(VolumeConflict::NotFound { index, volume: Box::new(volume.clone()) })
                })?;
                check_each(volumes, |index, volume| {
                    if !used.contains_one(volume) {
                        return Ok(());
                    }
                    Err(VolumeConflict::InUse { index, volume: Box::new(volume.clone()) })
                })
            }
            Self::Reserve { .. }
            | Self::Unreserve { .. }
            | Self::Grow { .. }
            | Self::Shrink { .. }
            | Self::Launch(_) => Ok(()),
        }
    }
}

fn check_each(
    volumes: &[Resource],
    check: impl Fn(usize, &Resource) -> Result<(), VolumeConflict>,
) -> Result<(), VolumeConflict> {
    volumes.iter().enumerate().try_for_each(|(index, volume)| check(index, volume))
}

impl Resources {
    /// Returns the resources left after subtracting `used`. Shared volumes stay available.
    #[must_use]
    pub fn available(&self, used: &Self) -> Self {
        let mut available = self.clone();
        available.subtract_all(&used.filter(|resource| !resource.shared));
        available
    }
}
