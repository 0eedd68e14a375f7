//! Compares two versions of a trie without visiting the subtrees that they share.

use std::cmp::Ordering;
use std::sync::Arc;

use super::branch::Node;
use super::{Trie, TrieKey};

/// The earlier and the later entry of one key. At least one exists.
type Difference<'a, K, V> = (Option<(&'a K, &'a V)>, Option<(&'a K, &'a V)>);

impl TrieKey for String {
    type Bytes<'a> = &'a [u8];
    fn bytes(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl<K: TrieKey, V> Trie<K, V> {
    /// Returns the entries that were added, removed or changed, in key order. `is_same` must hold
    /// for an entry and its clone, and never for different keys. If one trie derives from the
    /// other, the cost depends on the writes between them and not on their size.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
        is_same: impl Fn((&K, &V), (&K, &V)) -> bool,
    ) -> Vec<Difference<'a, K, V>> {
        if self.is_clone_of(earlier) {
            return Vec::new();
        }
        // Each stack holds the unvisited subtrees, with the lowest keys on top.
        let (mut old, mut new) = (Vec::from_iter(&earlier.root), Vec::from_iter(&self.root));
        let mut changes = Vec::new();
        loop {
            let order = match (old.last().copied(), new.last().copied()) {
                (None, None) => return changes,
                (Some(_), None) => Some(Ordering::Less),
                (None, Some(_)) => Some(Ordering::Greater),
                (Some(left), Some(right)) => visit_order(left, right, &is_same),
            };
            let Some(order) = order else {
                old.pop();
                new.pop();
                continue;
            };
            let before = if order.is_le() { visit(&mut old) } else { None };
            let after = if order.is_ge() { visit(&mut new) } else { None };
            if before.is_some() || after.is_some() {
                changes.push((before, after));
            }
        }
    }
}

impl<K: TrieKey + PartialEq, V> Trie<K, Arc<V>> {
    /// Returns the earlier and later value of each entry that was written, even if they are equal.
    pub fn writes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a V>, Option<&'a V>)> {
        let changes =
            self.changes_since(earlier, |old, new| Arc::ptr_eq(old.1, new.1) && old.0 == new.0);
        changes.into_iter().map(|(old, new)| (old.map(|it| &**it.1), new.map(|it| &**it.1)))
    }
}

/// Returns which node to visit first, or `None` if both can be skipped.
fn visit_order<K: TrieKey, V>(
    left: &Node<K, V>,
    right: &Node<K, V>,
    is_same: &impl Fn((&K, &V), (&K, &V)) -> bool,
) -> Option<Ordering> {
    match (left, right) {
        // The shallower branch may contain the other one.
        (Node::Branch(left), Node::Branch(right)) => {
            (!Arc::ptr_eq(&left.children, &right.children)).then(|| left.at.cmp(&right.at))
        }
        (Node::Branch(_), Node::Leaf(..)) => Some(Ordering::Less),
        (Node::Leaf(..), Node::Branch(_)) => Some(Ordering::Greater),
        (Node::Leaf(left, old), Node::Leaf(right, new)) => (!is_same((left, old), (right, new)))
            .then(|| left.bytes().as_ref().cmp(right.bytes().as_ref())),
    }
}

/// Takes the top node. Returns a leaf's entry, and replaces a branch with its children.
fn visit<'a, K, V>(stack: &mut Vec<&'a Node<K, V>>) -> Option<(&'a K, &'a V)> {
    match stack.pop()? {
        Node::Leaf(key, value) => Some((key, value)),
        Node::Branch(branch) => {
            stack.extend(branch.children.iter().flatten().rev());
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn changes_equal_a_comparison_of_all_keys(
            writes in vec(("[abq]{0,4}", 0..3_u8), 0..120),
            clone_at in 0..120_usize,
        ) {
            let (mut old, mut new) = (Trie::default(), Trie::<String, u8>::default());
            for (at, (key, value)) in writes.into_iter().enumerate() {
                if at == clone_at {
                    old = new.clone();
                }
                if value == 0 { new.remove(&key) } else { new.insert(key, value) }
            }
            let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
            let pairs = keys.iter().map(|it| (old.entry(it.as_bytes()), new.entry(it.as_bytes())));
            let expected: Vec<_> = pairs.filter(|(old, new)| old != new).collect();
            prop_assert_eq!(new.changes_since(&old, |old, new| old == new), expected);
        }
    }

    #[test]
    fn shared_entries_are_not_compared() {
        let mut old = Trie::default();
        (0..10_000).for_each(|it| old.insert(format!("s{it}"), 0));
        let (mut new, compared) = (old.clone(), Cell::new(0));
        new.insert("a".to_owned(), 1);
        new.remove(&"s5000".to_owned());
        let changes = new.changes_since(&old, |old, new| {
            compared.set(compared.get() + 1);
            old == new
        });
        assert_eq!(changes.len(), 2);
        assert!(compared.get() < 50, "{compared:?}");
    }
}
