//! What a set was before operations that it has had since, told by what differs alone: it takes
//! as much memory as they touched, however large the set is, and each look at it is one at the
//! set. Where nothing differs it is empty.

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

/// What an operation did to a set, kept for the time when the earlier state follows. It saves
/// work and says nothing, so that any two are equal.
#[derive(Clone, Default)]
pub struct Trace(Option<Arc<Exchange>>);

impl Trace {
    pub(crate) fn of(exchange: Exchange) -> Self {
        // A launch touches nothing, and wants to be looked at again.
        Self((!exchange.entries().is_empty()).then(|| Arc::new(exchange)))
    }
    /// The exchange, where it would come out the same: it follows from the operation and from
    /// the entries that it begins with.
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

/// The earlier state of a set. Only that set makes sense of it.
#[derive(Clone, Default)]
pub struct Earlier {
    /// The entries that differ, as they were; none where there was nothing.
    entries: Trie<Key, Option<Held>>,
}

impl Earlier {
    /// The earlier state as a set of its own. Costs what differs.
    #[must_use]
    pub fn of(&self, set: &Resources) -> Resources {
        let mut earlier = set.clone();
        for (key, held) in self.entries.iter() {
            earlier.put(key.as_bytes(), held.clone());
        }
        earlier
    }
    /// Its entries, as `of` would have them and in their order, without making the set.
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
    /// The entries of the earlier state that these resources are, or are parts of.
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
    /// Applies an operation that the set has had already, and of which it may have left a trace.
    /// Costs what the operation is long.
    ///
    /// # Errors
    /// Says what is missing; all is then as it was.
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
            // A launch changes nothing, and what does not apply is told by the set that lacks it.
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
    /// The set goes through an exchange, and this stays what it is.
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
    /// The entry of a key, as it was.
    fn at<'a>(&'a self, set: &'a Resources, key: &Key) -> Option<&'a Held> {
        self.entries.get(key).map_or_else(|| set.at(key.as_bytes()), Option::as_ref)
    }
}

/// The same differences.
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
