//! An earlier state of a set, stored as the entries that differ. Its size depends on the operations
//! applied since, not on the size of the set.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::iter;

use crate::containers::persistent::Shared;
use crate::containers::trie::Trie;
use crate::resource::Resource;
use crate::resource::identity::{Key, SetEntry};
use crate::resource::sort_key::Encoder;
use crate::set::Resources;
use crate::set::delta::{Delta, Entry};

/// The earlier state of a set. It is only meaningful together with that set.
#[derive(Clone, Default)]
pub struct ReverseDiff {
    /// The old values of the entries that differ. `None` means that the entry did not exist.
    entries: Trie<Key, Option<SetEntry>>,
    /// One outcome for each operation applied since, oldest first.
    outcomes: Shared<rpds::QueueSync<Outcome>>,
}

/// The entries that an operation has touched, as it left them.
type Outcome = Box<[(Key, Option<SetEntry>)]>;

impl ReverseDiff {
    /// Reconstructs the earlier set, in time proportional to the diff.
    #[must_use]
    pub fn reconstruct(&self, set: &Resources) -> Resources {
        let mut earlier = set.clone();
        for (key, stored) in self.entries.iter() {
            earlier.put(key.as_bytes(), stored.clone());
        }
        earlier
    }
    /// Iterates over the earlier entries in order, without building the set.
    pub fn entries<'a>(&'a self, set: &'a Resources) -> impl Iterator<Item = (&'a Resource, u64)> {
        let mut differing = self.entries.iter().peekable();
        let mut current = set.set_entries().peekable();
        let mut encoder = Encoder::new();
        let entries = iter::from_fn(move || {
            let order = match (current.peek(), differing.peek()) {
                (Some(stored), Some((diff_key, _))) => {
                    encoder.identity(&stored.resource).cmp(diff_key.as_bytes())
                }
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            if order.is_le() {
                let stored = current.next()?;
                if order.is_lt() {
                    return Some(Some(stored));
                }
            }
            differing.next().map(|(_, stored)| stored.as_ref())
        });
        entries.flatten().map(|stored| (&*stored.resource, stored.count))
    }
    /// Returns the earlier entries that have the same identities as `touched`.
    #[must_use]
    pub fn subset<'a>(
        &self,
        set: &Resources,
        touched: impl IntoIterator<Item = &'a Resource>,
    ) -> Resources {
        let mut subset = Resources::new();
        for key in touched.into_iter().map(Key::of) {
            subset.put(key.as_bytes(), self.get_entry(set, &key).cloned());
        }
        subset
    }
    /// Advances the earlier state by the `count` oldest operations that were applied since.
    pub fn advance(&mut self, set: &Resources, count: usize) {
        // Only the last change of each entry matters.
        let mut changes = BTreeMap::new();
        for _ in 0..count {
            changes.extend(self.outcomes.peek().into_iter().flatten().cloned());
            self.outcomes.dequeue_mut();
        }
        for (key, after) in changes {
            if after.as_ref() == set.get_entry(key.as_bytes()) {
                self.entries.remove(&key);
            } else {
                self.entries.insert(key, after);
            }
        }
    }
    /// Records a delta applied to the set, so that the earlier state stays the same.
    pub(crate) fn record(&mut self, delta: Delta) {
        for (key, Entry { before, after }) in &delta.entries {
            match self.entries.get(key) {
                Some(stored) if stored == after => self.entries.remove(key),
                None if before != after => {
                    self.entries.insert(key.clone(), before.clone());
                }
                Some(_) | None => {}
            }
        }
        let outcome = delta.entries.into_iter().map(|(key, entry)| (key, entry.after));
        self.outcomes.enqueue_mut(outcome.collect());
    }
    /// Returns the earlier entry for a key.
    fn get_entry<'a>(&'a self, set: &'a Resources, key: &Key) -> Option<&'a SetEntry> {
        self.entries.get(key).map_or_else(|| set.get_entry(key.as_bytes()), Option::as_ref)
    }
}

/// Compares the differences.
impl PartialEq for ReverseDiff {
    fn eq(&self, other: &Self) -> bool {
        self.entries.len() == other.entries.len() && self.entries.iter().eq(other.entries.iter())
    }
}

impl Eq for ReverseDiff {}

impl fmt::Debug for ReverseDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.values()).finish()
    }
}
