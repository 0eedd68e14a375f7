//! Events as they are told: some at a time, printed once for each audience, and shared by all who
//! belong to it. Must not know who listens. Next: `encode.rs`.

use std::sync::Arc;

use axum::body::Bytes;
use edge::media::Media;
use parking_lot::Mutex;
use resources::collection::Resources;
use resources::id::Principal;

use super::super::bypass::Framing;
use super::super::incoming::Incoming;
use super::super::records;
use super::encode;
use crate::auth::{Authorizer, Viewer};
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

/// Those who read the same bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Audience {
    pub(super) media: Media,
    pub(super) vocabulary: Vocabulary,
    pub(super) framing: Framing,
    /// Whose rights decide; nobody's where everybody sees everything.
    principal: Option<Principal>,
}

impl Audience {
    pub(super) fn new(
        authorizer: &Authorizer,
        media: Media,
        vocabulary: Vocabulary,
        incoming: &Incoming,
    ) -> Self {
        let principal = incoming.principal.clone().filter(|_| !authorizer.is_absent());
        Self { media, vocabulary, framing: Framing::of(incoming.head.version), principal }
    }

    pub(super) fn viewer<'a>(&'a self, authorizer: &'a Authorizer) -> Viewer<'a> {
        Viewer::new(authorizer, self.principal.as_ref())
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
    pub(super) fn text(&self, audience: &Audience, authorizer: &Authorizer) -> Bytes {
        let mut texts = self.texts.lock();
        let Texts::Kept(kept) = &mut *texts else {
            drop(texts);
            return print(&self.told, audience, authorizer);
        };
        if let Some((_, text)) = kept.iter().find(|(other, _)| other == audience) {
            return text.clone();
        }
        let text = print(&self.told, audience, authorizer);
        kept.push((audience.clone(), text.clone()));
        text
    }

    /// The same of those behind a place, for one who goes on in the middle.
    pub(super) fn text_after(
        &self,
        place: Place,
        audience: &Audience,
        authorizer: &Authorizer,
    ) -> Bytes {
        let begin = self.told.partition_point(|told| told.record.place <= place);
        print(&self.told[begin..], audience, authorizer)
    }

    /// Gives the memory of its texts back.
    pub(super) fn forget_texts(&self) {
        *self.texts.lock() = Texts::Forgotten;
    }
}

fn print(told: &[Told], audience: &Audience, authorizer: &Authorizer) -> Bytes {
    let viewer = audience.viewer(authorizer);
    let events = told.iter().filter_map(|told| encode::event(told, &viewer, audience.vocabulary));
    let records = events.map(|event| records::frame(audience.media, &event));
    let pieces: Vec<Bytes> = records.flat_map(|record| audience.framing.around(record)).collect();
    pieces.concat().into()
}
