//! Sets of resources and their arithmetic (spec §1.6). Adding, subtracting and looking up one
//! resource takes what its identity is long, however large the set; a clone costs a counter, and
//! shares with its original what neither has changed since. Must not know of operations: those
//! are in `conversion.rs`; sums are in `quantity.rs`.
//!
//! Serialized as a list of (resource, count) in the order of the identities: the same set
//! gives the same bytes.

pub(crate) mod delta;
pub mod digest;
pub mod reverse_diff;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use self::delta::Exchange;
use crate::containers::trie::{Trie, TrieKey as _};
use crate::resource::Resource;
use crate::resource::identity::{Held, Key, identity};
use crate::resource::stack::Stack;
use crate::types::id::VolumeId;
use crate::types::role::Role;

/// A set of resources. What may merge is merged; what may not (volumes, MOUNT, BLOCK and RAW
/// with an id) stands side by side; a shared volume is one entry with a number of shares.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<(Resource, u64)>", into = "Vec<(Resource, u64)>")]
pub struct Resources {
    held: Trie<Held, ()>,
}

impl Resources {
    /// The empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
    /// Whether nothing is in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
    /// How many separate objects are in it; a shared volume is one, however many its shares.
    #[must_use]
    pub fn len(&self) -> usize {
        self.iter().count()
    }
    /// The separate objects. A shared volume comes once, equal indivisible ones each.
    pub fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.held().flat_map(|held| held.objects())
    }
    /// The separate objects, a shared volume as many times as it has shares: what makes an
    /// equal set when each is added.
    pub fn iter_with_shares(&self) -> impl Iterator<Item = &Resource> {
        self.held().flat_map(|held| (0..held.count).map(|_| &*held.resource))
    }
    /// The entries: a resource, and its shares or equal copies.
    pub fn entries(&self) -> impl Iterator<Item = (&Resource, u64)> {
        self.held().map(|held| (&*held.resource, held.count))
    }

    /// Adds one. Nameless and empty ones are ignored. Where an equal volume stands already,
    /// the mount and the creator of the first one stay.
    pub fn add(&mut self, resource: &Resource) {
        self.add_counted(resource, 1, || Held::new(resource, 1));
    }
    /// Adds every element of another set.
    pub fn add_all(&mut self, other: &Self) {
        if self.is_empty() {
            return self.clone_from(other);
        }
        for held in other.held() {
            self.add_counted(&held.resource, held.count, || held.clone());
        }
    }
    /// `entry` is that of the resource, should it have none yet.
    fn add_counted(&mut self, resource: &Resource, count: u64, entry: impl FnOnce() -> Held) {
        if resource.is_nothing() || count == 0 {
            return;
        }
        let key = identity(resource);
        match self.held.entry_mut(&key) {
            Some((held, ())) => held.add(resource, count),
            None => self.held.insert_at(&key, entry(), ()),
        }
    }

    /// Subtracts one. What is not there is not subtracted; a rest that is empty or negative
    /// vanishes; an indivisible one goes as a whole or not at all.
    pub fn subtract(&mut self, resource: &Resource) {
        self.subtract_counted(resource, 1);
    }
    /// Subtracts every element of another set.
    pub fn subtract_all(&mut self, other: &Self) {
        if self.held.is_clone_of(&other.held) {
            *self = Self::new();
            return;
        }
        for held in other.held() {
            self.subtract_counted(&held.resource, held.count);
        }
    }
    fn subtract_counted(&mut self, resource: &Resource, count: u64) {
        if self.is_empty() {
            return;
        }
        let key = identity(resource);
        if let Some(held) = self.at(&key) {
            self.put(&key, held.without(resource, count));
        }
    }

    /// Whether one resource is in it as a whole.
    #[must_use]
    pub fn contains_one(&self, resource: &Resource) -> bool {
        self.contains_counted(resource, 1)
    }
    /// Whether all of another set is in it, as many shares and copies included.
    ///
    /// Mesos lets one MOUNT disk stand for two equal ones here; then a conversion would make
    /// disk out of nothing, so copies are counted for every indivisible resource.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        other.missing_in(self).is_none()
    }
    /// The first entry that another set does not have, or not as much of.
    pub(crate) fn missing_in(&self, available: &Self) -> Option<&Resource> {
        if self.held.is_clone_of(&available.held) {
            return None;
        }
        let missing = self.entries().find(|(it, count)| !available.contains_counted(it, *count));
        missing.map(|(resource, _)| resource)
    }
    fn contains_counted(&self, resource: &Resource, count: u64) -> bool {
        resource.value.is_empty()
            || self.entry_of(resource).is_some_and(|held| held.contains(&resource.value, count))
    }
    /// How often exactly this resource is in it: shares of a shared volume, copies of an equal
    /// indivisible one, 0 for a part of a larger one.
    #[must_use]
    pub fn count(&self, resource: &Resource) -> u64 {
        let equal = self.entry_of(resource).filter(|held| held.resource.value == resource.value);
        equal.map_or(0, |held| held.count)
    }
    /// The entry that this resource would merge into or be subtracted from.
    #[must_use]
    pub fn counterpart(&self, resource: &Resource) -> Option<&Resource> {
        self.entry_of(resource).map(|held| &*held.resource)
    }

    /// The entries that `touched` would merge into, with ranges and sets cut down to the numbers
    /// and items that `touched` names. The cost does not grow with the size of those entries.
    #[must_use]
    pub fn overlap(&self, touched: &[Resource]) -> Self {
        let mut overlap = Self::new();
        for part in Self::from_iter(touched).held().map(|held| &*held.resource) {
            let Some(held) = self.entry_of(part) else { continue };
            let mut resource = Resource::clone(&held.resource);
            if part.value.as_scalar().is_none() {
                resource.value = part.value.subtract(&part.value.subtract(&resource.value));
            }
            overlap.add_counted(&resource, held.count, || Held::new(&resource, held.count));
        }
        overlap
    }

    /// A volume by its name: the reservation role and the id.
    #[must_use]
    pub fn find_volume(&self, role: &Role, id: &VolumeId) -> Option<&Resource> {
        let name = Key::of_volume(role, id);
        self.held.starting_with(&name).next().map(|(held, ())| &*held.resource)
    }
    /// All persistent volumes, by role and id. The other resources cost nothing.
    pub fn volumes(&self) -> impl Iterator<Item = &Resource> {
        self.held.starting_with(Key::VOLUMES).flat_map(|(held, ())| held.objects())
    }
    /// What is reserved by `stack` or refines it and is of the kind of `like`, but for volumes. The
    /// other resources cost nothing.
    pub fn under(&self, stack: &Stack, like: &Resource) -> Vec<&Resource> {
        let under = self.held.starting_with(&Key::of_stack(like, stack));
        under.map(|(held, ())| &*held.resource).collect()
    }
    /// Those whose top reservation is for `role`.
    #[must_use]
    pub fn reserved(&self, role: &Role) -> Self {
        self.filter(|resource| resource.reservation_role() == Some(role))
    }
    /// Those without a reservation.
    #[must_use]
    pub fn unreserved(&self) -> Self {
        self.filter(|resource| !resource.is_reserved())
    }
    /// The reserved ones by reservation role.
    #[must_use]
    pub fn reservations(&self) -> BTreeMap<Role, Self> {
        let mut owners = self.iter().filter_map(Resource::reservation_role);
        match owners.next() {
            None => BTreeMap::new(),
            // What is filtered shares the branches of its tree too.
            Some(only) if owners.all(|owner| owner == only) => {
                BTreeMap::from([(only.clone(), self.reserved(only))])
            }
            Some(_) => self.grouped(|resource| resource.reservation_role().cloned()),
        }
    }
    /// The reserved ones by reservation stack: each group is one reservation to its owner,
    /// whose amounts add up (`stable.rs` names it).
    #[must_use]
    pub fn by_reservation(&self) -> BTreeMap<Stack, Self> {
        self.grouped(|resource| resource.is_reserved().then(|| resource.reservations.clone()))
    }
    fn grouped<G: Ord>(&self, group: impl Fn(&Resource) -> Option<G>) -> BTreeMap<G, Self> {
        let mut groups: BTreeMap<G, Self> = BTreeMap::new();
        for held in self.held() {
            if let Some(group) = group(&held.resource) {
                groups.entry(group).or_default().held.insert(held.clone(), ());
            }
        }
        groups
    }
    /// What an agent must checkpoint: dynamic reservations and volumes.
    #[must_use]
    pub fn checkpointed(&self) -> Self {
        self.filter(Resource::needs_checkpoint)
    }
    /// Those that `wanted` holds for, with their shares. Costs a look at each, and a step for
    /// each that is kept or each that is left out, whichever are fewer.
    #[must_use]
    pub fn filter(&self, wanted: impl Fn(&Resource) -> bool) -> Self {
        let (kept, left): (Vec<_>, Vec<_>) = self.held().partition(|held| wanted(&held.resource));
        let mut filtered = Self::new();
        if left.len() < kept.len() {
            filtered = self.clone();
            left.into_iter().for_each(|held| filtered.held.remove(held));
        } else {
            kept.into_iter().for_each(|held| filtered.held.insert(held.clone(), ()));
        }
        filtered
    }
    /// The same set, in the memory of another one as far as the two are alike.
    #[must_use]
    pub fn shared_with(&self, other: &Self) -> Self {
        let mut shared = other.clone();
        for key in other.held().chain(self.held()).map(Held::bytes) {
            let own = self.at(&key);
            if shared.at(&key) != own {
                shared.put(&key, own.cloned());
            }
        }
        shared
    }
    /// Keeps once the entries that another set has too. Costs what this one is long.
    pub fn share_entries(&mut self, other: &Self) {
        for own in self.clone().held() {
            let key = own.bytes();
            if let Some(same) = other.at(&key).filter(|same| *same == own && !same.is_clone_of(own))
            {
                self.put(&key, Some(same.clone()));
            }
        }
    }
    /// Every element changed; what becomes equal merges.
    #[must_use]
    pub fn map(&self, change: impl Fn(&Resource) -> Resource) -> Self {
        let mut changed = Self::new();
        for (resource, count) in self.entries() {
            let resource = change(resource);
            changed.add_counted(&resource, count, || Held::new(&resource, count));
        }
        changed
    }

    fn entry_of(&self, resource: &Resource) -> Option<&Held> {
        if self.is_empty() { None } else { self.at(&identity(resource)) }
    }
    /// The entry of an identity.
    pub(crate) fn at(&self, key: &[u8]) -> Option<&Held> {
        self.held.entry(key).map(|(held, ())| held)
    }
    /// The entries, by identity.
    pub(crate) fn held(&self) -> impl Iterator<Item = &Held> {
        self.held.keys()
    }
    /// Makes the entry of an identity this one, or none.
    pub(crate) fn put(&mut self, key: &[u8], held: Option<Held>) {
        match held {
            Some(held) => self.held.insert_at(key, held, ()),
            None => self.held.remove_at(key),
        }
    }
    /// Puts what became of an exchange into its place.
    pub(crate) fn exchange(&mut self, exchange: &Exchange) {
        for entry in exchange.entries().iter().filter(|entry| !entry.is_unchanged()) {
            self.put(entry.key.as_bytes(), entry.after.clone());
        }
    }
}

/// The same identities with the same values and counts; mounts and creators do not matter.
impl PartialEq for Resources {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |(left, right): (&Held, &Held)| {
            left == right
                || left.count == right.count
                    && left.resource.value == right.resource.value
                    && left.bytes() == right.bytes()
        };
        self.held.len() == other.held.len() && self.held().zip(other.held()).all(is_same)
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
        let mut set = Self::new();
        for (resource, count) in &entries {
            set.add_counted(resource, *count, || Held::new(resource, *count));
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
        f.debug_list().entries(self.held()).finish()
    }
}

/// `cpus:4; disk(…)[v1:data]<SHARED>:64<2>`; the number at the end is the shares.
impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, resource) in self.iter().enumerate() {
            let separator = if at == 0 { "" } else { "; " };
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
