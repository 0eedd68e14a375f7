//! What makes two resources "the same" (metadata equality, spec §1.6), as bytes by which
//! `collection.rs` orders and finds them. Not part of it: how a volume is mounted, and who
//! created it. How the bytes are made is in `encode.rs`.

use triomphe::Arc;

use crate::containers::trie::TrieKey;
use crate::resource::sort_key::Encoder;
use crate::resource::value::Value;
use crate::resource::{Reservation, Resource};
use crate::types::id::VolumeId;
use crate::types::role::Role;

/// The bytes of a resource's identity. Their order puts volumes last, by (role, id), so that one
/// of them is found by a range.
pub(crate) fn identity(resource: &Resource) -> Vec<u8> {
    let mut encoder = Encoder::new();
    encoder.identity(resource);
    encoder.finish()
}

impl Encoder {
    /// The same in the room of an encoder that makes several.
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
        // The value of what is never divided or merged: there, another value is another thing.
        self.optional(resource.is_counted().then_some(&resource.value), Self::value);
        self.as_bytes()
    }
}

/// An identity that is kept, by the few who look for the same one again and again.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Key(Arc<[u8]>);

impl Key {
    /// The first byte of the key of every volume, and of no other resource.
    pub(crate) const VOLUMES: &'static [u8] = &[1];

    pub(crate) fn of(resource: &Resource) -> Self {
        Self::made_by(&mut Encoder::new(), resource)
    }
    /// The same with the room of an encoder that makes several.
    pub(crate) fn made_by(encoder: &mut Encoder, resource: &Resource) -> Self {
        Self(encoder.identity(resource).into())
    }
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
    /// What the keys of all resources begin with that are of the kind of `like`, no volumes, and
    /// have `stack` at the bottom of theirs.
    pub(crate) fn of_stack(like: &Resource, stack: &[Reservation]) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.optional(None, volume_name);
        encoder.text(&like.name);
        encoder.kind(like.value.kind());
        encoder.reservations(stack);
        let mut bytes = encoder.finish();
        // Without the end of the list, further reservations may follow.
        bytes.pop();
        bytes
    }
    /// What the keys of all volumes with this role and id begin with.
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

/// One entry of a set: a resource and how often it is there. Sets share the resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) resource: Arc<Resource>,
    /// Shares of a shared volume, or copies of an equal indivisible thing; 1 for all else.
    pub(crate) count: u64,
}

/// An entry is its own key. Kept beside it, the bytes would take a quarter of a reservation.
impl TrieKey for Held {
    type Bytes<'a> = Vec<u8>;
    fn bytes(&self) -> Vec<u8> {
        identity(&self.resource)
    }
}

impl Held {
    pub(crate) fn new(resource: &Resource, count: u64) -> Self {
        Self { resource: Arc::new(resource.clone()), count }
    }
    /// Whether the two are one in memory.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.resource, &other.resource) && self.count == other.count
    }
    /// The separate objects of the entry.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Resource> {
        let copies = if self.resource.shared { 1 } else { self.count };
        (0..copies).map(|_| &*self.resource)
    }
    /// Whether so much is in it, so often.
    pub(crate) fn contains(&self, value: &Value, count: u64) -> bool {
        self.count >= count && self.resource.value.contains(value)
    }
    /// Adds a part, or some more of it.
    pub(crate) fn add(&mut self, part: &Resource, count: u64) {
        if part.is_counted() {
            self.count = self.count.saturating_add(count);
        } else {
            Arc::make_mut(&mut self.resource).value = self.resource.value.add(&part.value);
        }
    }
    /// The same without a part, or some of it; none when nothing is left.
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
