//! A list that stores a single element inline, for reservation stacks and labels, which usually
//! have one. It compares and hashes like a slice. `SmallVec` would add a word to every
//! reservation and to every stack, of which a master holds many.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::slice;

/// An immutable list.
#[derive(Clone)]
pub(crate) enum SmallList<T> {
    One(T),
    /// Zero or several elements.
    Other(Box<[T]>),
}

impl<T> Default for SmallList<T> {
    fn default() -> Self {
        Self::Other(Box::default())
    }
}

impl<T> Deref for SmallList<T> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        match self {
            Self::One(only) => slice::from_ref(only),
            Self::Other(all) => all,
        }
    }
}

impl<T> FromIterator<T> for SmallList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(all: I) -> Self {
        let mut all = all.into_iter().fuse();
        match (all.next(), all.next()) {
            (Some(only), None) => Self::One(only),
            (first, second) => Self::Other(first.into_iter().chain(second).chain(all).collect()),
        }
    }
}

impl<T: PartialEq> PartialEq for SmallList<T> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl<T: Eq> Eq for SmallList<T> {}

impl<T: Ord> PartialOrd for SmallList<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Ord> Ord for SmallList<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl<T: Hash> Hash for SmallList<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}

impl<T: fmt::Debug> fmt::Debug for SmallList<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_slice(left in vec(0..3_u8, 0..4), right in vec(0..3_u8, 0..4)) {
            let [own, other] = [&left, &right].map(|list| SmallList::from_iter(list.clone()));
            prop_assert_eq!(&*own, &*left);
            prop_assert_eq!(own.cmp(&other), left.cmp(&right));
            prop_assert_eq!(own == other, left == right);
        }
    }
}
