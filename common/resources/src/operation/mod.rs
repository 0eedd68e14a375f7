//! Operations on an agent's resources (see `docs/reference/operations.md`).
//!
//! A RESERVE must name the caller's principal in its top reservation. In a transaction it may name
//! any principal if the next operation is a GROW_VOLUME that adds exactly this disk.
//!
//! - `validate`: entry points and errors of stateless validation
//! - `rules`: the stateless rules
//! - `conflict`: checks against the agent's existing volumes
//! - `conversion`: the resources that each operation consumes and produces

pub mod conflict;
pub mod conversion;
pub mod rules;
pub mod validate;

use serde::{Deserialize, Serialize};

use crate::resource::Resource;
use crate::resource::value::Scalar;
use crate::task::Launch;
use crate::types::role::Role;

/// An operation that converts or uses an agent's resources. Operations that need a resource
/// provider are not supported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Pushes a dynamic reservation, or replaces the reservation stack if `source` is given.
    Reserve {
        /// The resulting resources.
        resources: Vec<Resource>,
        /// The original resources. If empty, they are `resources` without the top reservation.
        source: Vec<Resource>,
    },
    /// Pops the top reservation.
    Unreserve {
        /// Dynamically reserved resources.
        resources: Vec<Resource>,
    },
    /// Turns reserved disk into persistent volumes.
    Create {
        /// The volumes.
        volumes: Vec<Resource>,
    },
    /// Turns volumes back into reserved disk and deletes their data.
    Destroy {
        /// The volumes.
        volumes: Vec<Resource>,
    },
    /// Adds reserved disk to a volume.
    Grow {
        /// The volume at its current size.
        volume: Box<Resource>,
        /// Disk of the same reservation and source.
        addition: Box<Resource>,
    },
    /// Returns part of a volume to reserved disk.
    Shrink {
        /// The volume at its current size.
        volume: Box<Resource>,
        /// The amount to remove, which must be less than the size.
        subtract: Scalar,
    },
    /// Launches tasks (frameworks only). It uses resources without converting them.
    Launch(Box<Launch>),
}

impl Operation {
    /// Sets the allocation role on resources that lack one, as frameworks may omit it in an ACCEPT.
    #[must_use]
    pub fn allocated_to(self, role: &Role) -> Self {
        self.map(|resource| Resource {
            allocation_role: resource.allocation_role.or_else(|| Some(Box::new(role.clone()))),
            ..resource
        })
    }
    /// Strips allocation roles, so that the operation applies to an agent's total.
    #[must_use]
    pub fn unallocated(self) -> Self {
        self.map(|resource| Resource { allocation_role: None, ..resource })
    }
    fn map(self, change: impl Fn(Resource) -> Resource) -> Self {
        let map_all = |list: Vec<Resource>| list.into_iter().map(&change).collect();
        match self {
            Self::Reserve { resources, source } => {
                Self::Reserve { resources: map_all(resources), source: map_all(source) }
            }
            Self::Unreserve { resources } => Self::Unreserve { resources: map_all(resources) },
            Self::Create { volumes } => Self::Create { volumes: map_all(volumes) },
            Self::Destroy { volumes } => Self::Destroy { volumes: map_all(volumes) },
            Self::Grow { volume, addition } => {
                Self::Grow { volume: change(*volume).into(), addition: change(*addition).into() }
            }
            Self::Shrink { volume, subtract } => {
                Self::Shrink { volume: change(*volume).into(), subtract }
            }
            // A launch already stores its resources unallocated, with the role in a separate field.
            Self::Launch(launch) => Self::Launch(launch),
        }
    }
}
