//! One subscriber's stream: the state, then one chunk per event, with periodic heartbeats. It ends
//! cleanly when this master loses leadership, or the subscriber is evicted or falls too far behind.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use futures::{StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use resources::types::id::Term;
use tokio::sync::watch;
use tokio::time::Instant;

use super::cache::Listener;
use super::encode::{self, HEARTBEAT_SECONDS};
use super::feed::{Feed, Live, Sip};
use super::limit::Seat;
use crate::api::render::records;
use crate::config::Config;
use crate::history::Place;
use crate::leader::Leadership;

/// The pause of a caught-up stream, per subscriber: about twice the cost of waking a stream and
/// writing to it. Streams pause independently. If they woke together, the last would wait for the
/// pause and for all the others.
const REST_EACH: Duration = Duration::from_micros(50);

/// The parameters of a new stream.
pub(super) struct Opening {
    /// The stream sends the events after this cursor.
    pub(super) from: Place,
    pub(super) listener: Listener,
    /// The leadership term that the stream belongs to.
    pub(super) term: Term,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) config: Arc<Config>,
}

/// Builds the streaming response. `first` is the SUBSCRIBED record.
pub(super) fn respond(feed: &Feed, first: Bytes, opening: Opening) -> Response {
    let Listener { media, framing, .. } = opening.listener;
    let later = stream::unfold(Subscriber::new(feed, opening), |mut subscriber| async move {
        Some((subscriber.next().await?, subscriber))
    });
    let pieces = stream::iter([framing.around(first)]).chain(later).flat_map(stream::iter);
    let mut response = framing.answer(pieces);
    response.headers_mut().insert(CONTENT_TYPE, media.header());
    response
}

struct Subscriber {
    /// Every event up to this cursor was sent or filtered out.
    upto: Place,
    /// Whether the last read caught up with the window.
    is_to_rest: bool,
    listener: Listener,
    config: Arc<Config>,
    live: Arc<Live>,
    moves: watch::Receiver<()>,
    heartbeat_due: Instant,
    term: Term,
    leadership: watch::Receiver<Leadership>,
    seat: Seat,
}

impl Subscriber {
    fn new(feed: &Feed, opening: Opening) -> Self {
        let Opening { from, listener, term, leadership, config } = opening;
        let live = feed.join(from);
        Self {
            upto: from,
            is_to_rest: false,
            moves: live.moves(),
            seat: feed.seats.take(),
            listener,
            config,
            live,
            // Send the first heartbeat immediately: clients wait for it.
            heartbeat_due: Instant::now(),
            term,
            leadership,
        }
    }

    /// Returns the next chunks, or `None` when the stream ends.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        if std::mem::take(&mut self.is_to_rest) {
            let streams = u32::try_from(self.seat.among()).unwrap_or(u32::MAX);
            tokio::time::sleep(REST_EACH * streams).await;
        }
        while !self.is_over() {
            if Instant::now() >= self.heartbeat_due {
                return Some(self.heartbeat());
            }
            self.moves.borrow_and_update();
            let sip = self.live.after(self.upto, &self.listener, &self.config.authorizer);
            let Ok(Sip { texts, upto, is_all }) = sip else {
                tracing::warn!(upto = %self.upto, "subscriber fell behind; closing its stream");
                return None;
            };
            self.upto = upto;
            if !texts.is_empty() {
                self.is_to_rest = is_all;
                return Some(texts);
            }
            // All branches are cancel-safe: they only wait.
            tokio::select! {
                _ = self.moves.changed() => {}
                _ = self.leadership.changed() => {}
                () = self.seat.is_over.cancelled() => {}
                () = tokio::time::sleep_until(self.heartbeat_due) => {}
            }
        }
        None
    }

    fn heartbeat(&mut self) -> Vec<Bytes> {
        self.heartbeat_due = Instant::now() + Duration::from_secs(u64::from(HEARTBEAT_SECONDS));
        let heartbeat = encode::heartbeat(self.upto, self.listener.vocabulary);
        self.listener.framing.around(records::frame(self.listener.media, &heartbeat))
    }

    /// Returns whether the term has ended or the subscriber was evicted.
    fn is_over(&mut self) -> bool {
        let is_led =
            *self.leadership.borrow_and_update() == Leadership::Leading { term: self.term };
        !is_led || self.leadership.has_changed().is_err() || self.seat.is_over.is_cancelled()
    }
}
