//! The before and after of the entries that one operation touches. A delta is computed separately
//! and applied last, so a rejected operation leaves the set unchanged.

use std::collections::BTreeMap;

use crate::operation::conversion::{Conversion, ConversionError};
use crate::resource::identity::{Key, SetEntry};
use crate::resource::sort_key::Encoder;
use crate::resource::stack::Stack;
use crate::resource::value::Scalar;
use crate::resource::{DiskSource, Resource};
use crate::set::Resources;

/// The touched entries.
#[derive(Default)]
pub(crate) struct Delta {
    pub(crate) entries: BTreeMap<Key, Entry>,
}

/// One touched entry. `None` means absent.
pub(crate) struct Entry {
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

/// Builds a delta step by step, reading each entry from the set when it is first touched.
pub(crate) struct DeltaBuilder<'a> {
    set: &'a Resources,
    encoder: Encoder,
    delta: Delta,
}

impl<'a> DeltaBuilder<'a> {
    pub(crate) fn new(set: &'a Resources) -> Self {
        Self { set, encoder: Encoder::new(), delta: Delta::default() }
    }

    /// Subtracts the resources that a step consumes and adds those it produces.
    pub(crate) fn convert(&mut self, step: &Conversion) -> Result<(), ConversionError> {
        let mut stack = Stack::default();
        if let [resource] = &step.consumed[..] {
            stack = self.subtract(resource, 1)?;
        } else {
            // Merge the consumed resources first, so that an error names the sum of duplicates.
            for (resource, count) in Resources::from_iter(&step.consumed).entries() {
                self.subtract(resource, count)?;
            }
        }
        for resource in step.converted.iter().filter(|resource| !resource.is_void()) {
            match self.current(resource) {
                Some(stored) => stored.add(resource, 1),
                absent @ None => *absent = Some(SetEntry::sharing(resource, 1, &stack)),
            }
        }
        Ok(())
    }

    /// Checks that no share or copy of a destroyed volume remains.
    pub(crate) fn check_destroyed(&mut self, step: &Conversion) -> Result<(), ConversionError> {
        for volume in &step.consumed {
            if let Some(stored) = self.current(volume)
                && stored.resource.value == volume.value
            {
                let volume = Box::new(volume.clone());
                return Err(ConversionError::SharesRemain { volume, shares: stored.count });
            }
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Delta, ConversionError> {
        self.delta.check_conserved()?;
        Ok(self.delta)
    }

    /// Returns the stack of the entry that had the resource.
    fn subtract(&mut self, resource: &Resource, count: u64) -> Result<Stack, ConversionError> {
        if resource.is_void() {
            return Ok(Stack::default());
        }
        let current = self.current(resource);
        let Some(stored) = current.take_if(|stored| stored.contains(&resource.value, count)) else {
            return Err(self.set.insufficient(resource));
        };
        *current = stored.without(resource, count);
        Ok(stored.resource.reservations.clone())
    }

    /// Returns the entry of a resource after the steps so far.
    fn current(&mut self, resource: &Resource) -> &mut Option<SetEntry> {
        let entry = self.delta.entries.entry(Key::with_encoder(&mut self.encoder, resource));
        let entry = entry.or_insert_with_key(|key| {
            let before = self.set.entry_at(key.as_bytes(), resource).cloned();
            Entry { after: before.clone(), before }
        });
        &mut entry.after
    }
}

impl Delta {
    /// Checks that the quantity per name and disk source is unchanged. This is the last check
    /// before a delta is applied.
    fn check_conserved(&self) -> Result<(), ConversionError> {
        // Each value is the sum before and the sum after.
        let mut sums: BTreeMap<(&str, Option<&DiskSource>), [Option<Scalar>; 2]> = BTreeMap::new();
        for entry in self.entries.values() {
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
}
