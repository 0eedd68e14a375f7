//! An index of a set's volumes by reservation. The set itself orders them by role and id.

use std::fmt;

use super::Resources;
use crate::containers::trie::{Trie, TrieKey};
use crate::resource::identity::SetEntry;
use crate::resource::sort_key::Encoder;
use crate::resource::{Reservation, Resource};

/// The index keeps the version of the volumes that it reflects. A lookup is exact for any set, and
/// its cost grows with the volumes that differ from that version.
#[derive(Clone, Default)]
pub struct VolumeIndex {
    volumes: Resources,
    by_stack: Trie<ByStack, ()>,
}

#[derive(Clone)]
struct ByStack(SetEntry);

impl TrieKey for ByStack {
    type Bytes<'a> = Vec<u8>;
    fn bytes(&self) -> Vec<u8> {
        [encode(&self.0.resource.reservations), self.0.bytes()].concat()
    }
}

fn encode(stack: &[Reservation]) -> Vec<u8> {
    let mut encoder = Encoder::new();
    encoder.reservations(stack);
    encoder.finish()
}

impl VolumeIndex {
    /// Returns the index of `set`, or `None` if this one will do. A few volumes need no index.
    #[must_use]
    pub fn refreshed(&self, set: &Resources) -> Option<Self> {
        let volumes = set.is_large().then(|| set.volume_set()).filter(Resources::is_large);
        let Some(volumes) = volumes else {
            return (!self.volumes.is_empty()).then(Self::default);
        };
        if volumes.set_entries.is_clone_of(&self.volumes.set_entries) {
            return None;
        }
        let mut by_stack = self.by_stack.clone();
        for versions in self.volumes.differences(&volumes) {
            match versions {
                (_, Some(new)) => by_stack.insert(ByStack(new.clone()), ()),
                (Some(old), None) => by_stack.remove(&ByStack(old.clone())),
                (None, None) => {}
            }
        }
        Some(Self { volumes, by_stack })
    }

    /// Returns the volumes of `set` that are reserved by `stack` or a refinement of it. Their order
    /// depends on the time of the last refresh.
    pub fn under<'a>(
        &'a self,
        set: &'a Resources,
        stack: &'a [Reservation],
    ) -> impl Iterator<Item = &'a Resource> {
        let mut prefix = encode(stack);
        // Drop the list terminator, so that refinements match too.
        prefix.pop();
        let indexed = self.by_stack.starting_with(&prefix);
        let kept = indexed.filter_map(|(entry, ())| set.entry_of(&entry.0.resource));
        let volumes = set.volume_set();
        let added = self.volumes.differences(&volumes).filter(|(old, _)| old.is_none());
        let added = added.filter_map(|(_, new)| {
            let new = new.filter(|it| it.resource.reservations.starts_with(stack))?;
            set.entry_of(&new.resource)
        });
        let added: Vec<&SetEntry> = added.collect();
        kept.chain(added).flat_map(SetEntry::copies)
    }
}

/// Equal sets may have been indexed at different times.
impl PartialEq for VolumeIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for VolumeIndex {}

impl fmt::Debug for VolumeIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VolumeIndex").finish_non_exhaustive()
    }
}
