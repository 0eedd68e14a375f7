//! One subscriber's stream: the state, then one chunk per event, with periodic heartbeats. It ends
//! cleanly when this master loses leadership, or the subscriber is evicted or falls too far behind.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use futures::{StreamExt as _, stream};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use resources::types::id::Term;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::render::feed::cache::{Encoding, SubscriberProfile};
use crate::api::render::feed::encode;
use crate::api::render::feed::limit::SubscriberSlot;
use crate::api::render::feed::{Feed, FeedRead, LiveWindow};
use crate::config::Config;
use crate::history::EventCursor;
use crate::leader::Leadership;

/// The pause of a caught-up stream, per subscriber: about twice the cost of waking a stream and
/// writing to it. Streams pause independently. If they woke together, the last would wait for the
/// pause and for all the others.
const PAUSE_PER_SUBSCRIBER: Duration = Duration::from_micros(50);

/// The parameters of a new stream.
pub(super) struct StreamParams {
    /// The stream sends the events after this cursor.
    pub(super) from: EventCursor,
    pub(super) profile: SubscriberProfile,
    pub(super) heartbeat: Duration,
    /// The time after which the stream ends.
    pub(super) timeout: Duration,
    /// The leadership term that the stream belongs to.
    pub(super) term: Term,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) config: Arc<Config>,
}

/// Builds the streaming response. `first` is the SUBSCRIBED record.
pub(super) fn respond(feed: &Feed, first: Bytes, params: StreamParams) -> Response {
    let SubscriberProfile { encoding, framing, .. } = params.profile;
    let timeout = tokio::time::sleep(params.timeout);
    let later = stream::unfold(Subscriber::new(feed, params), |mut subscriber| async move {
        Some((subscriber.next().await?, subscriber))
    });
    let pieces = stream::iter([framing.frame(first)])
        .chain(later.take_until(timeout))
        .flat_map(stream::iter);
    let mut response = framing.respond(pieces);
    let content_type = match encoding {
        Encoding::Records(media) => media.header(),
        Encoding::Lines => HeaderValue::from_static("application/x-ndjson"),
    };
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

struct Subscriber {
    /// Every event up to this cursor was sent or filtered out.
    cursor: EventCursor,
    /// Whether the last read caught up with the window.
    should_pause: bool,
    profile: SubscriberProfile,
    config: Arc<Config>,
    window: Arc<LiveWindow>,
    changes: watch::Receiver<()>,
    heartbeat_interval: Duration,
    heartbeat_due: Instant,
    term: Term,
    leadership: watch::Receiver<Leadership>,
    slot: SubscriberSlot,
}

impl Subscriber {
    fn new(feed: &Feed, params: StreamParams) -> Self {
        let StreamParams { from, profile, heartbeat, term, leadership, config, .. } = params;
        let window = feed.join(from);
        Self {
            cursor: from,
            should_pause: false,
            changes: window.changes(),
            slot: feed.limit.acquire(),
            profile,
            config,
            window,
            heartbeat_interval: heartbeat,
            // Send the first heartbeat immediately: clients wait for it.
            heartbeat_due: Instant::now(),
            term,
            leadership,
        }
    }

    /// Returns the next chunks, or `None` when the stream ends.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        if std::mem::take(&mut self.should_pause) {
            let streams = u32::try_from(self.slot.subscriber_count()).unwrap_or(u32::MAX);
            tokio::time::sleep(PAUSE_PER_SUBSCRIBER * streams).await;
        }
        while !self.has_ended() {
            if Instant::now() >= self.heartbeat_due {
                return Some(self.heartbeat());
            }
            self.changes.borrow_and_update();
            let read = self.window.read_after(self.cursor, &self.profile, &self.config.authorizer);
            let Ok(FeedRead { records, upto, is_caught_up }) = read else {
                tracing::warn!(upto = %self.cursor, "subscriber fell behind; closing its stream");
                return None;
            };
            self.cursor = upto;
            if !records.is_empty() {
                self.should_pause = is_caught_up;
                return Some(records);
            }
            // All branches are cancel-safe: they only wait.
            tokio::select! {
                _ = self.changes.changed() => {}
                _ = self.leadership.changed() => {}
                () = self.slot.evicted.cancelled() => {}
                () = tokio::time::sleep_until(self.heartbeat_due) => {}
            }
        }
        None
    }

    fn heartbeat(&mut self) -> Vec<Bytes> {
        self.heartbeat_due = Instant::now() + self.heartbeat_interval;
        let heartbeat = encode::heartbeat(self.cursor, self.profile.event_set);
        self.profile.framing.frame(self.profile.encoding.encode(heartbeat, None))
    }

    /// Returns whether the term has ended or the subscriber was evicted.
    fn has_ended(&mut self) -> bool {
        let is_leader =
            *self.leadership.borrow_and_update() == Leadership::Leading { term: self.term };
        !is_leader || self.leadership.has_changed().is_err() || self.slot.evicted.is_cancelled()
    }
}
