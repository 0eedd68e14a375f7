//! The before and after of the entries that one operation touches. A delta is computed separately
//! and applied last, so a rejected operation leaves the set unchanged.

use std::collections::BTreeMap;

use crate::operation::conversion::{Conversion, ConversionError};
use crate::resource::identity::{Key, SetEntry};
use crate::resource::sort_key::Encoder;
use crate::resource::value::Scalar;
use crate::resource::{DiskSource, Resource};
use crate::set::Resources;

/// The touched entries, sorted by key and without duplicates.
#[derive(Default)]
pub(crate) struct Delta {
    entries: Vec<Entry>,
}

/// One touched entry. `None` means absent.
pub(crate) struct Entry {
    pub(crate) key: Key,
    pub(crate) before: Option<SetEntry>,
    pub(crate) after: Option<SetEntry>,
}

impl Entry {
    pub(crate) fn is_unchanged(&self) -> bool {
        match (&self.before, &self.after) {
            (Some(before), Some(after)) => before.is_clone_of(after),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

/// A failed conversion step.
pub(crate) enum StepError {
    /// The first consumed resource that is missing.
    Missing(Box<Resource>),
    /// Any other error.
    Other(ConversionError),
}

impl From<ConversionError> for StepError {
    fn from(error: ConversionError) -> Self {
        Self::Other(error)
    }
}

/// A conversion with the keys of its resources.
pub(crate) struct Step<'a> {
    consumed: Vec<(Key, &'a Resource)>,
    converted: Vec<(Key, &'a Resource)>,
}

impl<'a> Step<'a> {
    pub(crate) fn all_of(conversions: &'a [Conversion]) -> Vec<Self> {
        let mut encoder = Encoder::new();
        let mut keyed = |list: &'a [Resource]| -> Vec<(Key, &'a Resource)> {
            list.iter()
                .map(|resource| (Key::with_encoder(&mut encoder, resource), resource))
                .collect()
        };
        let steps = conversions.iter().map(|conversion| Self {
            consumed: keyed(&conversion.consumed),
            converted: keyed(&conversion.converted),
        });
        steps.collect()
    }
    fn keys(&self) -> impl Iterator<Item = &Key> {
        self.consumed.iter().chain(&self.converted).map(|(key, _)| key)
    }
}

impl Delta {
    /// Creates an empty delta over the entries that the steps touch, reading them with `stored`.
    pub(crate) fn of<'a>(
        steps: &[Step<'_>],
        stored: impl Fn(&Key) -> Option<&'a SetEntry>,
    ) -> Self {
        let mut keys: Vec<&Key> = steps.iter().flat_map(Step::keys).collect();
        keys.sort_unstable_by_key(|key| key.as_bytes());
        keys.dedup();
        let entries = keys.into_iter().map(|key| {
            let before = stored(key).cloned();
            Entry { key: key.clone(), after: before.clone(), before }
        });
        Self { entries: entries.collect() }
    }
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Subtracts the resources that a step consumes and adds those it produces.
    pub(crate) fn convert(&mut self, step: &Step<'_>) -> Result<(), StepError> {
        // Merge the consumed resources first, so that duplicates add up. Empty ones are skipped.
        let merged: Option<Resources> = (step.consumed.len() > 1)
            .then(|| step.consumed.iter().map(|(_, resource)| *resource).collect());
        match (&merged, &step.consumed[..]) {
            (Some(merged), _) => {
                let keyed: Vec<_> = merged.entries().map(|it| (Key::of(it.0), it)).collect();
                let missing =
                    keyed.iter().find(|(key, (it, count))| !self.contains(key, it, *count));
                if let Some((_, (missing, _))) = missing {
                    return Err(StepError::Missing(Box::new((*missing).clone())));
                }
                for (key, (resource, count)) in &keyed {
                    self.subtract(key, resource, *count);
                }
            }
            (None, [(key, resource)]) if !resource.is_void() => {
                if !self.contains(key, resource, 1) {
                    return Err(StepError::Missing(Box::new((*resource).clone())));
                }
                self.subtract(key, resource, 1);
            }
            (None, _) => {}
        }
        step.converted.iter().for_each(|(key, resource)| self.add(key, resource));
        Ok(())
    }

    /// Checks that no share or copy of a destroyed volume remains.
    pub(crate) fn check_destroyed(&self, step: &Step<'_>) -> Result<(), ConversionError> {
        let shares_left = |(key, volume): &(Key, &Resource)| {
            let stored = self.get_entry(key).filter(|stored| stored.resource.value == volume.value);
            stored.map_or(0, |stored| stored.count)
        };
        let mut shares = step.consumed.iter().map(|one| (one.1, shares_left(one)));
        match shares.find(|(_, shares)| *shares > 0) {
            Some((volume, shares)) => {
                let volume = Box::new(volume.clone());
                Err(ConversionError::SharesRemain { volume, shares })
            }
            None => Ok(()),
        }
    }

    /// Checks that the quantity per name and disk source is unchanged. This is the last check
    /// before a delta is applied.
    pub(crate) fn check_conserved(&self) -> Result<(), ConversionError> {
        // Each value is the sum before and the sum after.
        let mut sums: BTreeMap<(&str, Option<&DiskSource>), [Option<Scalar>; 2]> = BTreeMap::new();
        for entry in &self.entries {
            for (side, stored) in [&entry.before, &entry.after].into_iter().enumerate() {
                for resource in stored.iter().flat_map(|stored| stored.copies()) {
                    let group = (resource.name.as_str(), resource.disk_source());
                    let sum = &mut sums.entry(group).or_default()[side];
                    *sum = Some(sum.unwrap_or_default().saturating_add(resource.value.quantity()));
                }
            }
        }
        let changed = sums.iter().filter(|(_, [before, after])| before != after);
        // Prefer to report a resource that existed before.
        match changed.min_by_key(|(group, [before, _])| (before.is_none(), **group)) {
            Some(((name, _), _)) => Err(ConversionError::NotConserved { name: (*name).to_owned() }),
            None => Ok(()),
        }
    }

    fn get_entry(&self, key: &Key) -> Option<&SetEntry> {
        self.entries[self.position(key)?].after.as_ref()
    }
    fn position(&self, key: &Key) -> Option<usize> {
        self.entries.binary_search_by_key(&key.as_bytes(), |entry| entry.key.as_bytes()).ok()
    }
    fn contains(&self, key: &Key, resource: &Resource, count: u64) -> bool {
        resource.value.is_empty()
            || self.get_entry(key).is_some_and(|stored| stored.contains(&resource.value, count))
    }
    fn subtract(&mut self, key: &Key, resource: &Resource, count: u64) {
        if let Some(position) = self.position(key) {
            let after = &mut self.entries[position].after;
            *after = after.as_ref().and_then(|stored| stored.without(resource, count));
        }
    }
    fn add(&mut self, key: &Key, resource: &Resource) {
        if resource.is_void() {
            return;
        }
        if let Some(position) = self.position(key) {
            match &mut self.entries[position].after {
                Some(stored) => stored.add(resource, 1),
                after @ None => *after = Some(SetEntry::new(resource, 1)),
            }
        }
    }
}
