//! What each operation consumes and makes (spec §1.7), and the fold over them that master and
//! agent share. Whether a request is well formed is in `validate.rs`.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::operation::Operation;
use crate::resource::identity::{Held, Key};
use crate::resource::value::Value;
use crate::resource::{Reservation, ReservationKind, Resource};
use crate::set::Resources;
use crate::set::delta::{Exchange, Lacking, Step};
use crate::set::reverse_diff::{Earlier, Trace};
use crate::types::truncate;

/// One step: the set must contain `consumed`, which becomes `converted`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conversion {
    /// What goes.
    pub consumed: Vec<Resource>,
    /// What comes.
    pub converted: Vec<Resource>,
}

/// Why an operation does not apply to a set.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Unconvertible {
    /// The set does not hold what is consumed.
    #[error(
        "insufficient resources: wanted {}, available {}",
        truncate::resource(wanted), text(available.as_deref())
    )]
    Insufficient {
        /// What is missing.
        wanted: Box<Resource>,
        /// What is there instead: a smaller amount, or the volume as it is.
        available: Option<Box<Resource>>,
    },
    /// A volume is destroyed while further shares or copies of it are out.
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
    /// GROW_VOLUME and SHRINK_VOLUME of what a resource provider holds.
    #[error(
        "volume {} belongs to a resource provider, which cannot resize it",
        truncate::resource(volume)
    )]
    ProviderUnsupported {
        /// The volume.
        volume: Box<Resource>,
    },
    /// The operation would make or lose something.
    #[error("operation changes the quantity of '{}'", truncate::text(name))]
    NotConserved {
        /// Of what.
        name: String,
    },
}

fn text(available: Option<&Resource>) -> String {
    available.map_or_else(|| "none".to_owned(), |resource| truncate::resource(resource).to_string())
}

/// Checkpointed resources that the declared ones cannot hold (spec §1.7).
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Incompatible {
    /// Neither dynamically reserved nor a volume, or a provider's: never checkpointed.
    #[error("unexpected checkpointed resource {resource}")]
    NotCheckpointable {
        /// The resource.
        resource: Box<Resource>,
    },
    /// The declared resources lack what it was made of.
    #[error(
        "incompatible agent resources: {stripped} is not there for the checkpointed {resource}"
    )]
    Missing {
        /// The checkpointed resource.
        resource: Box<Resource>,
        /// What it was made of.
        stripped: Box<Resource>,
    },
}

impl Operation {
    /// The steps, in order.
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
            // What it needs must be there, and stays.
            Self::Launch(launch) => {
                let needed: Vec<Resource> = launch.needed().iter_with_shares().cloned().collect();
                vec![Conversion { consumed: needed.clone(), converted: needed }]
            }
        }
    }
    /// Everything that it consumes.
    #[must_use]
    pub fn consumed(&self) -> Vec<Resource> {
        self.conversions().into_iter().flat_map(|conversion| conversion.consumed).collect()
    }
    /// Everything that it makes.
    #[must_use]
    pub fn converted(&self) -> Vec<Resource> {
        self.conversions().into_iter().flat_map(|conversion| conversion.converted).collect()
    }
}

fn single(consumed: Resource, converted: Resource) -> Conversion {
    Conversion { consumed: vec![consumed], converted: vec![converted] }
}

impl Resources {
    /// Whether the operation applies. Costs as much as the operation is long, however large
    /// the set is.
    ///
    /// # Errors
    /// Says what is missing.
    pub fn check(&self, operation: &Operation) -> Result<(), Unconvertible> {
        if self.surely_applies(operation) {
            return Ok(());
        }
        self.exchanged(operation).map(|_| ())
    }

    /// Whether one look tells that it applies: it does for the most common operations, which
    /// move an amount of one resource between reservations. Ranges and sets may meet their equals
    /// there, and then they would not add up.
    fn surely_applies(&self, operation: &Operation) -> bool {
        let adds_up = |one: &Resource| matches!(one.value, Value::Scalar(_));
        match operation {
            Operation::Reserve { resources, source } if source.is_empty() => {
                matches!(&resources[..], [one] if adds_up(one)
                    && self.contains_one(&one.clone().pop_reservation()))
            }
            Operation::Unreserve { resources } => {
                matches!(&resources[..], [one] if adds_up(one) && self.contains_one(one))
            }
            Operation::Reserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. }
            | Operation::Launch(_) => false,
        }
    }

    /// Applies the operation wholly or not at all, at the cost of `check`.
    ///
    /// # Errors
    /// Says what is missing; the set is then as it was.
    pub fn apply(&mut self, operation: &Operation) -> Result<(), Unconvertible> {
        let exchange = self.exchanged(operation)?;
        self.exchange(&exchange);
        Ok(())
    }

    /// The same where an earlier state of the set is known, which stays what it is. The trace is
    /// for the time when it follows.
    ///
    /// # Errors
    /// Says what is missing; the set is then as it was.
    pub fn apply_ahead_of(
        &mut self,
        earlier: &mut Earlier,
        operation: &Operation,
    ) -> Result<Trace, Unconvertible> {
        let exchange = self.exchanged(operation)?;
        self.exchange(&exchange);
        earlier.stay(&exchange);
        Ok(Trace::of(exchange))
    }

    /// The entries that the operation touches, as they are and as they become.
    fn exchanged(&self, operation: &Operation) -> Result<Exchange, Unconvertible> {
        if let Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } = operation
            && volume.provider_id.is_some()
        {
            return Err(Unconvertible::ProviderUnsupported { volume: volume.clone() });
        }
        // On record a volume stays mounted as it was made, however the tasks mount it.
        if let Operation::Launch(launch) = operation {
            let needed = launch.needed();
            return match needed.missing_in(self) {
                None => Ok(Exchange::default()),
                Some(missing) => Err(self.insufficient(Box::new(missing.clone()))),
            };
        }
        let exchange = exchange(operation, |key| self.at(key.as_bytes()));
        exchange.map_err(|lacking| match lacking {
            Lacking::Missing(wanted) => self.insufficient(wanted),
            Lacking::Other(why) => why,
        })
    }
    fn insufficient(&self, wanted: Box<Resource>) -> Unconvertible {
        let volume = wanted.reservation_role().zip(wanted.volume_id());
        let available = match volume {
            Some((role, id)) => self.find_volume(role, id),
            None => self.counterpart(&wanted),
        };
        let available = available.cloned().map(Box::new);
        Unconvertible::Insufficient { wanted, available }
    }
}

/// What an operation other than a launch does to what is `held`.
pub(crate) fn exchange<'a>(
    operation: &Operation,
    held: impl Fn(&Key) -> Option<&'a Held>,
) -> Result<Exchange, Lacking> {
    let mut conversions = operation.conversions();
    if let Operation::Grow { volume, .. } | Operation::Shrink { volume, .. } = operation
        && let Some(stored) = held(&Key::of(volume))
    {
        // The caller's mount and creator may differ from the stored ones, which stay.
        conversions[0].converted[0].disk.clone_from(&stored.resource.disk);
    }
    let steps = Step::all_of(&conversions);
    let mut exchange = Exchange::of(&steps, held);
    for step in &steps {
        exchange.convert(step)?;
        if matches!(operation, Operation::Destroy { .. }) {
            exchange.destroyed(step)?;
        }
    }
    exchange.conserved()?;
    Ok(exchange)
}

/// What comes of operations, in order, on what was confirmed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fold {
    /// What there is after them.
    pub total: Resources,
    /// What was confirmed, beside the total.
    pub confirmed: Earlier,
    /// The positions of those that did not apply.
    pub failed: Vec<usize>,
}

/// Applies operations in order to what was confirmed.
#[must_use]
pub fn fold<'a>(confirmed: Resources, operations: impl Iterator<Item = &'a Operation>) -> Fold {
    let mut fold = Fold { total: confirmed, ..Fold::default() };
    for (position, operation) in operations.enumerate() {
        if fold.total.apply_ahead_of(&mut fold.confirmed, operation).is_err() {
            fold.failed.push(position);
        }
    }
    fold
}

/// Lays checkpointed resources over those of the command line, at the start of an agent.
///
/// # Errors
/// When the declared resources no longer hold what the checkpointed ones were made of.
pub fn apply_checkpointed(
    declared: &Resources,
    checkpointed: &Resources,
) -> Result<Resources, Incompatible> {
    let mut total = declared.clone();
    for resource in checkpointed.iter_with_shares() {
        if !resource.needs_checkpoint() {
            return Err(Incompatible::NotCheckpointable { resource: Box::new(resource.clone()) });
        }
        let stripped = declared_form(resource);
        if !total.contains_one(&stripped) {
            let resource = Box::new(resource.clone());
            return Err(Incompatible::Missing { resource, stripped: Box::new(stripped) });
        }
        total.subtract(&stripped);
        total.add(resource);
    }
    Ok(total)
}

/// What a checkpointed resource was declared as: the static bottom of its stack, no volume.
fn declared_form(resource: &Resource) -> Resource {
    let mut stripped = resource.to_plain_disk();
    if !resource.is_persistent_volume() {
        stripped.disk.clone_from(&resource.disk);
    }
    let is_static = |bottom: &&Reservation| bottom.kind == ReservationKind::Static;
    stripped.reservations =
        resource.reservations.first().filter(is_static).cloned().into_iter().collect();
    stripped
}
