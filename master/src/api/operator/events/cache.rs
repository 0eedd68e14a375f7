//! Events as they are told: some at a time, printed once for each audience, and shared by all who
//! belong to it. Must not know who listens. Next: `encode.rs`.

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

/// Which events a client knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Vocabulary {
    /// Those of Mesos.
    Mesos,
    /// Ours too, and the place of each.
    Full,
}

/// Who listens, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Listener {
    pub(super) media: Media,
    pub(super) vocabulary: Vocabulary,
    pub(super) framing: Framing,
    pub(super) principal: Option<Principal>,
}

/// Those who read the same bytes. It does not outlive a change of the lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Audience {
    /// Without a principal where everybody sees everything.
    like: Listener,
    lists: InForce,
}

impl Listener {
    /// With whom it reads now.
    pub(super) fn audience(&self, authorizer: &Authorizer) -> Audience {
        let lists = authorizer.in_force();
        let principal = self.principal.clone().filter(|_| !lists.is_none());
        Audience { like: Self { principal, ..*self }, lists }
    }
}

/// An event with what of the state belongs to it.
pub(super) struct Told {
    pub(super) record: Record,
    /// The operation that it names.
    pub(super) operation: Option<Arc<OperationRecord>>,
    /// What its framework uses.
    pub(super) allocated: Resources,
}

/// Events that follow each other; at least one.
pub(super) struct Batch {
    told: Vec<Told>,
    texts: Mutex<Texts>,
}

/// The records of a batch by audience.
enum Texts {
    Kept(Vec<(Audience, Bytes)>),
    /// Too old: the few who still want them print them for themselves.
    Forgotten,
}

impl Batch {
    pub(super) const fn new(told: Vec<Told>) -> Self {
        Self { told, texts: Mutex::new(Texts::Kept(Vec::new())) }
    }

    /// The places of its first event and of its last one.
    pub(super) fn reach(&self) -> (Place, Place) {
        (self.told[0].record.place, self.told[self.told.len() - 1].record.place)
    }

    /// The records of all its events that are for an audience.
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

    /// The same of those behind a place, for one who goes on in the middle.
    pub(super) fn text_after(&self, place: Place, audience: &Audience) -> Bytes {
        let begin = self.told.partition_point(|told| told.record.place <= place);
        print(&self.told[begin..], audience)
    }

    /// Gives the memory of its texts back.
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
