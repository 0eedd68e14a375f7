//! The entries in which two versions of a set differ.

use super::Resources;
use crate::resource::Resource;
use crate::resource::identity::identity;

impl Resources {
    /// Returns the resources that were removed, and those that were added. A changed one is in
    /// both lists. The cost depends on the changes if one set derives from the other.
    #[must_use]
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> [Vec<&'a Resource>; 2] {
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        let changes =
            self.set_entries.changes_since(&earlier.set_entries, |(old, ()), (new, ())| {
                old.is_clone_of(new) || old == new
            });
        for (old, new) in changes {
            removed.extend(old.into_iter().flat_map(|(entry, ())| entry.copies()));
            added.extend(new.into_iter().flat_map(|(entry, ())| entry.copies()));
        }
        [removed, added]
    }

    /// Returns the key by which a set orders a resource.
    #[must_use]
    pub fn sort_key(resource: &Resource) -> Vec<u8> {
        identity(resource)
    }
}
