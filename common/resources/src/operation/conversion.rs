//! The resources that each operation consumes and produces, and their atomic application to a set.
//! Master and agent share this code, so they compute the same totals.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::operation::Operation;
use crate::resource::value::Value;
use crate::resource::{Reservation, ReservationKind, Resource};
use crate::set::Resources;
use crate::set::delta::{Delta, DeltaBuilder};
use crate::set::reverse_diff::ReverseDiff;
use crate::types::truncate;

/// One step of an operation: the set must contain `consumed`, which becomes `converted`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conversion {
    /// The resources removed.
    pub consumed: Vec<Resource>,
    /// The resources added.
    pub converted: Vec<Resource>,
}

/// An operation that cannot be applied to a set.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ConversionError {
    /// The set lacks a consumed resource.
    #[error(
        "insufficient resources: wanted {}, available {}",
        truncate::resource(wanted), describe_available(available.as_deref())
    )]
    Insufficient {
        /// The missing resource.
        wanted: Box<Resource>,
        /// The closest match in the set: a smaller amount, or the stored volume.
        available: Option<Box<Resource>>,
    },
    /// A destroyed volume has further shares or copies.
    #[error(
        "persistent volume {} cannot be removed: {shares} more shares are out",
        truncate::resource(volume)
    )]
    SharesRemain {
        /// The volume.
        volume: Box<Resource>,
        /// Shares that would be left.
        shares: u64,
    },
    /// GROW_VOLUME or SHRINK_VOLUME on a resource provider's volume.
    #[error(
        "volume {} belongs to a resource provider, which cannot resize it",
        truncate::resource(volume)
    )]
    ProviderUnsupported {
        /// The volume.
        volume: Box<Resource>,
    },
    /// The operation would change a total quantity.
    #[error("operation changes the quantity of '{}'", truncate::text(name))]
    NotConserved {
        /// The resource name.
        name: String,
    },
}

fn describe_available(available: Option<&Resource>) -> String {
    available.map_or_else(|| "none".to_owned(), |resource| truncate::resource(resource).to_string())
}

/// Checkpointed resources that do not fit the declared resources.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum CheckpointMismatch {
    /// The resource is of a kind that is never checkpointed.
    #[error("unexpected checkpointed resource {resource}")]
    NotCheckpointable {
        /// The resource.
        resource: Box<Resource>,
    },
    /// The declared resources lack the base of a checkpointed resource.
    #[error(
        "incompatible agent resources: {stripped} is not there for the checkpointed {resource}"
    )]
    Missing {
        /// The checkpointed resource.
        resource: Box<Resource>,
        /// The resource without its dynamic reservations and volume.
        stripped: Box<Resource>,
    },
}

impl Operation {
    /// Returns the steps of the operation, in order.
    #[must_use]
    pub fn conversions(&self) -> Vec<Conversion> {
        match self {
            Self::Reserve { resources, source } if source.is_empty() => vec![Conversion {
                consumed: resources.iter().cloned().map(Resource::pop_reservation).collect(),
                converted: resources.clone(),
            }],
            Self::Reserve { resources, source } => {
                vec![Conversion { consumed: source.clone(), converted: resources.clone() }]
            }
            Self::Unreserve { resources } => {
                resources.iter().map(|r| single(r.clone(), r.clone().pop_reservation())).collect()
            }
            Self::Create { volumes } => {
                volumes.iter().map(|v| single(v.to_plain_disk(), v.clone())).collect()
            }
            Self::Destroy { volumes } => {
                volumes.iter().map(|v| single(v.clone(), v.to_plain_disk())).collect()
            }
            Self::Grow { volume, addition } => {
                let value = volume.value.add(&addition.value);
                vec![Conversion {
                    consumed: vec![(**volume).clone(), (**addition).clone()],
                    converted: vec![Resource { value, ..(**volume).clone() }],
                }]
            }
            Self::Shrink { volume, subtract } => {
                let freed = Value::Scalar(*subtract);
                let value = volume.value.subtract(&freed);
                vec![Conversion {
                    consumed: vec![(**volume).clone()],
                    converted: vec![
                        Resource { value, ..(**volume).clone() },
                        Resource { value: freed, ..volume.to_plain_disk() },
                    ],
                }]
            }
            // A launch requires its resources but leaves them unchanged.
            Self::Launch(launch) => {
                let needed: Vec<Resource> = launch.needed().iter_with_shares().cloned().collect();
                vec![Conversion { consumed: needed.clone(), converted: needed }]
            }
        }
    }
    /// Returns all resources that the operation consumes.
    #[must_use]
    pub fn consumed(&self) -> Vec<Resource> {
        self.conversions().into_iter().flat_map(|conversion| conversion.consumed).collect()
    }
    /// Returns all resources that the operation produces.
    #[must_use]
    pub fn converted(&self) -> Vec<Resource> {
        self.conversions().into_iter().flat_map(|conversion| conversion.converted).collect()
    }
}

fn single(consumed: Resource, converted: Resource) -> Conversion {
    Conversion { consumed: vec![consumed], converted: vec![converted] }
}

impl Resources {
    /// Checks that the operation applies. The cost depends on the operation's size, not the set's.
    ///
    /// # Errors
    /// Reports the missing resource or violated rule.
    pub fn check(&self, operation: &Operation) -> Result<(), ConversionError> {
        if self.applies_trivially(operation) {
            return Ok(());
        }
        self.delta_for(operation).map(|_| ())
    }

    /// A fast path for the most common operations, which reserve or unreserve one scalar. Ranges
    /// and sets are excluded because they could overlap at the target and change the total.
    fn applies_trivially(&self, operation: &Operation) -> bool {
        let is_scalar = |one: &Resource| matches!(one.value, Value::Scalar(_));
        match operation {
            Operation::Reserve { resources, source } if source.is_empty() => {
                matches!(&resources[..], [one] if is_scalar(one)
                    && self.contains_one(&one.clone().pop_reservation()))
            }
            Operation::Unreserve { resources } => {
                matches!(&resources[..], [one] if is_scalar(one) && self.contains_one(one))
            }
            Operation::Reserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => false,
        }
    }

    /// Applies the operation atomically, at the same cost as `check`.
    ///
    /// # Errors
    /// Fails like `check`, leaving the set unchanged.
    pub fn apply(&mut self, operation: &Operation) -> Result<(), ConversionError> {
        let delta = self.delta_for(operation)?;
        self.apply_delta(&delta);
        Ok(())
    }

    /// Like `apply`, but updates the reverse diff so that it still yields the same earlier state.
    ///
    /// # Errors
    /// Fails like `check`, leaving the set unchanged.
    pub fn apply_with_diff(
        &mut self,
        diff: &mut ReverseDiff,
        operation: &Operation,
    ) -> Result<(), ConversionError> {
        let delta = self.delta_for(operation)?;
        self.apply_delta(&delta);
        diff.record(delta);
        Ok(())
    }

    /// Computes the before and after of each entry that the operation touches.
    fn delta_for(&self, operation: &Operation) -> Result<Delta, ConversionError> {
        if let Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } = operation
            && volume.provider_id.is_some()
        {
            return Err(ConversionError::ProviderUnsupported { volume: volume.clone() });
        }
        // A launch changes nothing: the stored mount of a volume stays, however tasks mount it.
        if let Operation::Launch(launch) = operation {
            let needed = launch.needed();
            return match needed.missing_in(self) {
                None => Ok(Delta::default()),
                Some(missing) => Err(self.insufficient(missing)),
            };
        }
        let mut steps = operation.conversions();
        if let Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } = operation
            && let Some(stored) = self.counterpart(volume)
        {
            // Keep the stored mount and creator, which may differ from those in the request.
            steps[0].converted[0].disk.clone_from(&stored.disk);
        }
        let mut delta = DeltaBuilder::new(self);
        for step in &steps {
            delta.convert(step)?;
            if matches!(operation, Operation::Destroy { .. }) {
                delta.check_destroyed(step)?;
            }
        }
        delta.finish()
    }
    pub(crate) fn insufficient(&self, wanted: &Resource) -> ConversionError {
        let volume = wanted.reservation_role().zip(wanted.volume_id());
        let available = match volume {
            Some((role, id)) => self.find_volume(role, id),
            None => self.counterpart(wanted),
        };
        let available = available.cloned().map(Box::new);
        ConversionError::Insufficient { wanted: Box::new(wanted.clone()), available }
    }
}

/// The result of applying pending operations to the confirmed resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fold {
    /// The resources after all operations.
    pub total: Resources,
    /// The confirmed resources, as a reverse diff from `total`.
    pub confirmed: ReverseDiff,
    /// The indices of the operations that did not apply.
    pub failed: Vec<usize>,
}

/// Applies pending operations in order to the confirmed resources, skipping those that fail.
#[must_use]
pub fn fold<'a>(confirmed: Resources, operations: impl Iterator<Item = &'a Operation>) -> Fold {
    let mut fold = Fold { total: confirmed, ..Fold::default() };
    for (position, operation) in operations.enumerate() {
        if fold.total.apply_with_diff(&mut fold.confirmed, operation).is_err() {
            fold.failed.push(position);
        }
    }
    fold
}

/// Applies checkpointed resources on top of the declared ones when an agent starts.
///
/// # Errors
/// Fails if the declared resources no longer cover the checkpointed ones.
pub fn apply_checkpointed(
    declared: &Resources,
    checkpointed: &Resources,
) -> Result<Resources, CheckpointMismatch> {
    let mut total = declared.clone();
    for resource in checkpointed.iter_with_shares() {
        if !resource.needs_checkpoint() {
            return Err(CheckpointMismatch::NotCheckpointable {
                resource: Box::new(resource.clone()),
            });
        }
        let stripped = declared_form(resource);
        if !total.contains_one(&stripped) {
            let resource = Box::new(resource.clone());
            return Err(CheckpointMismatch::Missing { resource, stripped: Box::new(stripped) });
        }
        total.subtract(&stripped);
        total.add(resource);
    }
    Ok(total)
}

/// Like [`apply_checkpointed`], for reservations and volumes that no operation has validated.
///
/// # Errors
/// Describes the first object that is invalid or does not fit the declared resources.
pub fn apply_imported(declared: &Resources, imported: &[Resource]) -> Result<Resources, String> {
    let mut names = BTreeSet::new();
    for volume in imported.iter().filter(|resource| resource.is_persistent_volume()) {
        let name = volume.reservation_role().zip(volume.volume_id());
        if !name.is_some_and(|name| names.insert(name)) {
            return Err(format!("{} is unreserved or is listed twice", volume.human()));
        }
    }
    apply_checkpointed(declared, &imported.iter().collect()).map_err(|mismatch| match mismatch {
        CheckpointMismatch::NotCheckpointable { resource } => {
            format!("{} is not a dynamic reservation or a volume", resource.human())
        }
        CheckpointMismatch::Missing { resource, .. } => {
            format!("{} does not fit the agent's resources", resource.human())
        }
    })
}

/// Strips the volume and all dynamic reservations, giving the resource as it was declared.
#[must_use]
pub fn declared_form(resource: &Resource) -> Resource {
    let mut stripped = resource.to_plain_disk();
    if !resource.is_persistent_volume() {
        stripped.disk.clone_from(&resource.disk);
    }
    let is_static = |bottom: &&Reservation| bottom.kind == ReservationKind::Static;
    stripped.reservations =
        resource.reservations.first().filter(is_static).cloned().into_iter().collect();
    stripped
}
