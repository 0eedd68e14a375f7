//! Adds the key `absence` to agents and volumes, whose released structs take no further field.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::Absence;
use crate::search::{Row, SearchKind};

/// An agent, a volume or the search row of one, with the reason why the agent is not serving.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WithAbsence<T> {
    /// The other keys.
    #[serde(flatten)]
    pub base: T,
    /// `None` while the agent serves, and from masters of release 0.5.0 or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub absence: Option<Absence>,
}

impl<T> WithAbsence<T> {
    /// Adds the key to `base`.
    pub const fn new(base: T, absence: Option<Absence>) -> Self {
        Self { base, absence }
    }
}

impl<T> Deref for WithAbsence<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}

impl<T: Row> Row for WithAbsence<T> {
    const KIND: SearchKind = T::KIND;
}
