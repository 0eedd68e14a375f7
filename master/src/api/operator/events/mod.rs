//! Operator SUBSCRIBE: streams the state, then every change in log order. A client can opt in to
//! Holdfast's own events and resume from any cursor that is still retained.
//!
//! - `feed.rs`: the event window shared by all subscribers
//! - `cache.rs`: event batches, encoded once per audience
//! - `encode.rs`: converts events to wire messages
//! - `stream.rs`: one subscriber's stream
//! - `limit.rs`: the limit on subscribers
//! - `recent.rs`: short summaries of the latest events

mod cache;
mod encode;
mod feed;
mod limit;
mod recent;
mod stream;

use std::sync::Arc;

use axum::response::Response;
use edge::media::Media;

use crate::api::App;
use crate::api::render::offers::Offers;
use crate::api::render::{records, v1_state};
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::server::chunk_writer::Framing;
use crate::history::Place;
use crate::leader::{Consistency, Leadership};

use self::cache::{Listener, Vocabulary};
pub(crate) use self::feed::Feed;
pub(crate) use self::recent::{Brief, last};
use self::stream::Opening;

/// The query parameters of SUBSCRIBE.
struct Asked {
    vocabulary: Vocabulary,
    begin: Begin,
}

/// The starting point of a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begin {
    /// Start with the full state.
    State,
    /// Resume after the client's cursor.
    After(Place),
    /// Send only new events: `?after=now`.
    Now,
}

impl Asked {
    fn of(incoming: &Incoming) -> Result<Self, Failure> {
        let query = incoming.query()?;
        let vocabulary = match query.get("holdfast_events").map(String::as_str) {
            None | Some("false") => Vocabulary::Mesos,
            Some("true") => Vocabulary::Full,
            Some(other) => {
                return Err(Failure::bad_request(format!(
                    "Expecting 'holdfast_events' to be 'true' or 'false', found '{other}'"
                )));
            }
        };
        let begin = match query.get("after").map(String::as_str) {
            None => Begin::State,
            Some(_) if vocabulary == Vocabulary::Mesos => {
                return Err(Failure::bad_request("Expecting 'holdfast_events=true' with 'after'"));
            }
            Some("now") => Begin::Now,
            Some(text) => {
                let malformed = |error| Failure::bad_request(format!("Malformed 'after': {error}"));
                Begin::After(text.parse().map_err(malformed)?)
            }
        };
        Ok(Self { vocabulary, begin })
    }
}

/// Opens the stream.
pub(crate) async fn open(
    app: &App,
    incoming: &Incoming,
    media: Media,
) -> Result<Response, Failure> {
    let Asked { vocabulary, begin } = Asked::of(incoming)?;
    let view = app.view(incoming, Consistency::Linearizable).await?;
    let Leadership::Leading { term } = view.leadership else {
        return Err(app.not_here(incoming));
    };
    let (framing, principal) = (Framing::of(incoming.head.version), incoming.principal.clone());
    let from = match begin {
        Begin::State | Begin::Now => Place::behind(view.applied),
        Begin::After(place) => app.feed.admit(place)?,
    };
    let subscribed = encode::subscribed(from, vocabulary);
    let first = match begin {
        Begin::State => {
            let source = Arc::new(app.source(incoming, view, Offers::now(app).await));
            v1_state::subscribed(&source, media, &subscribed).record().await
        }
        Begin::After(_) | Begin::Now => records::frame(media, &subscribed),
    };
    let opening = Opening {
        from,
        listener: Listener { media, vocabulary, framing, principal },
        term,
        leadership: app.handle.leadership_changes(),
        config: Arc::clone(&app.config),
    };
    Ok(stream::respond(&app.feed, first, opening))
}
