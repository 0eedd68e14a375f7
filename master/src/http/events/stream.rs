//! One subscriber's stream: the state, then each event that is for it in a chunk of its own, and a
//! heartbeat from time to time. It ends cleanly when this master leads no more, when a newer
//! subscriber needs the seat, or when it has fallen too far behind. Next: `../answers.rs`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use resources::id::Term;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::super::records;
use super::encode::{self, HEARTBEAT_SECONDS};
use super::feed::{Feed, Live, Sip};
use super::seats::Seat;
use super::told::Audience;
use crate::config::Config;
use crate::history::Place;
use crate::leader::Leadership;

/// What a stream begins with.
pub(super) struct Opening {
    /// Everything behind this place is told.
    pub(super) from: Place,
    pub(super) audience: Audience,
    /// The term of this master that the stream belongs to.
    pub(super) term: Term,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) config: Arc<Config>,
}

/// The answer that never ends by itself; `first` is the record of SUBSCRIBED.
pub(super) fn respond(feed: &Feed, first: Bytes, opening: Opening) -> Response {
    let Audience { media, framing, .. } = opening.audience;
    let later = stream::unfold(Subscriber::new(feed, opening), |mut subscriber| async move {
        Some((subscriber.next().await?, subscriber))
    });
    let pieces = stream::iter([framing.around(first)]).chain(later).flat_map(stream::iter);
    let mut response = framing.answer(pieces);
    response.headers_mut().insert(CONTENT_TYPE, media.header());
    response
}

struct Subscriber {
    /// Everything up to here was told, or was not for it.
    upto: Place,
    /// Whether it has just been told all there is.
    is_to_rest: bool,
    audience: Audience,
    config: Arc<Config>,
    live: Arc<Live>,
    moves: watch::Receiver<()>,
    heartbeat: Interval,
    term: Term,
    leadership: watch::Receiver<Leadership>,
    seat: Seat,
}

impl Subscriber {
    fn new(feed: &Feed, opening: Opening) -> Self {
        let Opening { from, audience, term, leadership, config } = opening;
        let live = feed.join(from);
        // The first one is due at once: clients wait for it.
        let period = Duration::from_secs(u64::from(HEARTBEAT_SECONDS));
        let mut heartbeat = tokio::time::interval_at(Instant::now(), period);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            upto: from,
            is_to_rest: false,
            moves: live.moves(),
            seat: feed.seats.take(),
            audience,
            config,
            live,
            heartbeat,
            term,
            leadership,
        }
    }

    /// The pieces of the next records; none when the stream ends.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        if std::mem::take(&mut self.is_to_rest) {
            tokio::time::sleep(self.live.rest()).await;
            if self.heartbeat.tick().now_or_never().is_some() {
                return Some(self.heartbeat());
            }
        }
        while !self.is_over() {
            self.moves.borrow_and_update();
            let sip = self.live.after(self.upto, &self.audience, &self.config.authorizer);
            let Ok(Sip { texts, upto, is_all }) = sip else {
                tracing::warn!(upto = %self.upto, "a subscriber does not keep up; its stream ends");
                return None;
            };
            self.upto = upto;
            if !texts.is_empty() {
                self.is_to_rest = is_all;
                return Some(texts);
            }
            // Each arm may be dropped: all of them only wait.
            tokio::select! {
                _ = self.moves.changed() => {}
                _ = self.leadership.changed() => {}
                () = self.seat.is_over.cancelled() => {}
                _ = self.heartbeat.tick() => return Some(self.heartbeat()),
            }
        }
        None
    }

    fn heartbeat(&self) -> Vec<Bytes> {
        let heartbeat = encode::heartbeat(self.upto, self.audience.vocabulary);
        self.audience.framing.around(records::frame(self.audience.media, &heartbeat))
    }

    /// Whether this master leads in that term no more, or somebody else needs the seat.
    fn is_over(&mut self) -> bool {
        let is_led =
            *self.leadership.borrow_and_update() == Leadership::Leading { term: self.term };
        !is_led || self.leadership.has_changed().is_err() || self.seat.is_over.is_cancelled()
    }
}
