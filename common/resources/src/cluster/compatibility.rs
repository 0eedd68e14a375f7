//! Checks whether an agent that restarts with different resources or attributes may keep its id
//! under the `additive` reconfiguration policy.

use thiserror::Error;

use crate::cluster::attribute::{Attribute, AttributeValue};
use crate::resource::Resource;
use crate::set::Resources;

/// A configuration change that is not additive.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Incompatibility {
    /// A resource shrank or was removed.
    #[error("resource {0} is no longer declared in full")]
    Resource(Box<Resource>),
    /// An attribute changed or was removed.
    #[error("attribute '{0}' changed or is gone")]
    Attribute(String),
}

/// Checks that every old resource remains, with the same metadata and at least its old value.
///
/// # Errors
/// Returns the first resource that does not.
pub fn additive_resources(old: &Resources, new: &Resources) -> Result<(), Incompatibility> {
    match old.iter().find(|resource| !new.contains_one(resource)) {
        Some(missing) => Err(Incompatibility::Resource(Box::new(missing.clone()))),
        None => Ok(()),
    }
}

/// Checks that every old attribute remains: scalars and texts unchanged, ranges no smaller.
///
/// # Errors
/// Returns the first attribute that does not.
pub fn additive_attributes(old: &[Attribute], new: &[Attribute]) -> Result<(), Incompatibility> {
    let is_preserved = |old: &&Attribute| {
        new.iter().any(|new| new.name == old.name && is_additive(&old.value, &new.value))
    };
    match old.iter().find(|attribute| !is_preserved(attribute)) {
        Some(missing) => Err(Incompatibility::Attribute(missing.name.clone())),
        None => Ok(()),
    }
}

fn is_additive(old: &AttributeValue, new: &AttributeValue) -> bool {
    match (old, new) {
        (AttributeValue::Ranges(old), AttributeValue::Ranges(new)) => new.contains(old),
        (AttributeValue::Ranges(_) | AttributeValue::Scalar(_) | AttributeValue::Text(_), _) => {
            old == new
        }
    }
}

/// Returns whether two attribute lists are equal, ignoring order.
#[must_use]
pub fn equal_attributes(left: &[Attribute], right: &[Attribute]) -> bool {
    let sorted = |list: &[Attribute]| {
        let mut list = list.to_vec();
        list.sort();
        list
    };
    sorted(left) == sorted(right)
}
