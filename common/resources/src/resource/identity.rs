//! The identity of a resource (Mesos' metadata equality), as the byte key by which sets order and
//! find their entries. A volume's mount and creator are not part of it.

use triomphe::Arc;

use crate::containers::trie::TrieKey;
use crate::resource::sort_key::Encoder;
use crate::resource::stack::Stack;
use crate::resource::value::Value;
use crate::resource::{Reservation, Resource};
use crate::types::id::VolumeId;
use crate::types::role::Role;

/// Returns the identity key. Volumes sort last, by role and id, so a prefix search finds them.
pub(crate) fn identity(resource: &Resource) -> Vec<u8> {
    let mut encoder = Encoder::new();
    encoder.identity(resource);
    encoder.finish()
}

/// Returns whether two resources have the same identity key, without encoding it.
pub(crate) fn is_same_identity(left: &Resource, right: &Resource) -> bool {
    let flags = |it: &Resource| (it.value.kind(), it.disk.is_some(), it.revocable, it.shared);
    left.name == right.name
        && flags(left) == flags(right)
        && left.reservations == right.reservations
        && (left.volume_id(), left.disk_source()) == (right.volume_id(), right.disk_source())
        && left.allocation_role == right.allocation_role
        && left.provider_id == right.provider_id
        && (!left.is_counted() || left.value == right.value)
}

impl Encoder {
    /// Encodes the identity key, reusing the encoder's buffer.
    pub(crate) fn identity(&mut self, resource: &Resource) -> &[u8] {
        self.clear();
        let volume = resource.volume_id().map(|id| (resource.reservation_role(), id));
        self.optional(volume, volume_name);
        self.text(&resource.name);
        self.kind(resource.value.kind());
        self.reservations(&resource.reservations);
        self.flag(resource.disk.is_some());
        self.optional(resource.disk_source(), Self::disk_source);
        self.optional_text(resource.allocation_role.as_deref().map(Role::as_str));
        self.flag(resource.revocable);
        self.flag(resource.shared);
        self.optional_text(resource.provider_id.as_ref().map(|id| id.as_str()));
        // Counted resources never merge or split, so their value is part of their identity.
        self.optional(resource.is_counted().then_some(&resource.value), Self::value);
        self.as_bytes()
    }
}

/// An owned identity key, for repeated lookups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(Arc<[u8]>);

impl Key {
    /// The first byte of the key of every volume, and of no other resource.
    pub(crate) const VOLUMES: &'static [u8] = &[1];

    pub(crate) fn of(resource: &Resource) -> Self {
        Self::with_encoder(&mut Encoder::new(), resource)
    }
    /// Like `of`, reusing the encoder's buffer.
    pub(crate) fn with_encoder(encoder: &mut Encoder, resource: &Resource) -> Self {
        Self(encoder.identity(resource).into())
    }
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
    /// Returns the key prefix of all non-volume resources with the name and type of `template` and
    /// whose reservations start with `stack`.
    pub(crate) fn of_stack(template: &Resource, stack: &[Reservation]) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.optional(None, volume_name);
        encoder.text(&template.name);
        encoder.kind(template.value.kind());
        encoder.reservations(stack);
        let mut bytes = encoder.finish();
        // Drop the list terminator, so that refinements match too.
        bytes.pop();
        bytes
    }
    /// Returns the length of the key prefix that shows a resource to be reserved, if it is.
    pub(crate) fn reserved_prefix(resource: &Resource) -> Option<usize> {
        // The next byte says whether a volume's role, or else a first reservation, follows.
        let before = match resource.volume_id() {
            Some(_) => Self::VOLUMES.len(),
            None => Self::of_stack(resource, &[]).len(),
        };
        resource.is_reserved().then_some(before + 1)
    }
    /// Returns the key prefix of all volumes with this role and id.
    pub(crate) fn of_volume(role: &Role, id: &VolumeId) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.optional(Some((Some(role), id)), volume_name);
        encoder.finish()
    }
}

impl TrieKey for Key {
    type Bytes<'a> = &'a [u8];
    fn bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
impl Key {
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

fn volume_name(encoder: &mut Encoder, (role, id): (Option<&Role>, &VolumeId)) {
    encoder.optional_text(role.map(Role::as_str));
    encoder.text(id.as_str());
}

/// An entry of a set: a resource, shared between sets, and its count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SetEntry {
    pub(crate) resource: Arc<Resource>,
    /// Shares of a shared volume, or copies of an indivisible resource. Otherwise 1.
    pub(crate) count: u64,
}

/// The key is computed on demand. Storing it would take a quarter of a reservation's memory.
impl TrieKey for SetEntry {
    type Bytes<'a> = Vec<u8>;
    fn bytes(&self) -> Vec<u8> {
        identity(&self.resource)
    }
}

impl SetEntry {
    pub(crate) fn new(resource: &Resource, count: u64) -> Self {
        Self { resource: Arc::new(resource.clone()), count }
    }
    /// Like `new`, but shares the allocation of `stack` if the resource's own stack is equal, so
    /// that the volumes of one reservation hold it once.
    pub(crate) fn sharing(resource: &Resource, count: u64, stack: &Stack) -> Self {
        let mut resource = resource.clone();
        if resource.reservations == *stack {
            resource.reservations.clone_from(stack);
        }
        Self { resource: Arc::new(resource), count }
    }
    /// Returns whether both have the same allocation and count.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.resource, &other.resource) && self.count == other.count
    }
    /// Yields each copy of the resource; a shared volume only once.
    pub(crate) fn copies(&self) -> impl Iterator<Item = &Resource> {
        let copies = if self.resource.shared { 1 } else { self.count };
        (0..copies).map(|_| &*self.resource)
    }
    /// Returns whether the entry contains at least this value and count.
    pub(crate) fn contains(&self, value: &Value, count: u64) -> bool {
        self.count >= count && self.resource.value.contains(value)
    }
    /// Adds the value of `part`, or `count` copies of a counted resource.
    pub(crate) fn add(&mut self, part: &Resource, count: u64) {
        if part.is_counted() {
            self.count = self.count.saturating_add(count);
        } else {
            Arc::make_mut(&mut self.resource).value = self.resource.value.add(&part.value);
        }
    }
    /// Subtracts `part`, or `count` copies of a counted resource. Returns `None` if nothing is
    /// left.
    pub(crate) fn without(&self, part: &Resource, count: u64) -> Option<Self> {
        if part.is_counted() {
            let count = self.count.saturating_sub(count);
            return (count > 0).then(|| Self { count, ..self.clone() });
        }
        let value = self.resource.value.subtract(&part.value);
        (!value.is_empty()).then(|| {
            let resource = Arc::new(Resource { value, ..Resource::clone(&self.resource) });
            Self { resource, count: self.count }
        })
    }
}
