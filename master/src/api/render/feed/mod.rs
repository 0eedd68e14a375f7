//! The event feed shared by all subscribers. While there are any, one task copies this replica's
//! history into a window, which each stream reads from its own cursor. Streams have no queue, so a
//! slow one uses no memory; it ends when the window moves past its cursor.
//!
//! - `cache.rs`: event batches, encoded once per audience
//! - `encode.rs`: converts events to wire messages
//! - `line.rs`: flattens those messages to JSON lines
//! - `limit.rs`: the limit on subscribers
//! - `recent.rs`: short summaries of the latest events

pub(crate) mod cache;
pub(crate) mod encode;
pub(crate) mod limit;
mod line;
pub(crate) mod recent;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Bytes;
use parking_lot::{Mutex, RwLock};
use resources::set::Resources;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::cache::{Batch, FeedEvent, SubscriberProfile};
use self::limit::SubscriberLimit;
use crate::api::render::usage;
use crate::api::request::error::ApiError;
use crate::auth::Authorizer;
use crate::history::{CursorExpired, Event, EventCursor};
use crate::leader::{EventPage, EventRecord, Handle};

/// The pause between history reads. It batches events, so that streams do not wake for each one.
const POLL_PAUSE: Duration = Duration::from_millis(5);
/// The maximum number of events encoded together.
const BATCH_EVENTS_MAX: usize = 32;
/// The number of newest batches whose encoded records are cached.
const CACHED_BATCHES_MAX: usize = 256;
/// The maximum bytes per read of the window. The last batch may exceed it.
const READ_BYTES_MAX: usize = 64 << 10;
/// The maximum number of batches per read of the window.
const READ_BATCHES_MAX: usize = 32;

/// The entry point to the shared event window.
pub(crate) struct Feed {
    handle: Handle,
    live: Mutex<Weak<LiveWindow>>,
    pub(crate) limit: Arc<SubscriberLimit>,
}

impl Feed {
    pub(crate) fn new(handle: Handle, subscribers_max: usize) -> Self {
        Self { handle, live: Mutex::default(), limit: SubscriberLimit::new(subscribers_max) }
    }

    /// Checks that a cursor is from this history, and that all events after it are retained.
    pub(crate) fn check_cursor(&self, cursor: EventCursor) -> Result<EventCursor, ApiError> {
        self.handle.resolve_cursor(cursor).map_err(|refusal| {
            ApiError::Gone(format!(
                "Cursor {cursor} {refusal}: subscribe without 'after', and read the state again"
            ))
        })
    }

    /// Returns a window that covers `from`, provided that the history still does.
    pub(crate) fn join(&self, from: EventCursor) -> Arc<LiveWindow> {
        let mut current = self.live.lock();
        if let Some(live) = current.upgrade().filter(|live| live.shared.covers(from)) {
            return live;
        }
        // Read the whole history: resuming clients tend to arrive together, each with its own
        // cursor.
        let live = Arc::new(LiveWindow::start(self.handle.clone()));
        *current = Arc::downgrade(&live);
        live
    }
}

/// A window that follows the history for as long as a subscriber holds it.
pub(crate) struct LiveWindow {
    shared: Arc<Shared>,
    /// The reader task, aborted on drop.
    _reader_task: JoinSet<()>,
}

/// The result of one read of the window.
pub(crate) struct FeedRead {
    /// One element per batch read, even if all its events were filtered out. An empty list thus
    /// means that the subscriber has caught up.
    pub(crate) records: Vec<Bytes>,
    /// Every event up to this cursor is included or filtered out.
    pub(crate) upto: EventCursor,
    /// Whether the read reached the end of the window.
    pub(crate) is_caught_up: bool,
}

struct Shared {
    window: RwLock<Window>,
    /// Signals new events in the window.
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Window {
    /// The batches, each with its cursor range.
    batches: VecDeque<((EventCursor, EventCursor), Batch)>,
    /// The cursor range that the window covers. `None` before the first page.
    range: Option<(EventCursor, EventCursor)>,
}

impl LiveWindow {
    fn start(handle: Handle) -> Self {
        let shared =
            Arc::new(Shared { window: RwLock::default(), changed: watch::Sender::new(()) });
        let mut reading = JoinSet::new();
        reading.spawn(follow_history(handle, Arc::clone(&shared)));
        Self { shared, _reader_task: reading }
    }

    /// Returns a receiver that signals new events.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.shared.changed.subscribe()
    }

    /// Returns the next events after a cursor.
    ///
    /// # Errors
    ///
    /// Fails if the window has moved past the cursor.
    pub(crate) fn read_after(
        &self,
        cursor: EventCursor,
        profile: &SubscriberProfile,
        authorizer: &Authorizer,
    ) -> Result<FeedRead, CursorExpired> {
        let window = self.shared.window.read();
        // Read the ACLs under the window lock, so that no event in it is newer than they are.
        let audience = &profile.audience(authorizer);
        let (since, upto) = window.range.unwrap_or((cursor, cursor));
        if cursor < since {
            return Err(CursorExpired);
        }
        let begin = window.batches.partition_point(|((_, last), _)| *last <= cursor);
        let (mut result, mut bytes) =
            (FeedRead { records: Vec::new(), upto: cursor, is_caught_up: false }, 0);
        for ((first, last), batch) in window.batches.range(begin..) {
            if bytes >= READ_BYTES_MAX || result.records.len() == READ_BATCHES_MAX {
                return Ok(result);
            }
            let records = if cursor < *first {
                batch.encoded(audience)
            } else {
                batch.encoded_after(cursor, audience)
            };
            (bytes, result.upto) = (bytes + records.len(), *last);
            result.records.push(records);
        }
        Ok(FeedRead { upto: upto.max(cursor), is_caught_up: true, ..result })
    }
}

impl Shared {
    /// Returns whether the window covers, or will cover, the events after a cursor.
    fn covers(&self, cursor: EventCursor) -> bool {
        self.window.read().range.is_none_or(|(since, _)| since <= cursor)
    }

    fn append_page(&self, handle: &Handle, page: EventPage) {
        let EventPage { events: records, next, oldest } = page;
        let has_events = !records.is_empty();
        let mut events = enrich(handle, records).into_iter();
        {
            let mut window = self.window.write();
            while events.len() > 0 {
                let batch = Batch::new(events.by_ref().take(BATCH_EVENTS_MAX).collect());
                window.batches.push_back((batch.cursor_range(), batch));
                if let Some(older) = window.batches.len().checked_sub(CACHED_BATCHES_MAX + 1) {
                    window.batches[older].1.evict_cache();
                }
            }
            while window.batches.front().is_some_and(|((_, last), _)| *last <= oldest) {
                window.batches.pop_front();
            }
            window.range = Some((oldest, next));
        }
        if has_events {
            self.changed.send_replace(());
        }
    }

    /// Clears the window after a gap in the history, such as a snapshot install.
    fn reset(&self) {
        *self.window.write() = Window::default();
    }
}

/// Follows the history until the last subscriber leaves.
async fn follow_history(handle: Handle, shared: Arc<Shared>) {
    loop {
        let last = shared.window.read().range.map(|(_, upto)| upto);
        match handle.events_after(last) {
            Ok(page) => {
                let (upto, is_caught_up) = (page.next, page.next.is_end_of_entry());
                shared.append_page(&handle, page);
                if is_caught_up {
                    handle.applied_after(upto.index).await;
                }
            }
            Err(CursorExpired) => {
                shared.reset();
                let (applied, since) = handle.history_range();
                if since.is_none() {
                    handle.applied_after(applied).await;
                }
            }
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}

/// Adds each framework's allocation to its events. That sums over many agents and needs a snapshot.
fn enrich(handle: &Handle, records: Vec<EventRecord>) -> Vec<FeedEvent> {
    let mut snapshot = None;
    let mut used = |event: &Event| match event {
        Event::FrameworkUpdated(framework) if !framework.agents.is_empty() => {
            usage::allocated_by(snapshot.get_or_insert_with(|| handle.snapshot()), framework)
        }
        _ => Resources::new(),
    };
    let events = records.into_iter().map(|EventRecord { record, operation }| {
        let allocated = used(&record.event);
        FeedEvent { record, operation, allocated }
    });
    events.collect()
}
