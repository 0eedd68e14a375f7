//! The reservation stack of a resource. Clones share it.

use std::fmt;
use std::ops::Deref;
use std::slice;

use serde::{Deserialize, Serialize, Serializer};
use triomphe::Arc;

use crate::containers::small_list::SmallList;
use crate::resource::Reservation;

/// A reservation stack, bottom first; empty means unreserved. It is one word, and needs a single
/// allocation for one reservation with one label.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(from = "Vec<Reservation>")]
pub struct Stack(Option<Arc<SmallList<Reservation>>>);

impl Stack {
    /// Returns whether there are no reservations.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }
    /// Pushes a reservation on top.
    pub fn push(&mut self, reservation: Reservation) {
        *self = self.iter().cloned().chain([reservation]).collect();
    }
    /// Removes the top reservation.
    pub fn pop(&mut self) {
        if let Some((_, rest)) = self.split_last() {
            *self = rest.iter().cloned().collect();
        }
    }
}

impl Deref for Stack {
    type Target = [Reservation];
    fn deref(&self) -> &[Reservation] {
        self.0.as_deref().map_or(&[], SmallList::deref)
    }
}

impl From<Vec<Reservation>> for Stack {
    fn from(stack: Vec<Reservation>) -> Self {
        stack.into_iter().collect()
    }
}

impl FromIterator<Reservation> for Stack {
    fn from_iter<I: IntoIterator<Item = Reservation>>(stack: I) -> Self {
        let levels = SmallList::from_iter(stack);
        Self((!levels.is_empty()).then(|| Arc::new(levels)))
    }
}

impl<'a> IntoIterator for &'a Stack {
    type Item = &'a Reservation;
    type IntoIter = slice::Iter<'a, Reservation>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Serialize for Stack {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
    }
}

impl fmt::Debug for Stack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}
