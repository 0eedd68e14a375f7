//! The value of a SET resource. It is a persistent tree, so adding or removing `k` items costs
//! `O(k log n)` even while clones share the rest.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rpds::RedBlackTreeSetSync;
use serde::{Deserialize, Serialize, Serializer};

/// A sorted set of strings. Clones share them.
#[derive(Clone, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(from = "BTreeSet<String>")]
// The `Arc` keeps `Value` at two words.
pub struct ItemSet(Arc<RedBlackTreeSetSync<String>>);

impl ItemSet {
    /// The items, in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &String> {
        self.0.iter()
    }

    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.size()
    }

    /// Whether it has no item.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether every item of `other` is in it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.iter().all(|item| self.0.contains(item))
    }

    /// All items of both.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let (large, small) = if self.len() < other.len() { (other, self) } else { (self, other) };
        let mut all = (*large.0).clone();
        small.iter().for_each(|item| all.insert_mut(item.clone()));
        Self(Arc::new(all))
    }

    /// The items that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        if self.len() <= other.len() {
            return self.iter().filter(|item| !other.0.contains(*item)).cloned().collect();
        }
        let mut left = (*self.0).clone();
        for item in other.iter() {
            left.remove_mut(item);
        }
        Self(Arc::new(left))
    }
}

impl FromIterator<String> for ItemSet {
    fn from_iter<I: IntoIterator<Item = String>>(items: I) -> Self {
        Self(Arc::new(items.into_iter().collect()))
    }
}

impl From<BTreeSet<String>> for ItemSet {
    fn from(items: BTreeSet<String>) -> Self {
        items.into_iter().collect()
    }
}

impl PartialOrd for ItemSet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ItemSet {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.iter().cmp(other.iter()) }
    }
}

impl Serialize for ItemSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl fmt::Debug for ItemSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ItemSet").field(&self.iter().collect::<BTreeSet<_>>()).finish()
    }
}

/// `{sda, sdb}`.
impl fmt::Display for ItemSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, item) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{item}")?;
        }
        f.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_btree_set(
            left in btree_set("[a-h]", 0..7),
            right in btree_set("[a-h]", 0..7),
        ) {
            let (one, other) = (ItemSet::from(left.clone()), ItemSet::from(right.clone()));
            prop_assert!(one.union(&other).iter().eq(left.union(&right)));
            prop_assert!(one.difference(&other).iter().eq(left.difference(&right)));
            prop_assert_eq!(one.contains(&other), left.is_superset(&right));
            prop_assert_eq!((one.cmp(&other), one == other), (left.cmp(&right), left == right));
            prop_assert_eq!(serde_json::to_string(&one)?, serde_json::to_string(&left)?);
        }
    }
}
