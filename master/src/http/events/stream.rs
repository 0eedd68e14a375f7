//! One subscriber's stream: the state, then each event that is for it in a chunk of its own, and a
//! heartbeat from time to time. It ends cleanly when this master leads no more, when a newer
//! subscriber needs the seat, or when it has fallen too far behind. Next: `../answers.rs`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use std::vec;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::stream;
use http::header::CONTENT_TYPE;
use resources::id::Term;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::super::records;
use super::encode::{self, HEARTBEAT_SECONDS};
use super::feed::{Feed, Live};
use super::seats::Seat;
use super::told::{Audience, Told};
use crate::config::Config;
use crate::history::Place;
use crate::leader::Leadership;

/// What a stream begins with.
pub(super) struct Opening {
    /// The record of SUBSCRIBED.
    pub(super) first: Bytes,
    /// Everything behind this place is told.
    pub(super) from: Place,
    pub(super) audience: Audience,
    /// The term of this master that the stream belongs to.
    pub(super) term: Term,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) config: Arc<Config>,
}

/// The answer that never ends by itself.
pub(super) fn respond(feed: &Feed, opening: Opening) -> Response {
    let media = opening.audience.media;
    let subscriber = Subscriber::new(feed, opening);
    let records = stream::unfold(subscriber, |mut subscriber| async move {
        let record = subscriber.next().await?;
        Some((Ok::<Bytes, Infallible>(record), subscriber))
    });
    let mut response = Response::new(Body::from_stream(records));
    response.headers_mut().insert(CONTENT_TYPE, media.header());
    response
}

struct Subscriber {
    /// The first record, until it is sent.
    first: Option<Bytes>,
    /// Events that are for it, or not, and come next.
    next: vec::IntoIter<Arc<Told>>,
    /// Everything up to here was told, or was not for it.
    upto: Place,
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
        let Opening { first, from, audience, term, leadership, config } = opening;
        let live = feed.join(from);
        // The first one is due at once: clients wait for it.
        let period = Duration::from_secs(u64::from(HEARTBEAT_SECONDS));
        let mut heartbeat = tokio::time::interval_at(Instant::now(), period);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            first: Some(first),
            next: Vec::new().into_iter(),
            upto: from,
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

    /// The next record; none when the stream ends.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        loop {
            if let Some(record) = self.next_told() {
                return Some(record);
            }
            if self.is_over() {
                return None;
            }
            self.moves.borrow_and_update();
            let Ok(next) = self.live.after(&mut self.upto) else {
                tracing::warn!(upto = %self.upto, "a subscriber does not keep up; its stream ends");
                return None;
            };
            self.next = next.into_iter();
            if self.next.len() > 0 {
                continue;
            }
            // Each arm may be dropped: all of them only wait.
            tokio::select! {
                _ = self.moves.changed() => {}
                _ = self.leadership.changed() => {}
                () = self.seat.is_over.cancelled() => return None,
                _ = self.heartbeat.tick() => return Some(self.heartbeat()),
            }
        }
    }

    fn next_told(&mut self) -> Option<Bytes> {
        self.next.by_ref().find_map(|told| {
            self.upto = told.record.place;
            told.text(&self.audience, &self.config.authorizer)
        })
    }

    fn heartbeat(&self) -> Bytes {
        let heartbeat = encode::heartbeat(self.upto, self.audience.vocabulary);
        records::frame(self.audience.media, &heartbeat)
    }

    /// Whether this master leads in that term no more, or somebody else needs the seat.
    fn is_over(&mut self) -> bool {
        let is_led =
            *self.leadership.borrow_and_update() == Leadership::Leading { term: self.term };
        !is_led || self.leadership.has_changed().is_err() || self.seat.is_over.is_cancelled()
    }
}
