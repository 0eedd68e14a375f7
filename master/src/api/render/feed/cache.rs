//! Batches of events. Each batch is encoded once per audience, and all subscribers in that audience
//! share the bytes.

use std::sync::Arc;

use axum::body::Bytes;
use edge::media::Media;
use parking_lot::Mutex;
use proto::mesos::v1::master::Event as Message;
use resources::set::Resources;
use resources::types::id::Principal;

use super::{encode, line};
use crate::api::render::records::{self, Framing};
use crate::auth::{AclSnapshot, Authorizer, Viewer};
use crate::history::{EventCursor, Record};
use crate::state::operations::OperationRecord;

/// The event types that a client understands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventSet {
    /// Only Mesos events.
    Mesos,
    /// Holdfast events too, each with its cursor.
    Full,
}

/// The form of a stream's events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Mesos' messages in RecordIO.
    Records(Media),
    /// Flat JSON objects, one on each line.
    Lines,
}

impl Encoding {
    /// Encodes a message. `entry` is its source, if it reports a change.
    pub(crate) fn encode(self, message: Message, entry: Option<&FeedEvent>) -> Bytes {
        match self {
            Self::Records(media) => records::frame(media, &message),
            Self::Lines => line::encode(message, entry),
        }
    }
}

/// A subscriber's principal and encoding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SubscriberProfile {
    pub(crate) encoding: Encoding,
    pub(crate) event_set: EventSet,
    pub(crate) framing: Framing,
    pub(crate) principal: Option<Principal>,
}

/// Subscribers that receive identical bytes. An ACL change creates new audiences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Audience {
    /// The shared profile. It has no principal if there are no ACLs.
    profile: SubscriberProfile,
    acls: AclSnapshot,
}

impl SubscriberProfile {
    /// Returns this subscriber's audience under the current ACLs.
    pub(crate) fn audience(&self, authorizer: &Authorizer) -> Audience {
        let acls = authorizer.snapshot();
        let principal = self.principal.clone().filter(|_| !acls.is_none());
        Audience { profile: Self { principal, ..*self }, acls }
    }
}

/// An event with the state needed to encode it.
pub(crate) struct FeedEvent {
    pub(crate) record: Record,
    /// The operation that the event refers to.
    pub(crate) operation: Option<Arc<OperationRecord>>,
    /// The resources allocated to the event's framework.
    pub(crate) allocated: Resources,
}

/// One or more consecutive events.
pub(crate) struct Batch {
    events: Vec<FeedEvent>,
    cache: Mutex<EncodedCache>,
}

/// The encoded records of a batch, by audience.
enum EncodedCache {
    Cached(Vec<(Audience, Bytes)>),
    /// The batch is too old to cache. Lagging subscribers encode it on demand.
    Evicted,
}

impl Batch {
    pub(crate) const fn new(entry: Vec<FeedEvent>) -> Self {
        Self { events: entry, cache: Mutex::new(EncodedCache::Cached(Vec::new())) }
    }

    /// Returns the cursors of the first and last event.
    pub(crate) fn cursor_range(&self) -> (EventCursor, EventCursor) {
        (self.events[0].record.cursor, self.events[self.events.len() - 1].record.cursor)
    }

    /// Returns the records of all events visible to an audience.
    pub(crate) fn encoded(&self, audience: &Audience) -> Bytes {
        let mut cache = self.cache.lock();
        let EncodedCache::Cached(cached) = &mut *cache else {
            drop(cache);
            return encode_events(&self.events, audience);
        };
        if let Some((_, bytes)) = cached.iter().find(|(other, _)| other == audience) {
            return bytes.clone();
        }
        let bytes = encode_events(&self.events, audience);
        cached.push((audience.clone(), bytes.clone()));
        bytes
    }

    /// Encodes the events after a cursor, for a subscriber that resumes inside the batch.
    pub(crate) fn encoded_after(&self, cursor: EventCursor, audience: &Audience) -> Bytes {
        let begin = self.events.partition_point(|entry| entry.record.cursor <= cursor);
        encode_events(&self.events[begin..], audience)
    }

    /// Drops the cached records.
    pub(crate) fn evict_cache(&self) {
        *self.cache.lock() = EncodedCache::Evicted;
    }
}

fn encode_events(entry: &[FeedEvent], Audience { profile, acls }: &Audience) -> Bytes {
    let authorizer = acls.authorizer();
    let viewer = Viewer::new(&authorizer, profile.principal.as_ref());
    let records = entry.iter().filter_map(|entry| {
        let message = encode::event(entry, &viewer, profile.event_set)?;
        Some(profile.encoding.encode(message, Some(entry)))
    });
    let pieces: Vec<Bytes> = records.flat_map(|record| profile.framing.frame(record)).collect();
    pieces.concat().into()
}
