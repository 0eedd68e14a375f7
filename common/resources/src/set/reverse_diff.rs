//! An earlier state of a set, stored as the entries that differ. Its size depends on the operations
//! applied since, not on the size of the set.

use std::cmp::Ordering;
use std::fmt;
use std::iter;
use std::sync::Arc;

use crate::containers::trie::Trie;
use crate::operation::Operation;
use crate::operation::conversion::{ConversionError, compute_delta};
use crate::resource::Resource;
use crate::resource::identity::{Key, SetEntry};
use crate::resource::sort_key::Encoder;
use crate::set::Resources;
use crate::set::delta::{Delta, Entry};

/// The cached delta of a pending operation, reused when the operation is confirmed. It is only a
/// cache, so all values compare equal.
#[derive(Clone, Default)]
pub struct CachedDelta(Option<Arc<Delta>>);

impl CachedDelta {
    pub(crate) fn of(delta: Delta) -> Self {
        // A launch has an empty delta and must be checked again.
        Self((!delta.entries().is_empty()).then(|| Arc::new(delta)))
    }
    /// Returns the cached delta if its `before` entries still match, so recomputing would give the
    /// same.
    fn if_valid<'a>(&self, stored: impl Fn(&Key) -> Option<&'a SetEntry>) -> Option<Arc<Delta>> {
        let is_current = |entry: &Entry| entry.before.as_ref() == stored(&entry.key);
        self.0.clone().filter(|delta| delta.entries().iter().all(is_current))
    }
}

impl PartialEq for CachedDelta {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CachedDelta {}

impl fmt::Debug for CachedDelta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trace")
    }
}

/// The earlier state of a set. It is only meaningful together with that set.
#[derive(Clone, Default)]
pub struct ReverseDiff {
    /// The old values of the entries that differ. `None` means that the entry did not exist.
    entries: Trie<Key, Option<SetEntry>>,
}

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
    /// Advances the earlier state by an operation that `set` already includes, reusing its cached
    /// delta if possible.
    ///
    /// # Errors
    /// Fails without changes if the operation does not apply to the earlier state.
    pub fn advance(
        &mut self,
        set: &Resources,
        operation: &Operation,
        cached: &CachedDelta,
    ) -> Result<(), ConversionError> {
        if let Some(delta) = cached.if_valid(|key| self.get_entry(set, key)) {
            self.advance_by(set, &delta);
            return Ok(());
        }
        let delta = match operation {
            Operation::Launch(_) => Err(()),
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => {
                compute_delta(operation, |key| self.get_entry(set, key)).map_err(|_| ())
            }
        };
        let Ok(delta) = delta else {
            // A launch only needs a check. For a failure, the check builds the detailed error.
            let (consumed, converted) = (operation.consumed(), operation.converted());
            return self.subset(set, consumed.iter().chain(&converted)).check(operation);
        };
        self.advance_by(set, &delta);
        Ok(())
    }
    fn advance_by(&mut self, set: &Resources, delta: &Delta) {
        for entry in delta.entries().iter().filter(|entry| !entry.is_unchanged()) {
            if entry.after.as_ref() == set.get_entry(entry.key.as_bytes()) {
                self.entries.remove(&entry.key);
            } else {
                self.entries.insert(entry.key.clone(), entry.after.clone());
            }
        }
    }
    /// Records a delta applied to the set, so that the earlier state stays the same.
    pub(crate) fn record(&mut self, delta: &Delta) {
        for Entry { key, before, after } in delta.entries() {
            match self.entries.get(key) {
                Some(stored) if stored == after => self.entries.remove(key),
                None if before != after => {
                    self.entries.insert(key.clone(), before.clone());
                }
                Some(_) | None => {}
            }
        }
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
