//! Operator SUBSCRIBE: streams the state, then every change in log order. A client can opt in to
//! Holdfast's own events and resume from any cursor that is still retained.
//!
//! `stream.rs` is one subscriber's stream. It reads the shared window in `render/feed/`.

mod stream;

use std::sync::Arc;

use axum::response::Response;
use edge::media::Media;

use crate::api::app::App;
use crate::api::render::offers::Offers;
use crate::api::render::records::Framing;
use crate::api::render::{records, v1_state};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::history::EventCursor;
use crate::leader::{Consistency, Leadership};

use self::stream::StreamParams;
use crate::api::render::feed::cache::{EventSet, SubscriberProfile};
use crate::api::render::feed::encode;

/// The query parameters of SUBSCRIBE.
struct SubscribeOptions {
    event_set: EventSet,
    start: StartAt,
}

/// The starting point of a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartAt {
    /// Start with the full state.
    State,
    /// Resume after the client's cursor.
    After(EventCursor),
    /// Send only new events: `?after=now`.
    Now,
}

impl SubscribeOptions {
    fn of(request: &ApiRequest) -> Result<Self, ApiError> {
        let query = request.query()?;
        let event_set = match query.get("holdfast_events").map(String::as_str) {
            None | Some("false") => EventSet::Mesos,
            Some("true") => EventSet::Full,
            Some(other) => {
                return Err(ApiError::bad_request(format!(
                    "Expecting 'holdfast_events' to be 'true' or 'false', found '{other}'"
                )));
            }
        };
        let start = match query.get("after").map(String::as_str) {
            None => StartAt::State,
            Some(_) if event_set == EventSet::Mesos => {
                return Err(ApiError::bad_request("Expecting 'holdfast_events=true' with 'after'"));
            }
            Some("now") => StartAt::Now,
            Some(text) => {
                let malformed =
                    |error| ApiError::bad_request(format!("Malformed 'after': {error}"));
                StartAt::After(text.parse().map_err(malformed)?)
            }
        };
        Ok(Self { event_set, start })
    }
}

/// Opens the stream.
pub(crate) async fn open(
    app: &App,
    request: &ApiRequest,
    media: Media,
) -> Result<Response, ApiError> {
    let SubscribeOptions { event_set, start } = SubscribeOptions::of(request)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let Leadership::Leading { term } = view.leadership else {
        return Err(app.not_leader_error(request));
    };
    let (framing, principal) = (Framing::of(request.head.version), request.principal.clone());
    let from = match start {
        StartAt::State | StartAt::Now => EventCursor::end_of(view.applied),
        StartAt::After(cursor) => app.feed.check_cursor(cursor)?,
    };
    let subscribed = encode::subscribed(from, event_set);
    let first = match start {
        StartAt::State => {
            let source =
                Arc::new(app.owned_context(request, view, Offers::fetch(&app.handle).await));
            v1_state::subscribed(&source, media, &subscribed).record().await
        }
        StartAt::After(_) | StartAt::Now => records::frame(media, &subscribed),
    };
    let params = StreamParams {
        from,
        profile: SubscriberProfile { media, event_set, framing, principal },
        term,
        leadership: app.handle.leadership_changes(),
        config: Arc::clone(&app.config),
    };
    Ok(stream::respond(&app.feed, first, params))
}
