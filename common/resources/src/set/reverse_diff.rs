//! An earlier state of a set, stored as the entries that differ. Its size depends on the operations
//! applied since, not on the size of the set.

use std::cmp::Ordering;
use std::fmt;
use std::iter;
use std::sync::Arc;

use crate::containers::trie::Trie;
use crate::operation::Operation;
use crate::operation::conversion::{Unconvertible, exchange};
use crate::resource::Resource;
use crate::resource::identity::{Held, Key};
use crate::resource::sort_key::Encoder;
use crate::set::Resources;
use crate::set::delta::{Entry, Exchange};

/// The cached delta of a pending operation, reused when the operation is confirmed. It is only a
/// cache, so all values compare equal.
#[derive(Clone, Default)]
pub struct Trace(Option<Arc<Exchange>>);

impl Trace {
    pub(crate) fn of(exchange: Exchange) -> Self {
        // A launch has an empty delta and must be checked again.
        Self((!exchange.entries().is_empty()).then(|| Arc::new(exchange)))
    }
    /// Returns the cached delta if its `before` entries still match, so recomputing would give the
    /// same.
    fn on<'a>(&self, held: impl Fn(&Key) -> Option<&'a Held>) -> Option<Arc<Exchange>> {
        let is_here = |entry: &Entry| entry.before.as_ref() == held(&entry.key);
        self.0.clone().filter(|exchange| exchange.entries().iter().all(is_here))
    }
}

impl PartialEq for Trace {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Trace {}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trace")
    }
}

/// The earlier state of a set. It is only meaningful together with that set.
#[derive(Clone, Default)]
pub struct Earlier {
    /// The old values of the entries that differ. `None` means that the entry did not exist.
    entries: Trie<Key, Option<Held>>,
}

impl Earlier {
    /// Reconstructs the earlier set, in time proportional to the diff.
    #[must_use]
    pub fn of(&self, set: &Resources) -> Resources {
        let mut earlier = set.clone();
        for (key, held) in self.entries.iter() {
            earlier.put(key.as_bytes(), held.clone());
        }
        earlier
    }
    /// Iterates over the earlier entries in order, without building the set.
    pub fn entries<'a>(&'a self, set: &'a Resources) -> impl Iterator<Item = (&'a Resource, u64)> {
        let mut differing = self.entries.iter().peekable();
        let mut now = set.held().peekable();
        let mut encoder = Encoder::new();
        let entries = iter::from_fn(move || {
            let order = match (now.peek(), differing.peek()) {
                (Some(held), Some((differs, _))) => {
                    encoder.identity(&held.resource).cmp(differs.as_bytes())
                }
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            if order.is_le() {
                let held = now.next()?;
                if order.is_lt() {
                    return Some(Some(held));
                }
            }
            differing.next().map(|(_, held)| held.as_ref())
        });
        entries.flatten().map(|held| (&*held.resource, held.count))
    }
    /// Returns the earlier entries that have the same identities as `touched`.
    #[must_use]
    pub fn part<'a>(
        &self,
        set: &Resources,
        touched: impl IntoIterator<Item = &'a Resource>,
    ) -> Resources {
        let mut part = Resources::new();
        for key in touched.into_iter().map(Key::of) {
            part.put(key.as_bytes(), self.at(set, &key).cloned());
        }
        part
    }
    /// Advances the earlier state by an operation that `set` already includes, reusing its cached
    /// delta if possible.
    ///
    /// # Errors
    /// Fails without changes if the operation does not apply to the earlier state.
    pub fn follow(
        &mut self,
        set: &Resources,
        operation: &Operation,
        trace: &Trace,
    ) -> Result<(), Unconvertible> {
        if let Some(exchange) = trace.on(|key| self.at(set, key)) {
            self.go_through(set, &exchange);
            return Ok(());
        }
        let exchange = match operation {
            Operation::Launch(_) => Err(()),
            Operation::Reserve { .. }
            | Operation::Unreserve { .. }
            | Operation::Create { .. }
            | Operation::Destroy { .. }
            | Operation::Grow { .. }
            | Operation::Shrink { .. } => {
                exchange(operation, |key| self.at(set, key)).map_err(|_| ())
            }
        };
        let Ok(exchange) = exchange else {
            // A launch only needs a check. For a failure, the check builds the detailed error.
            let (consumed, converted) = (operation.consumed(), operation.converted());
            return self.part(set, consumed.iter().chain(&converted)).check(operation);
        };
        self.go_through(set, &exchange);
        Ok(())
    }
    fn go_through(&mut self, set: &Resources, exchange: &Exchange) {
        for entry in exchange.entries().iter().filter(|entry| !entry.is_unchanged()) {
            if entry.after.as_ref() == set.at(entry.key.as_bytes()) {
                self.entries.remove(&entry.key);
            } else {
                self.entries.insert(entry.key.clone(), entry.after.clone());
            }
        }
    }
    /// Records a delta applied to the set, so that the earlier state stays the same.
    pub(crate) fn stay(&mut self, exchange: &Exchange) {
        for Entry { key, before, after } in exchange.entries() {
            match self.entries.get(key) {
                Some(held) if held == after => self.entries.remove(key),
                None if before != after => {
                    self.entries.insert(key.clone(), before.clone());
                }
                Some(_) | None => {}
            }
        }
    }
    /// Returns the earlier entry for a key.
    fn at<'a>(&'a self, set: &'a Resources, key: &Key) -> Option<&'a Held> {
        self.entries.get(key).map_or_else(|| set.at(key.as_bytes()), Option::as_ref)
    }
}

/// Compares the differences.
impl PartialEq for Earlier {
    fn eq(&self, other: &Self) -> bool {
        self.entries.len() == other.entries.len() && self.entries.iter().eq(other.entries.iter())
    }
}

impl Eq for Earlier {}

impl fmt::Debug for Earlier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.values()).finish()
    }
}
