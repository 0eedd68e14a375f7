//! Operator SUBSCRIBE: streams the state, then every change in log order. A client can opt in to
//! Holdfast's own events and resume from any cursor that is still retained.
//! `GET /api/v1/events` streams the same changes as JSON lines.
//!
//! `stream.rs` is one subscriber's stream. It reads the shared window in `render/feed/`.

mod stream;

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use edge::media::Media;
use resources::format::parse;

use crate::api::app::App;
use crate::api::render::offers::Offers;
use crate::api::render::records::Framing;
use crate::api::render::v1_state;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::history::EventCursor;
use crate::leader::{Consistency, Leadership};

use self::stream::StreamParams;
use crate::api::render::feed::cache::{Encoding, EventSet, SubscriberProfile};
use crate::api::render::feed::encode;

/// The default and longest interval of heartbeats.
const HEARTBEAT_MAX: Duration = Duration::from_secs(encode::HEARTBEAT_SECONDS as u64);
const HEARTBEAT_MIN: Duration = Duration::from_millis(50);

/// The options of a stream.
struct SubscribeOptions {
    encoding: Encoding,
    framing: Framing,
    event_set: EventSet,
    start: StartAt,
    heartbeat: Duration,
    timeout: Duration,
}

/// The starting point of a stream.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartAt {
    /// Start with the full state.
    State(Media),
    /// Resume after the client's cursor.
    After(EventCursor),
    /// Send only new events: `?after=now`.
    Now,
}

impl StartAt {
    fn parse(after: &str) -> Result<Self, ApiError> {
        let malformed = |error| ApiError::bad_request(format!("Malformed 'after': {error}"));
        if after == "now" {
            Ok(Self::Now)
        } else {
            after.parse().map(Self::After).map_err(malformed)
        }
    }
}

impl SubscribeOptions {
    fn of_call(request: &ApiRequest, media: Media) -> Result<Self, ApiError> {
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
            None => StartAt::State(media),
            Some(_) if event_set == EventSet::Mesos => {
                return Err(ApiError::bad_request("Expecting 'holdfast_events=true' with 'after'"));
            }
            Some(after) => StartAt::parse(after)?,
        };
        Ok(Self {
            encoding: Encoding::Records(media),
            framing: Framing::of(request.head.version),
            event_set,
            start,
            heartbeat: HEARTBEAT_MAX,
            timeout: Duration::MAX,
        })
    }

    fn of_route(request: &ApiRequest) -> Result<Self, ApiError> {
        let (mut start, mut heartbeat, mut timeout) = (StartAt::Now, HEARTBEAT_MAX, Duration::MAX);
        for (name, text) in request.query()? {
            let duration = || parse::duration(text).map_err(|error| ApiError::invalid(name, error));
            match name.as_str() {
                "after" => start = StartAt::parse(text)?,
                "heartbeat" => heartbeat = duration()?,
                "timeout" => timeout = duration()?,
                _ => {
                    return Err(ApiError::bad_request(format!(
                        "Unknown parameter '{name}'; expecting 'after', 'heartbeat' or 'timeout'"
                    )));
                }
            }
        }
        if !(HEARTBEAT_MIN..=HEARTBEAT_MAX).contains(&heartbeat) {
            let text = format!("{heartbeat:?} is outside {HEARTBEAT_MIN:?} to {HEARTBEAT_MAX:?}");
            return Err(ApiError::invalid("heartbeat", text));
        }
        // Only Mesos' clients need one chunk for each event.
        let (encoding, framing) = (Encoding::Lines, Framing::Plain);
        Ok(Self { encoding, framing, event_set: EventSet::Full, start, heartbeat, timeout })
    }
}

/// Handles SUBSCRIBE.
pub(crate) async fn subscribe(
    app: &App,
    request: &ApiRequest,
    media: Media,
) -> Result<Response, ApiError> {
    open(app, request, SubscribeOptions::of_call(request, media)?).await
}

/// Handles `GET /api/v1/events`.
pub(crate) async fn watch(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    open(app, request, SubscribeOptions::of_route(request)?).await
}

async fn open(
    app: &App,
    request: &ApiRequest,
    options: SubscribeOptions,
) -> Result<Response, ApiError> {
    let SubscribeOptions { encoding, framing, event_set, start, heartbeat, timeout } = options;
    let view = app.view(request, Consistency::Linearizable).await?;
    let Leadership::Leading { term } = view.leadership else {
        return Err(app.not_leader_error(request));
    };
    let principal = request.principal.clone();
    let from = match start {
        StartAt::State(_) | StartAt::Now => EventCursor::end_of(view.applied, &view.state),
        StartAt::After(cursor) => app.feed.check_cursor(cursor)?,
    };
    let subscribed = encode::subscribed(from, event_set);
    let first = match start {
        StartAt::State(media) => {
            let agents = view.sessions.len();
            let source =
                Arc::new(app.owned_context(request, view, Offers::fetch(&app.handle).await));
            v1_state::subscribed(&source, media, &subscribed)
                .record(request.capacity(), agents)
                .await?
        }
        StartAt::After(_) | StartAt::Now => encoding.encode(subscribed, None),
    };
    let params = StreamParams {
        from,
        profile: SubscriberProfile { encoding, event_set, framing, principal },
        heartbeat,
        timeout,
        term,
        leadership: app.handle.leadership_changes(),
        config: Arc::clone(&app.config),
    };
    Ok(stream::respond(&app.feed, first, params))
}
