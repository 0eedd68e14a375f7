//! The reservations that lie on a resource, one on top of the other. Whoever copies a resource
//! shares its stack. What each level says is in `resource.rs`. Next: `resource.rs`.

use std::ops::Deref;
use std::slice;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::resource::Reservation;

/// A reservation stack, bottom first; empty means unreserved.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Stack(Arc<[Reservation]>);

impl Stack {
    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// Lays one more on top.
    pub fn push(&mut self, reservation: Reservation) {
        self.0 = self.iter().cloned().chain([reservation]).collect();
    }
    /// Takes the top one off.
    pub fn pop(&mut self) {
        match &*self.0 {
            [] => {}
            [_] => *self = Self::default(),
            [rest @ .., _] => self.0 = rest.into(),
        }
    }
}

impl Deref for Stack {
    type Target = [Reservation];
    fn deref(&self) -> &[Reservation] {
        &self.0
    }
}

impl From<Vec<Reservation>> for Stack {
    fn from(stack: Vec<Reservation>) -> Self {
        // All empty ones are the same.
        if stack.is_empty() { Self::default() } else { Self(stack.into()) }
    }
}

impl FromIterator<Reservation> for Stack {
    fn from_iter<I: IntoIterator<Item = Reservation>>(stack: I) -> Self {
        Self(stack.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Stack {
    type Item = &'a Reservation;
    type IntoIter = slice::Iter<'a, Reservation>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}
