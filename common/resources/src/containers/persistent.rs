//! The map whose clones share what they have in common: a clone costs one counter, and a write
//! to one of two clones copies a path of the tree, not the map. Whatever must be frozen while it
//! goes on changing stands in it, but for sets of resources (`trie.rs`). Knows nothing of its
//! entries.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// An ordered map: clone O(1), look up, insert and remove O(log n), iteration by key.
pub type PersistentMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;

/// A value that its clones share until one of them is written to.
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
