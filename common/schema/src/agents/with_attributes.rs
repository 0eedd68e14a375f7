//! Adds the key `attributes` to agents, whose released struct takes no further field.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// An agent with its attributes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithAttributes<T> {
    /// The other keys.
    #[serde(flatten)]
    pub base: T,
    /// The values as text. Empty from masters of release 0.5.0 or earlier.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
}

impl<T> WithAttributes<T> {
    /// Adds the key to `base`.
    pub const fn new(base: T, attributes: BTreeMap<String, String>) -> Self {
        Self { base, attributes }
    }
}

impl<T> Deref for WithAttributes<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}
