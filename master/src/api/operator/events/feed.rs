//! The event feed shared by all subscribers. While there are any, one task copies this replica's
//! history into a window, which each stream reads from its own cursor. Streams have no queue, so a
//! slow one uses no memory; it ends when the window moves past its cursor.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Bytes;
use parking_lot::{Mutex, RwLock};
use resources::set::Resources;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::cache::{Batch, Listener, Told};
use super::limit::Seats;
use crate::api::render::usage;
use crate::api::request::error::Failure;
use crate::auth::Authorizer;
use crate::history::{Event, Forgotten, Place};
use crate::leader::{Handle, Happening, Piece};

/// The pause between history reads. It batches events, so that streams do not wake for each one.
const REST: Duration = Duration::from_millis(5);
/// The maximum number of events encoded together.
const BATCH_EVENTS_MAX: usize = 32;
/// The number of newest batches whose encoded records are cached.
const TEXTS_MAX: usize = 256;
/// The maximum bytes per read of the window. The last batch may exceed it.
const SIP_BYTES_MAX: usize = 64 << 10;
/// The maximum number of batches per read of the window.
const SIP_BATCHES_MAX: usize = 32;

/// The entry point to the shared event window.
pub(crate) struct Feed {
    handle: Handle,
    live: Mutex<Weak<Live>>,
    pub(super) seats: Arc<Seats>,
}

impl Feed {
    pub(crate) fn new(handle: Handle, seats: usize) -> Self {
        Self { handle, live: Mutex::default(), seats: Seats::new(seats) }
    }

    /// Checks that all events after a cursor are still retained.
    pub(super) fn admit(&self, place: Place) -> Result<Place, Failure> {
        let (applied, since) = self.handle.reach_of_history();
        match since {
            Some(since) if since <= place && place.index <= applied => Ok(place),
            Some(since) => Err(Failure::Gone(format!(
                "Cursor {place} is outside the retained events ({since} to {applied}): subscribe \
                 without 'after' to get the current state"
            ))),
            None => Err(Failure::Gone(format!(
                "No events are retained after cursor {place}: subscribe without 'after' to \
                 get the current state"
            ))),
        }
    }

    /// Returns a window that covers `from`, provided that the history still does.
    pub(super) fn join(&self, from: Place) -> Arc<Live> {
        let mut current = self.live.lock();
        if let Some(live) = current.upgrade().filter(|live| live.shared.reaches(from)) {
            return live;
        }
        // Read the whole history: resuming clients tend to arrive together, each with its own
        // cursor.
        let live = Arc::new(Live::start(self.handle.clone()));
        *current = Arc::downgrade(&live);
        live
    }
}

/// A window that follows the history for as long as a subscriber holds it.
pub(super) struct Live {
    shared: Arc<Shared>,
    /// The reader task, aborted on drop.
    _reading: JoinSet<()>,
}

/// The result of one read of the window.
pub(super) struct Sip {
    /// The subscriber's records from each batch, possibly empty.
    pub(super) texts: Vec<Bytes>,
    /// Every event up to this cursor is included or filtered out.
    pub(super) upto: Place,
    /// Whether the read reached the end of the window.
    pub(super) is_all: bool,
}

struct Shared {
    window: RwLock<Window>,
    /// Signals new events in the window.
    moved: watch::Sender<()>,
}

#[derive(Default)]
struct Window {
    /// The batches, each with its cursor range.
    batches: VecDeque<((Place, Place), Batch)>,
    /// The cursor range that the window covers. `None` before the first page.
    reach: Option<(Place, Place)>,
}

impl Live {
    fn start(handle: Handle) -> Self {
        let shared = Arc::new(Shared { window: RwLock::default(), moved: watch::Sender::new(()) });
        let mut reading = JoinSet::new();
        reading.spawn(read(handle, Arc::clone(&shared)));
        Self { shared, _reading: reading }
    }

    /// Returns a receiver that signals new events.
    pub(super) fn moves(&self) -> watch::Receiver<()> {
        self.shared.moved.subscribe()
    }

    /// Returns the next events after a cursor.
    ///
    /// # Errors
    ///
    /// Fails if the window has moved past the cursor.
    pub(super) fn after(
        &self,
        place: Place,
        listener: &Listener,
        authorizer: &Authorizer,
    ) -> Result<Sip, Forgotten> {
        let window = self.shared.window.read();
        // Read the ACLs under the window lock, so that no event in it is newer than they are.
        let audience = &listener.audience(authorizer);
        let (since, upto) = window.reach.unwrap_or((place, place));
        if place < since {
            return Err(Forgotten);
        }
        let begin = window.batches.partition_point(|((_, last), _)| *last <= place);
        let (mut sip, mut bytes) = (Sip { texts: Vec::new(), upto: place, is_all: false }, 0);
        for ((first, last), batch) in window.batches.range(begin..) {
            if bytes >= SIP_BYTES_MAX || sip.texts.len() == SIP_BATCHES_MAX {
                return Ok(sip);
            }
            let text = match place < *first {
                true => batch.text(audience),
                false => batch.text_after(place, audience),
            };
            (bytes, sip.upto) = (bytes + text.len(), *last);
            sip.texts.push(text);
        }
        Ok(Sip { upto: upto.max(place), is_all: true, ..sip })
    }
}

impl Shared {
    /// Returns whether the window covers, or will cover, the events after a cursor.
    fn reaches(&self, place: Place) -> bool {
        self.window.read().reach.is_none_or(|(since, _)| since <= place)
    }

    fn take_in(&self, handle: &Handle, piece: Piece) {
        let Piece { happenings, upto, since } = piece;
        let is_news = !happenings.is_empty();
        let mut told = tell(handle, happenings).into_iter();
        {
            let mut window = self.window.write();
            while told.len() > 0 {
                let batch = Batch::new(told.by_ref().take(BATCH_EVENTS_MAX).collect());
                window.batches.push_back((batch.reach(), batch));
                if let Some(older) = window.batches.len().checked_sub(TEXTS_MAX + 1) {
                    window.batches[older].1.forget_texts();
                }
            }
            while window.batches.front().is_some_and(|((_, last), _)| *last <= since) {
                window.batches.pop_front();
            }
            window.reach = Some((since, upto));
        }
        if is_news {
            self.moved.send_replace(());
        }
    }

    /// Clears the window after a gap in the history, such as a snapshot install.
    fn begin_anew(&self) {
        *self.window.write() = Window::default();
    }
}

/// Follows the history until the last subscriber leaves.
async fn read(handle: Handle, shared: Arc<Shared>) {
    loop {
        let last = shared.window.read().reach.map(|(_, upto)| upto);
        match handle.happened_after(last) {
            Ok(piece) => {
                let (upto, is_all) = (piece.upto, piece.upto == Place::behind(piece.upto.index));
                shared.take_in(&handle, piece);
                if is_all {
                    handle.applied_after(upto.index).await;
                }
            }
            Err(Forgotten) => {
                shared.begin_anew();
                let (applied, since) = handle.reach_of_history();
                if since.is_none() {
                    handle.applied_after(applied).await;
                }
            }
        }
        tokio::time::sleep(REST).await;
    }
}

/// Adds each framework's allocation to its events. That sums over many agents and needs a snapshot.
fn tell(handle: &Handle, happenings: Vec<Happening>) -> Vec<Told> {
    let mut image = None;
    let mut used = |event: &Event| match event {
        Event::FrameworkUpdated(framework) if !framework.agents.is_empty() => {
            usage::allocated_by(image.get_or_insert_with(|| handle.image()), framework)
        }
        _ => Resources::new(),
    };
    let told = happenings.into_iter().map(|Happening { record, operation }| {
        let allocated = used(&record.event);
        Told { record, operation, allocated }
    });
    told.collect()
}
