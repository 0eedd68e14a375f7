//! The entries in which two versions of a set differ, and the arithmetic of large sets that
//! share most of their nodes, such as an agent's free resources and an offer of them.

use super::Resources;
use crate::resource::Resource;
use crate::resource::identity::{SetEntry, identity};

/// The number of entries from which working on differences is faster than visiting each entry.
const LARGE_ENTRIES: usize = 32;

impl Resources {
    /// Returns the resources that were removed, and those that were added. A changed one is in
    /// both lists. The cost depends on the changes if one set derives from the other.
    #[must_use]
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> [Vec<&'a Resource>; 2] {
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        for (old, new) in earlier.differences(self) {
            removed.extend(old.into_iter().flat_map(SetEntry::copies));
            added.extend(new.into_iter().flat_map(SetEntry::copies));
        }
        [removed, added]
    }

    /// Returns whether the set is so large that its users should work on its differences.
    #[must_use]
    pub const fn is_large(&self) -> bool {
        self.entry_count() >= LARGE_ENTRIES
    }

    /// Returns this set's and the other's entry for each key in which they differ, in key order.
    pub(super) fn differences<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a SetEntry>, Option<&'a SetEntry>)> {
        let changes = other.set_entries.changes_since(&self.set_entries, |(old, ()), (new, ())| {
            old.is_clone_of(new) || old == new
        });
        changes.into_iter().map(|(own, other)| (own.map(|it| it.0), other.map(|it| it.0)))
    }

    /// Returns whether `other` could be most of this set. Even if it is not, comparing them then
    /// costs only a multiple of looking up its entries.
    pub(super) fn may_resemble(&self, other: &Self) -> bool {
        self.set_entries.is_clone_of(&other.set_entries)
            || other.is_large() && 2 * other.entry_count() > self.entry_count()
    }

    /// Subtracts a set. Equal entries cancel out, so only the differing ones are visited.
    pub(super) fn without_similar(&self, other: &Self) -> Self {
        let mut rest = Self::new();
        for (own, taken) in self.differences(other) {
            let left =
                taken.map_or_else(|| own.cloned(), |it| own?.without(&it.resource, it.count));
            if let Some(left) = left {
                rest.set_entries.insert(left, ());
            }
        }
        rest
    }

    /// Returns the first entry that `available` does not fully contain.
    pub(super) fn missing_in_similar<'a>(&'a self, available: &'a Self) -> Option<&'a Resource> {
        self.differences(available).find_map(|(wanted, found)| {
            let SetEntry { resource, count } = wanted?;
            found.is_none_or(|it| !it.contains(&resource.value, *count)).then_some(&**resource)
        })
    }

    /// Returns the key by which a set orders a resource.
    #[must_use]
    pub fn sort_key(resource: &Resource) -> Vec<u8> {
        identity(resource)
    }
}
