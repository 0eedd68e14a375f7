//! A small map stored as a sorted vector, for the few frameworks or roles on one agent. A
//! `BTreeMap` would allocate eleven slots for its first entry.

/// A map backed by a sorted vector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VecMap<K, V>(Vec<(K, V)>);

impl<K, V> Default for VecMap<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Ord, V> VecMap<K, V> {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        let index = self.find(key).ok()?;
        Some(&self.0[index].1)
    }
    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let index = self.find(key).ok()?;
        Some(&mut self.0[index].1)
    }
    /// Returns the value for `key`, inserting `value` if there is none, and whether it was
    /// inserted.
    pub(super) fn get_or_insert(&mut self, key: K, value: V) -> (&mut V, bool) {
        match self.find(&key) {
            Ok(index) => (&mut self.0[index].1, false),
            Err(index) => {
                // Most maps have one entry, and `Vec` would reserve four.
                if self.is_empty() {
                    self.0.reserve_exact(1);
                }
                self.0.insert(index, (key, value));
                (&mut self.0[index].1, true)
            }
        }
    }
    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let index = self.find(key).ok()?;
        Some(self.0.remove(index).1)
    }
    pub(super) fn retain(&mut self, is_kept: impl Fn(&V) -> bool) {
        self.0.retain(|(_, value)| is_kept(value));
    }
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }
    fn find(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(entry_key, _)| entry_key.cmp(key))
    }
}
