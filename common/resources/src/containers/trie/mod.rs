//! A persistent qp-trie (after Tony Finch): a map ordered by key bytes, whose clones share
//! unchanged nodes. It backs resource sets and other large, frequently changed maps.
//!
//! A lookup inspects only the nibbles at which keys differ and then compares one whole key, so its
//! cost depends on key length and barely on map size. Cache misses dominate, so branches are stored
//! inline in their parent's child array. `branch.rs` defines the nodes.
//!
//! Measured gain over `rpds`, with 400,000 entries in one map: a walk takes 15 ms instead of 38 to
//! 77 ms, and looking up every key 76 to 93 ms instead of 140 to 175 ms. `/state` makes that walk
//! within its 0.43 s, and with `rpds` would make it twice, for lack of [`Trie::split`].

mod branch;
mod diff;

use std::fmt;
use std::slice;
use std::sync::Arc;

use self::branch::{Branch, Node, Slot, pack_nibbles, symbol_at};

/// A trie key. Only its bytes matter, and they must be shorter than 2 GiB.
pub trait TrieKey: Clone {
    /// The key bytes, owned or borrowed.
    type Bytes<'a>: AsRef<[u8]>
    where
        Self: 'a;
    /// Returns the bytes used for lookup and ordering.
    fn bytes(&self) -> Self::Bytes<'_>;
}

/// Big-endian, so that byte order equals numeric order.
impl TrieKey for u64 {
    type Bytes<'a> = [u8; 8];
    fn bytes(&self) -> [u8; 8] {
        self.to_be_bytes()
    }
}

impl TrieKey for u32 {
    type Bytes<'a> = [u8; 4];
    fn bytes(&self) -> [u8; 4] {
        self.to_be_bytes()
    }
}

/// An ordered map with O(1) clones. Lookups and updates are linear in the key length.
#[derive(Clone)]
pub struct Trie<K, V> {
    root: Slot<K, V>,
}

impl<K, V> Trie<K, V> {
    /// Returns the number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        match &self.root {
            Some(root) => root.entries() as usize,
            None => 0,
        }
    }
    /// Returns whether the map is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.root.is_none()
    }
    /// Returns whether both are unmodified clones of one trie. Always false for fewer than two
    /// entries.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        match (&self.root, &other.root) {
            (Some(Node::Branch(own)), Some(Node::Branch(other))) => {
                Arc::ptr_eq(&own.children, &other.children)
            }
            _ => false,
        }
    }
    /// Iterates in key order.
    #[must_use]
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::of_subtree(self.root.as_ref())
    }
    /// Iterates over the keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }
    /// Iterates over the values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
    /// The entry with the lowest key.
    #[must_use]
    pub fn first(&self) -> Option<(&K, &V)> {
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                Node::Leaf(key, value) => return Some((key, value)),
                Node::Branch(branch) => node = branch.children[0].as_ref()?,
            }
        }
    }
}

impl<K: TrieKey, V> Trie<K, V> {
    /// Returns the value for a key.
    #[must_use]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.entry(key.bytes().as_ref()).map(|(_, value)| value)
    }
    /// The entry whose key has these bytes.
    pub(crate) fn entry(&self, bytes: &[u8]) -> Option<(&K, &V)> {
        self.candidate(bytes).filter(|(key, _)| key_equals(*key, bytes))
    }
    /// The only entry that can have these key bytes. The caller must compare the keys.
    pub(crate) fn candidate(&self, bytes: &[u8]) -> Option<(&K, &V)> {
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                Node::Leaf(key, value) => return Some((key, value)),
                Node::Branch(branch) => node = branch.child(bytes)?,
            }
        }
    }
    /// Returns the value of a key that is likely to share a long prefix with `key`.
    #[must_use]
    pub fn near(&self, key: &K) -> Option<&V> {
        let bytes = key.bytes();
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                Node::Leaf(_, value) => return Some(value),
                Node::Branch(branch) => {
                    node = branch.child(bytes.as_ref()).or(branch.children[0].as_ref())?;
                }
            }
        }
    }
    /// Returns whether the key is present.
    #[must_use]
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }
    /// Iterates in order over the entries whose keys have this prefix.
    #[must_use]
    pub fn starting_with(&self, bytes: &[u8]) -> Iter<'_, K, V> {
        Iter::of_subtree(self.subtree(bytes))
    }
    /// Returns the keys for which `excluded_prefix` is `None`, in order. For the others, it gives
    /// the length of a prefix that only excluded keys have, and their subtree is skipped.
    pub(crate) fn keys_except(&self, excluded_prefix: impl Fn(&K) -> Option<usize>) -> Vec<&K> {
        let (mut kept, mut rest) = (Vec::new(), Vec::from_iter(&self.root));
        while let Some(node) = rest.pop() {
            let excluded = node.any_key().and_then(&excluded_prefix);
            match node {
                Node::Leaf(key, _) => kept.extend(excluded.is_none().then_some(key)),
                Node::Branch(branch) if excluded.is_some_and(|len| branch.at() >= 2 * len) => {}
                Node::Branch(branch) => rest.extend(branch.children.iter().flatten().rev()),
            }
        }
        kept
    }
    fn subtree(&self, bytes: &[u8]) -> Option<&Node<K, V>> {
        let mut node = self.root.as_ref()?;
        while let Node::Branch(branch) = node
            && branch.at() < 2 * bytes.len()
        {
            node = branch.child(bytes)?;
        }
        // The descent skipped the nibbles between branches, so verify the whole prefix.
        node.any_key()?.bytes().as_ref().starts_with(bytes).then_some(node)
    }
}

impl<K: TrieKey, V: Clone> Trie<K, V> {
    /// Splits the map into ordered parts of up to `entries_max` that share its nodes. The cost
    /// is per part, not per entry.
    #[must_use]
    pub fn split(&self, entries_max: usize) -> Vec<Self> {
        let (mut parts, mut rest) = (Vec::new(), Vec::from_iter(&self.root));
        while let Some(node) = rest.pop() {
            match node {
                Node::Branch(branch) if branch.entries as usize > entries_max => {
                    rest.extend(branch.children.iter().flatten().rev());
                }
                Node::Leaf(..) | Node::Branch(_) => parts.push(Self::rooted_at(node)),
            }
        }
        parts
    }
    /// Returns the entries whose keys have this prefix, as a map that shares their nodes.
    pub(crate) fn with_prefix(&self, bytes: &[u8]) -> Self {
        self.subtree(bytes).map(Self::rooted_at).unwrap_or_default()
    }
    fn rooted_at(node: &Node<K, V>) -> Self {
        let mut root = node.clone();
        root.reparent(0);
        Self { root: Some(root) }
    }
    /// Returns a mutable value, first copying any shared nodes on its path.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let bytes = key.bytes();
        let (found, value) = self.candidate_mut(bytes.as_ref())?;
        key_equals(found, bytes.as_ref()).then_some(value)
    }
    /// Like `candidate`, for a change that keeps the key's bytes.
    pub(crate) fn candidate_mut(&mut self, bytes: &[u8]) -> Option<(&mut K, &mut V)> {
        let mut node = self.root.as_mut()?;
        loop {
            match node {
                Node::Leaf(key, value) => return Some((key, value)),
                Node::Branch(branch) => {
                    let position = branch.position_of(bytes)?;
                    node = branch.children_mut(0)[position].as_mut()?;
                }
            }
        }
    }
    /// Inserts or replaces a value.
    pub fn insert(&mut self, key: K, value: V) {
        self.insert_at(key.clone().bytes().as_ref(), key, value);
    }
    /// Like `insert`, with the key bytes already computed.
    pub(crate) fn insert_at(&mut self, bytes: &[u8], key: K, value: V) {
        let Some(root) = &self.root else {
            self.root = Some(Node::Leaf(key, value));
            return;
        };
        let at = root.first_mismatch(bytes);
        let is_above = |branch: &Branch<K, V>, _: &_| at.is_none_or(|at| branch.at() < at);
        let (slot, from) = self.slot_mut(bytes, at.is_some().into(), is_above);
        let Some(at) = at else {
            *slot = Some(Node::Leaf(key, value));
            return;
        };
        let (own, skipped) = (symbol_at(bytes, at), pack_nibbles(bytes, from, at));
        let leaf = Node::Leaf(key, value);
        match slot.take() {
            Some(Node::Branch(mut branch)) if branch.at() == at => {
                branch.add(own, leaf);
                *slot = Some(Node::Branch(branch));
            }
            other => *slot = other.map(|other| Node::new_branch(at, skipped, own, leaf, other)),
        }
    }
    /// Removes an entry if it is present.
    pub fn remove(&mut self, key: &K) {
        self.remove_at(key.bytes().as_ref());
    }
    /// Like `remove`, by key bytes.
    pub(crate) fn remove_at(&mut self, bytes: &[u8]) {
        if self.entry(bytes).is_none() {
            return;
        }
        let (slot, from) = self.slot_mut(bytes, -1, |_, child| child.is_branch());
        let Some(Node::Branch(branch)) = slot else {
            *slot = None;
            return;
        };
        branch.take(symbol_at(bytes, branch.at()));
        if branch.len() == 1 {
            let mut only_child = branch.children_mut(0)[0].take();
            only_child.iter_mut().for_each(|only_child| only_child.reparent(from));
            *slot = only_child;
        }
    }
    /// Descends towards `key` while `descend` holds. Returns the slot reached and the nibble index
    /// after its parent branch. Adds `delta` to the entry count of each branch passed.
    fn slot_mut(
        &mut self,
        key: &[u8],
        delta: i32,
        descend: impl Fn(&Branch<K, V>, &Node<K, V>) -> bool,
    ) -> (&mut Slot<K, V>, usize) {
        let (mut slot, mut from) = (&mut self.root, 0);
        while let Some(position) = next_child(slot.as_ref(), key, &descend)
            && let Some(Node::Branch(branch)) = slot
        {
            from = branch.at() + 1;
            branch.entries = branch.entries.saturating_add_signed(delta);
            slot = &mut branch.children_mut(0)[position];
        }
        (slot, from)
    }
}

fn key_equals<K: TrieKey>(key: &K, bytes: &[u8]) -> bool {
    key.bytes().as_ref() == bytes
}

/// Returns the position of the child that leads to `key`, if `descend` accepts it.
fn next_child<K, V>(
    node: Option<&Node<K, V>>,
    key: &[u8],
    descend: impl Fn(&Branch<K, V>, &Node<K, V>) -> bool,
) -> Option<usize> {
    match node? {
        Node::Leaf(..) => None,
        Node::Branch(branch) => {
            let position = branch.position_of(key)?;
            descend(branch, branch.children[position].as_ref()?).then_some(position)
        }
    }
}

impl<K, V> Default for Trie<K, V> {
    fn default() -> Self {
        Self { root: None }
    }
}

/// Compares the entries.
impl<K: PartialEq, V: PartialEq> PartialEq for Trie<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for Trie<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Trie<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<'a, K, V> IntoIterator for &'a Trie<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;
    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

/// An iterator over the entries in key order.
pub struct Iter<'a, K, V> {
    /// The subtree root, until it is visited.
    root: Option<&'a Node<K, V>>,
    stack: Vec<slice::Iter<'a, Slot<K, V>>>,
}

impl<'a, K, V> Iter<'a, K, V> {
    const fn of_subtree(root: Option<&'a Node<K, V>>) -> Self {
        Self { root, stack: Vec::new() }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let node = match self.root.take() {
                Some(root) => Some(root),
                None => self.stack.last_mut()?.next().and_then(Option::as_ref),
            };
            match node {
                Some(Node::Leaf(key, value)) => return Some((key, value)),
                Some(Node::Branch(branch)) => self.stack.push(branch.children.iter()),
                // Only spare capacity follows the last child.
                None => _ = self.stack.pop(),
            }
        }
    }
}

#[cfg(test)]
mod tests;
