//! Adds the key `attributes` to agents, whose released struct takes no further field.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// An agent with its attributes and its release.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithAttributes<T> {
    /// The other keys.
    #[serde(flatten)]
    pub base: T,
    /// The values as text. Empty from masters of release 0.5.0 or earlier.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// Its release of Holdfast, such as `0.7.0` or `0.6.0 or earlier`. Absent unless it is
    /// connected to a leader of release 0.7.0 or later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
}

impl<T> WithAttributes<T> {
    /// Adds the key to `base`.
    pub const fn new(base: T, attributes: BTreeMap<String, String>) -> Self {
        Self { base, attributes, release: None }
    }
}

impl<T> Deref for WithAttributes<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}
