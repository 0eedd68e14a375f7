//! What is told, once for all who listen: while anybody does, one task reads the history of this
//! replica in pieces and puts it into a window that all streams read from, each from its own
//! place. A stream has no queue, so a slow one costs nothing: when the window has moved past it,
//! it ends. Must not know how records travel. Next: `seats.rs`.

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

/// Rest between two pieces: a stream that wakes up for each event would do nothing else.
const REST: Duration = Duration::from_millis(5);
/// Events that are printed together.
const BATCH_EVENTS_MAX: usize = 32;
/// The newest batches, whose texts are kept: whoever is further behind prints them for itself.
const TEXTS_MAX: usize = 256;
/// Bytes that a stream takes at a time; the last batch may go beyond.
const SIP_BYTES_MAX: usize = 64 << 10;
/// And batches.
const SIP_BATCHES_MAX: usize = 32;

/// The way to what is told.
pub(crate) struct Feed {
    handle: Handle,
    live: Mutex<Weak<Live>>,
    pub(super) seats: Arc<Seats>,
}

impl Feed {
    pub(crate) fn new(handle: Handle, seats: usize) -> Self {
        Self { handle, live: Mutex::default(), seats: Seats::new(seats) }
    }

    /// The place to go on from, if everything behind it is still there.
    pub(super) fn admit(&self, place: Place) -> Result<Place, Failure> {
        let (applied, since) = self.handle.reach_of_history();
        match since {
            Some(since) if since <= place && place.index <= applied => Ok(place),
            Some(since) => Err(Failure::Gone(format!(
                "Events can be told from {since} to {applied}, and not after {place}: subscribe \
                 without 'after' to get the state anew"
            ))),
            None => Err(Failure::Gone(format!(
                "Nothing is known of what happened after {place}: subscribe without 'after' to \
                 get the state anew"
            ))),
        }
    }

    /// The window, which reaches back to `from` as long as the history does.
    pub(super) fn join(&self, from: Place) -> Arc<Live> {
        let mut current = self.live.lock();
        if let Some(live) = current.upgrade().filter(|live| live.shared.reaches(from)) {
            return live;
        }
        // Who continues comes with many others, each from a place of its own: all of it is read.
        let live = Arc::new(Live::start(self.handle.clone()));
        *current = Arc::downgrade(&live);
        live
    }
}

/// A window that moves while somebody holds it.
pub(super) struct Live {
    shared: Arc<Shared>,
    /// Ends when this is dropped.
    _reading: JoinSet<()>,
}

/// What a stream takes from the window at a time.
pub(super) struct Sip {
    /// Of each batch the events that are for it, which may be none.
    pub(super) texts: Vec<Bytes>,
    /// Everything up to here is among them, or is not for it.
    pub(super) upto: Place,
    /// Whether nothing is known behind that.
    pub(super) is_all: bool,
}

struct Shared {
    window: RwLock<Window>,
    /// Says that there is more in the window.
    moved: watch::Sender<()>,
}

#[derive(Default)]
struct Window {
    /// Each with its reach.
    batches: VecDeque<((Place, Place), Batch)>,
    /// Everything between these two is in it. None before the first piece.
    reach: Option<(Place, Place)>,
}

impl Live {
    fn start(handle: Handle) -> Self {
        let shared = Arc::new(Shared { window: RwLock::default(), moved: watch::Sender::new(()) });
        let mut reading = JoinSet::new();
        reading.spawn(read(handle, Arc::clone(&shared)));
        Self { shared, _reading: reading }
    }

    /// Tells when there is more.
    pub(super) fn moves(&self) -> watch::Receiver<()> {
        self.shared.moved.subscribe()
    }

    /// The next events behind a place.
    ///
    /// # Errors
    /// When the window has moved past it.
    pub(super) fn after(
        &self,
        place: Place,
        listener: &Listener,
        authorizer: &Authorizer,
    ) -> Result<Sip, Forgotten> {
        let window = self.shared.window.read();
        // Not before the window stands still: nothing in it is newer than these lists.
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
    /// Whether the window holds what is behind a place, or will.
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

    /// The replica has its state from elsewhere: what happened meanwhile is not known.
    fn begin_anew(&self) {
        *self.window.write() = Window::default();
    }
}

/// Follows the history for as long as anybody listens.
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

/// Adds what a framework uses: a sum over many agents, for which an image of the state is taken.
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
