//! Sums of scalars by resource name. Names are interned as small numbers, so a sum is a short array
//! instead of a map. Sums use 128 bits and cannot overflow.

use std::collections::{BTreeMap, BTreeSet};

use resources::resource::Resource;
use resources::resource::quantity::Quantities;
use resources::set::Resources;

/// The interned names of scalar resources.
#[derive(Debug, Default)]
pub(super) struct Kinds {
    names: Vec<String>,
    numbers: BTreeMap<String, usize>,
    excluded: BTreeSet<String>,
}

impl Kinds {
    pub(super) fn new(excluded: BTreeSet<String>) -> Self {
        Self { names: Vec::new(), numbers: BTreeMap::new(), excluded }
    }
    /// Returns the number of a name, interning it if it is new.
    pub(super) fn intern(&mut self, name: &str) -> usize {
        self.find(name).unwrap_or_else(|| {
            self.numbers.insert(name.to_owned(), self.names.len());
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        self.numbers.get(name).copied()
    }
    pub(super) fn name(&self, kind: usize) -> &str {
        &self.names[kind]
    }
    /// Returns whether a kind counts towards fair shares.
    pub(super) fn counts_for_fairness(&self, kind: usize) -> bool {
        self.excluded.is_empty() || !self.excluded.contains(&self.names[kind])
    }
    /// Sums the scalars of a set, counting a shared volume once.
    pub(super) fn amounts(&mut self, resources: &Resources) -> Amounts {
        self.amounts_where(resources, |_| true)
    }
    /// Sums the scalars that quota can limit, without visiting many reservations.
    pub(super) fn countable(&mut self, resources: &Resources) -> Amounts {
        let unreserved = resources.is_large().then(|| resources.unreserved());
        self.amounts_where(unreserved.as_ref().unwrap_or(resources), is_countable)
    }
    /// Sums the scalars that match `wanted`.
    pub(super) fn amounts_where(
        &mut self,
        resources: &Resources,
        mut wanted: impl FnMut(&Resource) -> bool,
    ) -> Amounts {
        let (mut sum, mut kind) = (Amounts::default(), 0);
        for resource in resources.iter().filter(|resource| wanted(resource)) {
            let Some(scalar) = resource.value.as_scalar() else { continue };
            // A set is sorted by name, so most entries have the kind of the one before.
            if self.names.get(kind).is_none_or(|name| name != resource.name.as_str()) {
                kind = self.intern(&resource.name);
            }
            sum.add_one(kind, i128::from(scalar.milli()));
        }
        sum
    }
    pub(super) fn quantities(&mut self, quantities: &Quantities) -> Amounts {
        let mut sum = Amounts::default();
        for (name, amount) in quantities.iter() {
            sum.add_one(self.intern(name), i128::from(amount.milli()));
        }
        sum
    }
}

/// Returns whether quota can limit a resource: an unreserved, non-revocable scalar.
pub(super) fn is_countable(resource: &Resource) -> bool {
    !resource.is_reserved() && !resource.revocable && resource.value.as_scalar().is_some()
}

/// Number of kinds stored inline: cpus, mem, disk and one more.
const INLINE_KINDS: usize = 4;

/// A sum per kind, in thousandths. Kept small because each agent has several.
#[derive(Debug, Clone, Default)]
pub(super) struct Amounts {
    inline: [i64; INLINE_KINDS],
    /// Overflow storage by kind, for further kinds and for amounts beyond 64 bits.
    #[expect(clippy::box_collection, reason = "8 bytes instead of 24, and rarely set")]
    overflow: Option<Box<Vec<i128>>>,
}

impl Amounts {
    pub(super) fn get(&self, kind: usize) -> i128 {
        let inline = self.inline.get(kind).copied().unwrap_or_default();
        i128::from(inline) + self.overflow().get(kind).copied().unwrap_or_default()
    }
    pub(super) fn add_one(&mut self, kind: usize, amount: i128) {
        if let Some(inline) = self.inline.get_mut(kind)
            && let Ok(sum) = i64::try_from(i128::from(*inline) + amount)
        {
            *inline = sum;
            return;
        }
        let overflow = self.overflow.get_or_insert_default();
        if overflow.len() <= kind {
            overflow.resize(kind + 1, 0);
        }
        overflow[kind] += amount;
    }
    fn overflow(&self) -> &[i128] {
        self.overflow.as_deref().map_or(&[], Vec::as_slice)
    }
    /// Returns the number of kinds that may be non-zero.
    fn kinds(&self) -> usize {
        self.overflow().len().max(INLINE_KINDS)
    }
    pub(super) fn add(&mut self, other: &Self) {
        for (kind, amount) in other.iter() {
            self.add_one(kind, amount);
        }
    }
    pub(super) fn subtract(&mut self, other: &Self) {
        for (kind, amount) in other.iter() {
            self.add_one(kind, -amount);
        }
    }
    pub(super) fn is_zero(&self) -> bool {
        self.iter().all(|(_, amount)| amount == 0)
    }
    /// Iterates over the kinds and their amounts, including zeros.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, i128)> + '_ {
        (0..self.kinds()).map(|kind| (kind, self.get(kind)))
    }
}

/// Ignores trailing zeros.
impl PartialEq for Amounts {
    fn eq(&self, other: &Self) -> bool {
        (0..self.kinds().max(other.kinds())).all(|kind| self.get(kind) == other.get(kind))
    }
}

impl Eq for Amounts {}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sums_are_exact_beyond_64_bits(steps in vec((0..INLINE_KINDS + 2, any::<i64>()), 0..40)) {
            let (mut amounts, mut sums) = (Amounts::default(), [0; INLINE_KINDS + 2]);
            for (kind, amount) in steps {
                amounts.add_one(kind, amount.into());
                sums[kind] += i128::from(amount);
            }
            let mut other = Amounts::default();
            for (kind, sum) in sums.into_iter().enumerate() {
                prop_assert_eq!(amounts.get(kind), sum);
                other.add_one(kind, sum);
            }
            prop_assert_eq!(&amounts, &other);
            amounts.subtract(&other);
            prop_assert!(amounts.is_zero());
        }
    }
}
