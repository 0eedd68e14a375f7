//! Sets of resources and their arithmetic. A set is a persistent trie keyed by resource identity:
//! adding, subtracting or finding a resource is independent of the set's size, and clones are O(1).
//! It serializes deterministically, as a list of (resource, count) in key order.
//!
//! - `delta`: the entries that one operation changes
//! - `reverse_diff`: an earlier state of a set, stored as differences
//! - `diff`: the entries in which two versions of a set differ
//! - `volume_index`: finds the volumes of a reservation
//! - `digest`: hashes by which master and agent compare sets

pub(crate) mod delta;
mod diff;
pub mod digest;
pub mod reverse_diff;
pub mod volume_index;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use self::delta::Delta;
use crate::containers::trie::{Trie, TrieKey as _};
use crate::resource::Resource;
use crate::resource::identity::{Key, SetEntry, identity, is_same_identity};
use crate::resource::stack::Stack;
use crate::types::id::VolumeId;
use crate::types::role::Role;

/// A set of resources. Compatible resources merge. Indivisible ones (volumes, MOUNT, BLOCK, and RAW
/// with an id) stay separate, and a shared volume is one entry with a share count.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<(Resource, u64)>", into = "Vec<(Resource, u64)>")]
pub struct Resources {
    #[serde(rename = "held")]
    set_entries: Trie<SetEntry, ()>,
}

impl Resources {
    /// The empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.set_entries.is_empty()
    }
    /// Returns the number of resources, counting a shared volume once.
    #[must_use]
    pub fn len(&self) -> usize {
        self.iter().count()
    }
    /// Returns the number of distinct resources, in constant time.
    #[must_use]
    pub const fn entry_count(&self) -> usize {
        self.set_entries.len()
    }
    /// Iterates over the resources: a shared volume once, and each copy of an indivisible resource.
    pub fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.set_entries().flat_map(|item| item.copies())
    }
    /// Like `iter`, but yields a shared volume once per share. Collecting the result gives an equal
    /// set.
    pub fn iter_with_shares(&self) -> impl Iterator<Item = &Resource> {
        self.set_entries().flat_map(|item| (0..item.count).map(|_| &*item.resource))
    }
    /// Iterates over the distinct resources with their share or copy counts.
    pub fn entries(&self) -> impl Iterator<Item = (&Resource, u64)> {
        self.set_entries().map(|item| (&*item.resource, item.count))
    }

    /// Adds a resource, ignoring empty ones. If an equal volume exists, its mount and creator are
    /// kept.
    pub fn add(&mut self, resource: &Resource) {
        self.add_counted(resource, 1, || SetEntry::new(resource, 1));
    }
    /// Adds every element of another set. The cost depends on the smaller of the two.
    pub fn add_all(&mut self, other: &Self) {
        if other.entry_count() > self.entry_count() {
            for own in std::mem::replace(self, other.clone()).set_entries() {
                let mut sum = own.clone();
                if let Some(added) = other.entry_of(&own.resource) {
                    sum.add(&added.resource, added.count);
                }
                self.set_entries.insert(sum, ());
            }
            return;
        }
        for item in other.set_entries() {
            self.add_counted(&item.resource, item.count, || item.clone());
        }
    }
    /// Adds `count` copies. Calls `entry` only if the set has no matching entry yet.
    fn add_counted(&mut self, resource: &Resource, count: u64, entry: impl FnOnce() -> SetEntry) {
        if resource.is_void() || count == 0 {
            return;
        }
        let key = identity(resource);
        match self.set_entries.candidate_mut(&key) {
            Some((item, ())) if is_same_identity(&item.resource, resource) => {
                item.add(resource, count)
            }
            Some(_) | None => self.set_entries.insert_at(&key, entry(), ()),
        }
    }

    /// Subtracts a resource if present, dropping an empty or negative remainder. An indivisible
    /// resource is removed whole or not at all.
    pub fn subtract(&mut self, resource: &Resource) {
        self.subtract_counted(resource, 1);
    }
    /// Subtracts every element of another set.
    pub fn subtract_all(&mut self, other: &Self) {
        if self.may_resemble(other) {
            *self = self.without_similar(other);
            return;
        }
        for item in other.set_entries() {
            self.subtract_counted(&item.resource, item.count);
        }
    }
    fn subtract_counted(&mut self, resource: &Resource, count: u64) {
        if self.is_empty() {
            return;
        }
        let key = identity(resource);
        if let Some(item) = self.entry_at(&key, resource) {
            self.put(&key, item.without(resource, count));
        }
    }

    /// Returns whether the set contains all of `resource`.
    #[must_use]
    pub fn contains_one(&self, resource: &Resource) -> bool {
        self.contains_counted(resource, 1)
    }
    /// Returns whether the set contains `other`, including share and copy counts.
    ///
    /// Mesos lets one MOUNT disk satisfy two equal ones here. A conversion could then create disk,
    /// so Holdfast counts the copies of every indivisible resource.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.missing_in(self).is_none()
    }
    /// Returns the first entry that `available` does not fully contain.
    pub(crate) fn missing_in<'a>(&'a self, available: &'a Self) -> Option<&'a Resource> {
        if available.may_resemble(self) {
            return self.missing_in_similar(available);
        }
        let missing = self.entries().find(|(it, count)| !available.contains_counted(it, *count));
        missing.map(|(resource, _)| resource)
    }
    fn contains_counted(&self, resource: &Resource, count: u64) -> bool {
        resource.value.is_empty()
            || self.entry_of(resource).is_some_and(|item| item.contains(&resource.value, count))
    }
    /// Returns the shares or copies of exactly this resource, or 0 if it is only part of a larger
    /// one.
    #[must_use]
    pub fn count(&self, resource: &Resource) -> u64 {
        let equal = self.entry_of(resource).filter(|item| item.resource.value == resource.value);
        equal.map_or(0, |item| item.count)
    }
    /// The entry that this resource would merge into or be subtracted from.
    #[must_use]
    pub fn counterpart(&self, resource: &Resource) -> Option<&Resource> {
        self.entry_of(resource).map(|item| &*item.resource)
    }

    /// Returns the whole entries that the `touched` resources would merge into.
    #[must_use]
    pub fn subset<'a>(&self, touched: impl IntoIterator<Item = &'a Resource>) -> Self {
        let mut subset = Self::new();
        for resource in touched.into_iter().take_while(|_| !self.is_empty()) {
            let key = identity(resource);
            if let Some(item) = self.entry_at(&key, resource) {
                subset.set_entries.insert_at(&key, item.clone(), ());
            }
        }
        subset
    }
    /// The entries that `touched` would merge into, with ranges and sets cut down to the numbers
    /// and items that `touched` names. The cost does not grow with the size of those entries.
    #[must_use]
    pub fn overlap(&self, touched: &[Resource]) -> Self {
        let mut overlap = Self::new();
        for part in Self::from_iter(touched).set_entries().map(|item| &*item.resource) {
            let Some(item) = self.entry_of(part) else { continue };
            let mut resource = Resource::clone(&item.resource);
            if part.value.as_scalar().is_none() {
                resource.value = part.value.subtract(&part.value.subtract(&resource.value));
            }
            overlap.add_counted(&resource, item.count, || SetEntry::new(&resource, item.count));
        }
        overlap
    }

    /// Finds a volume by reservation role and id.
    #[must_use]
    pub fn find_volume(&self, role: &Role, id: &VolumeId) -> Option<&Resource> {
        let name = Key::of_volume(role, id);
        self.set_entries.starting_with(&name).next().map(|(item, ())| &*item.resource)
    }
    /// Iterates over a role's volumes whose id starts with `start`, without scanning others.
    pub fn volumes_starting_with<'a>(
        &'a self,
        role: &Role,
        start: &VolumeId,
    ) -> impl Iterator<Item = &'a Resource> + use<'a> {
        let mut prefix = Key::of_volume(role, start);
        // Drop the id's terminator, so that longer ones match too.
        prefix.pop();
        self.set_entries.starting_with(&prefix).map(|(item, ())| &*item.resource)
    }
    /// Iterates over the persistent volumes by role and id, without scanning other resources.
    pub fn volumes(&self) -> impl Iterator<Item = &Resource> {
        self.set_entries.starting_with(Key::VOLUMES).flat_map(|(item, ())| item.copies())
    }
    /// Returns the persistent volumes as a set, in constant time.
    #[must_use]
    pub fn volume_set(&self) -> Self {
        Self { set_entries: self.set_entries.with_prefix(Key::VOLUMES) }
    }
    /// Returns the non-volume resources with the name and type of `template` that are reserved by
    /// `stack` or a refinement of it. Does not scan other resources.
    pub fn reserved_under(&self, stack: &Stack, template: &Resource) -> Vec<&Resource> {
        let under = self.set_entries.starting_with(&Key::of_stack(template, stack));
        under.map(|(item, ())| &*item.resource).collect()
    }
    /// Returns the resources whose top reservation is for `role`.
    #[must_use]
    pub fn reserved(&self, role: &Role) -> Self {
        self.filter(|resource| resource.reservation_role() == Some(role))
    }
    /// Returns the unreserved resources, without scanning many reserved ones.
    #[must_use]
    pub fn unreserved(&self) -> Self {
        if !self.is_large() {
            return self.filter(|resource| !resource.is_reserved());
        }
        let kept = self.set_entries.keys_except(|item| Key::reserved_prefix(&item.resource));
        self.subset(kept.into_iter().map(|item| &*item.resource))
    }
    /// Groups the reserved resources by role.
    #[must_use]
    pub fn reservations(&self) -> BTreeMap<Role, Self> {
        let mut owners = self.iter().filter_map(Resource::reservation_role);
        match owners.next() {
            None => BTreeMap::new(),
            // With a single role, the group can also share the trie's branches.
            Some(only) if owners.all(|owner| owner == only) => {
                let mut reserved = self.clone();
                self.unreserved().set_entries().for_each(|it| reserved.set_entries.remove(it));
                BTreeMap::from([(only.clone(), reserved)])
            }
            Some(_) => self.grouped(|resource| resource.reservation_role().cloned()),
        }
    }
    /// Groups the reserved resources by stack. Each group is one reservation; see `stable_id.rs`.
    #[must_use]
    pub fn by_reservation(&self) -> BTreeMap<Stack, Self> {
        self.grouped(|resource| resource.is_reserved().then(|| resource.reservations.clone()))
    }
    fn grouped<G: Ord>(&self, group: impl Fn(&Resource) -> Option<G>) -> BTreeMap<G, Self> {
        let mut groups: BTreeMap<G, Self> = BTreeMap::new();
        for item in self.set_entries() {
            if let Some(group) = group(&item.resource) {
                groups.entry(group).or_default().set_entries.insert(item.clone(), ());
            }
        }
        groups
    }
    /// Returns the resources that an agent must checkpoint: dynamic reservations and volumes.
    #[must_use]
    pub fn checkpointed(&self) -> Self {
        self.filter(Resource::needs_checkpoint)
    }
    /// Returns the entries that satisfy `wanted`. Builds the result by insertion or removal,
    /// whichever needs fewer updates.
    #[must_use]
    pub fn filter(&self, wanted: impl Fn(&Resource) -> bool) -> Self {
        let (kept, left): (Vec<_>, Vec<_>) =
            self.set_entries().partition(|item| wanted(&item.resource));
        let mut filtered = Self::new();
        if left.len() < kept.len() {
            filtered = self.clone();
            left.into_iter().for_each(|item| filtered.set_entries.remove(item));
        } else {
            kept.into_iter().for_each(|item| filtered.set_entries.insert(item.clone(), ()));
        }
        filtered
    }
    /// Returns an equal set that shares as much memory as possible with `other`.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Self {
        let mut shared = other.clone();
        for key in other.set_entries().chain(self.set_entries()).map(SetEntry::bytes) {
            let own = self.get_entry(&key);
            if shared.get_entry(&key) != own {
                shared.put(&key, own.cloned());
            }
        }
        shared
    }
    /// Shares the allocations of entries that `other` also has. Linear in the size of `self`.
    pub fn share_entries(&mut self, other: &Self) {
        for own in self.clone().set_entries() {
            let key = own.bytes();
            if let Some(same) =
                other.get_entry(&key).filter(|same| *same == own && !same.is_clone_of(own))
            {
                self.put(&key, Some(same.clone()));
            }
        }
    }
    /// Maps every resource, merging those that become compatible.
    #[must_use]
    pub fn map(&self, change: impl Fn(&Resource) -> Resource) -> Self {
        let mut changed = Self::new();
        for (resource, count) in self.entries() {
            let resource = change(resource);
            changed.add_counted(&resource, count, || SetEntry::new(&resource, count));
        }
        changed
    }

    fn entry_of(&self, resource: &Resource) -> Option<&SetEntry> {
        if self.is_empty() { None } else { self.entry_at(&identity(resource), resource) }
    }
    /// Returns the entry of a resource whose key is known. Unlike `get_entry`, it encodes no key.
    pub(crate) fn entry_at(&self, key: &[u8], resource: &Resource) -> Option<&SetEntry> {
        let (item, ()) = self.set_entries.candidate(key)?;
        is_same_identity(&item.resource, resource).then_some(item)
    }
    /// Returns the entry for an identity key.
    pub(crate) fn get_entry(&self, key: &[u8]) -> Option<&SetEntry> {
        self.set_entries.entry(key).map(|(item, ())| item)
    }
    /// Iterates over the entries in key order.
    pub(crate) fn set_entries(&self) -> impl Iterator<Item = &SetEntry> {
        self.set_entries.keys()
    }
    /// Sets or removes the entry for an identity key.
    pub(crate) fn put(&mut self, key: &[u8], item: Option<SetEntry>) {
        match item {
            Some(item) => self.set_entries.insert_at(key, item, ()),
            None => self.set_entries.remove_at(key),
        }
    }
    /// Applies the changed entries of a delta that was computed for this set.
    pub(crate) fn apply_delta(&mut self, delta: &Delta) {
        for (key, entry) in delta.entries.iter().filter(|(_, entry)| !entry.is_unchanged()) {
            match (&entry.after, self.set_entries.candidate_mut(key.as_bytes())) {
                (Some(after), Some((stored, ()))) if entry.before.is_some() => {
                    stored.clone_from(after)
                }
                (after, _) => self.put(key.as_bytes(), after.clone()),
            }
        }
    }
}

/// Compares identities, values and counts, ignoring volume mounts and creators.
impl PartialEq for Resources {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(left, right): (&SetEntry, &SetEntry)| {
            left == right
                || left.count == right.count
                    && left.resource.value == right.resource.value
                    && is_same_identity(&left.resource, &right.resource)
        };
        if self.entry_count() != other.entry_count() {
            return false;
        }
        if self.may_resemble(other) {
            return self.differences(other).all(|(own, other)| own.zip(other).is_some_and(is_same));
        }
        self.set_entries().zip(other.set_entries()).all(is_same)
    }
}

impl Eq for Resources {}

impl FromIterator<Resource> for Resources {
    fn from_iter<I: IntoIterator<Item = Resource>>(resources: I) -> Self {
        let mut set = Self::new();
        resources.into_iter().for_each(|resource| set.add(&resource));
        set
    }
}

impl<'a> FromIterator<&'a Resource> for Resources {
    fn from_iter<I: IntoIterator<Item = &'a Resource>>(resources: I) -> Self {
        let mut set = Self::new();
        resources.into_iter().for_each(|resource| set.add(resource));
        set
    }
}

impl From<Vec<(Resource, u64)>> for Resources {
    fn from(entries: Vec<(Resource, u64)>) -> Self {
        let (mut set, mut previous) = (Self::new(), Stack::default());
        for (resource, count) in &entries {
            let entry = SetEntry::sharing(resource, *count, &previous);
            previous.clone_from(&entry.resource.reservations);
            set.add_counted(resource, *count, || entry);
        }
        set
    }
}

impl From<Resources> for Vec<(Resource, u64)> {
    fn from(resources: Resources) -> Self {
        resources.entries().map(|(resource, count)| (resource.clone(), count)).collect()
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.set_entries()).finish()
    }
}

/// `cpus:4; disk(…)[v1:data]<SHARED>:64<2>`; the number at the end is the shares.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, resource) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{resource}")?;
            if resource.shared {
                write!(f, "<{}>", self.count(resource))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
