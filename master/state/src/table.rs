//! A map of shared records, of which two versions can be compared in time proportional to the
//! writes between them.

use std::sync::Arc;

use resources::containers::trie::{Trie, TrieKey};

/// A trie with the interface of the state's other maps, including lookups by a borrowed key.
#[derive(Debug, Clone, PartialEq)]
pub struct Table<K, V>(Trie<K, Arc<V>>);

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self(Trie::default())
    }
}

impl<K, V> std::ops::Deref for Table<K, V> {
    type Target = Trie<K, Arc<V>>;
    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K: TrieKey, V> Table<K, V> {
    pub(crate) const fn size(&self) -> usize {
        self.0.len()
    }
    pub(crate) fn get<Q: ToOwned<Owned = K> + ?Sized>(&self, key: &Q) -> Option<&Arc<V>> {
        self.0.get(&key.to_owned())
    }
    pub(crate) fn get_mut<Q: ToOwned<Owned = K> + ?Sized>(
        &mut self,
        key: &Q,
    ) -> Option<&mut Arc<V>> {
        self.0.get_mut(&key.to_owned())
    }
    pub(crate) fn insert_mut(&mut self, key: K, value: Arc<V>) {
        self.0.insert(key, value);
    }
    /// Returns whether the key was present.
    pub(crate) fn remove_mut<Q: ToOwned<Owned = K> + ?Sized>(&mut self, key: &Q) -> bool {
        let before = self.size();
        self.0.remove(&key.to_owned());
        self.size() < before
    }
}

impl<K: TrieKey + PartialEq, V> Table<K, V> {
    /// Returns the records that were added, written or removed, each in its latest version.
    pub fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a V> {
        self.0.writes_since(&earlier.0).filter_map(|(old, new)| new.or(old))
    }
}
