//! SUBSCRIBE of the operator API (spec §5.4): the state, and from then on everything that changes
//! it, as the log has it; for clients that ask, with events of ours, and from any place of the log
//! on that is still kept. Reading order: this file, `told.rs` (events and their texts),
//! `encode.rs`, `brief.rs` (without a stream), `feed.rs` (one for all subscribers), `seats.rs`,
//! `stream.rs`. Next: `../answers.rs`.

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

/// What a client asks beside the call.
struct Asked {
    vocabulary: Vocabulary,
    begin: Begin,
}

/// Where a stream begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begin {
    /// With the state.
    State,
    /// Behind a place that the client has come to.
    After(Place),
    /// With whatever comes: `?after=now`.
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
