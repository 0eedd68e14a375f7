//! Copy-on-write containers for state that is snapshotted while it keeps changing. A clone
//! increments a reference count, and a write to a map copies only one path of its tree.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// An ordered map: clone O(1), look up, insert and remove O(log n), iteration by key.
pub type PersistentMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;

/// A copy-on-write value: clones share it until one of them is modified.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shared<T>(Arc<T>);

impl<T> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}
