//! Batches of events. Each batch is encoded once per audience, and all subscribers in that audience
//! share the bytes.

use std::sync::Arc;

use axum::body::Bytes;
use edge::media::Media;
use parking_lot::Mutex;
use resources::set::Resources;
use resources::types::id::Principal;

use super::encode;
use crate::api::render::records;
use crate::api::server::chunk_writer::Framing;
use crate::auth::{Authorizer, InForce, Viewer};
use crate::history::{Place, Record};
use crate::state::operations::OperationRecord;

/// The event types that a client understands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Vocabulary {
    /// Only Mesos events.
    Mesos,
    /// Holdfast events too, each with its cursor.
    Full,
}

/// A subscriber's principal and encoding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Listener {
    pub(super) media: Media,
    pub(super) vocabulary: Vocabulary,
    pub(super) framing: Framing,
    pub(super) principal: Option<Principal>,
}

/// Subscribers that receive identical bytes. An ACL change creates new audiences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Audience {
    /// The shared profile. It has no principal if there are no ACLs.
    like: Listener,
    lists: InForce,
}

impl Listener {
    /// Returns this subscriber's audience under the current ACLs.
    pub(super) fn audience(&self, authorizer: &Authorizer) -> Audience {
        let lists = authorizer.in_force();
        let principal = self.principal.clone().filter(|_| !lists.is_none());
        Audience { like: Self { principal, ..*self }, lists }
    }
}

/// An event with the state needed to encode it.
pub(super) struct Told {
    pub(super) record: Record,
    /// The operation that the event refers to.
    pub(super) operation: Option<Arc<OperationRecord>>,
    /// The resources allocated to the event's framework.
    pub(super) allocated: Resources,
}

/// One or more consecutive events.
pub(super) struct Batch {
    told: Vec<Told>,
    texts: Mutex<Texts>,
}

/// The encoded records of a batch, by audience.
enum Texts {
    Kept(Vec<(Audience, Bytes)>),
    /// The batch is too old to cache. Lagging subscribers encode it on demand.
    Forgotten,
}

impl Batch {
    pub(super) const fn new(told: Vec<Told>) -> Self {
        Self { told, texts: Mutex::new(Texts::Kept(Vec::new())) }
    }

    /// Returns the cursors of the first and last event.
    pub(super) fn reach(&self) -> (Place, Place) {
        (self.told[0].record.place, self.told[self.told.len() - 1].record.place)
    }

    /// Returns the records of all events visible to an audience.
    pub(super) fn text(&self, audience: &Audience) -> Bytes {
        let mut texts = self.texts.lock();
        let Texts::Kept(kept) = &mut *texts else {
            drop(texts);
            return print(&self.told, audience);
        };
        if let Some((_, text)) = kept.iter().find(|(other, _)| other == audience) {
            return text.clone();
        }
        let text = print(&self.told, audience);
        kept.push((audience.clone(), text.clone()));
        text
    }

    /// Encodes the events after a cursor, for a subscriber that resumes inside the batch.
    pub(super) fn text_after(&self, place: Place, audience: &Audience) -> Bytes {
        let begin = self.told.partition_point(|told| told.record.place <= place);
        print(&self.told[begin..], audience)
    }

    /// Drops the cached records.
    pub(super) fn forget_texts(&self) {
        *self.texts.lock() = Texts::Forgotten;
    }
}

fn print(told: &[Told], Audience { like, lists }: &Audience) -> Bytes {
    let authorizer = lists.authorizer();
    let viewer = Viewer::new(&authorizer, like.principal.as_ref());
    let events = told.iter().filter_map(|told| encode::event(told, &viewer, like.vocabulary));
    let records = events.map(|event| records::frame(like.media, &event));
    let pieces: Vec<Bytes> = records.flat_map(|record| like.framing.around(record)).collect();
    pieces.concat().into()
}
