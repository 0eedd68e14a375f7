//! Scheduler SUBSCRIBE: streams events, one record per chunk. A disconnect drops the stream's
//! receiver, which notifies the leader.

use std::sync::Arc;

use axum::response::Response;
use edge::media::Media;
use futures::stream;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use proto::convert;
use proto::mesos::v1::scheduler::Call;
use proto::mesos::v1::scheduler::call::Type;
use raft::adapter::runtime::random;
use resources::types::id::{FrameworkId, StreamId};
use tokio::sync::mpsc;

use super::encode::Encoder;
use super::framework::{self, Defaults, FrameworkDescription};
use super::{STREAM_ID, to_api_error};
use crate::api::app::App;
use crate::api::render::{records, v1_messages};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::Consistency;
use crate::leader::types::scheduler::{SchedulerEvent, SubscribeRequest};
use crate::state::State;
use crate::state::command::Notice;

/// Opens the stream.
pub(super) async fn open(
    app: &App,
    request: &ApiRequest,
    call: Call,
    media: Media,
) -> Result<Response, ApiError> {
    if request.headers().contains_key(STREAM_ID) {
        return Err(ApiError::bad_request(
            "Subscribe calls should not include the 'Mesos-Stream-Id' header",
        ));
    }
    let stream_id = fresh_stream_id();
    let source = match admit(app, request, call, stream_id.clone()).await? {
        Ok(subscribing) => {
            let opened = app.handle.subscribe(subscribing).await;
            EventSource::Leader(opened.map_err(|refusal| to_api_error(app, request, refusal))?)
        }
        Err(reason) => EventSource::Refused(Some(Box::new(Notice::Error(reason)))),
    };
    // A stale read suffices: the master id derives from the cluster id, which does not change.
    let view = app.view(request, Consistency::Stale).await?;
    let master = v1_messages::master(&view, &app.config).get_master.and_then(|get| get.master_info);
    Ok(respond(source, &stream_id, Encoder::new(media, master)))
}

/// Validates and authorizes a SUBSCRIBE. The inner error is sent to the framework as an event.
pub(super) async fn admit(
    app: &App,
    request: &ApiRequest,
    call: Call,
    stream_id: StreamId,
) -> Result<Result<SubscribeRequest, String>, ApiError> {
    let view = app.view(request, Consistency::Stale).await?;
    let info = call.subscribe.as_ref().map(|it| &it.framework_info);
    let attempt = info.map(|info| framework::attempt(request, Type::Subscribe, info));
    let admitted = subscribe_request(app, request, call, stream_id).and_then(|it| {
        match it.framework_id.as_ref().and_then(|id| view.state.service_of(id)) {
            Some(service) => Err(format!("The framework belongs to service '{}'", service.name())),
            None => Ok(it),
        }
    });
    if let Some(attempt) = attempt {
        let reason = match &admitted {
            Ok(admitted) => expected_rejection(&view.state, admitted).map(str::to_owned),
            Err(reason) => Some(reason.clone()),
        };
        Arc::make_mut(&mut app.refused_subscriptions.lock()).record(
            &view.state,
            attempt,
            reason,
            view.now,
        );
    }
    Ok(admitted)
}

/// Returns the reason for which `apply` will reject a SUBSCRIBE. It serves only diagnostics.
fn expected_rejection(state: &State, request: &SubscribeRequest) -> Option<&'static str> {
    let id = request.framework_id.as_ref()?;
    if state.is_framework_removed(id) {
        return Some("the framework has been removed, so its scheduler needs a new id");
    }
    let is_foreign = state.framework(id)?.info.principal != request.subscription.info.principal;
    is_foreign.then_some("its framework id belongs to another principal")
}

/// Builds the request for the leader, or the error to send on the stream.
fn subscribe_request(
    app: &App,
    request: &ApiRequest,
    call: Call,
    stream_id: StreamId,
) -> Result<SubscribeRequest, String> {
    let subscribe = call.subscribe.ok_or("Expecting 'subscribe' to be present")?;
    let framework_id: Option<FrameworkId> =
        convert::framework::id_from_wire(&subscribe.framework_info)
            .map_err(|error| error.to_string())?;
    let description = FrameworkDescription {
        info: subscribe.framework_info,
        suppressed_roles: subscribe.suppressed_roles,
        offer_constraints: subscribe.offer_constraints,
    };
    let principal = request.principal.as_ref();
    let subscription = framework::subscription(app, description, &Defaults::Principal(principal))?;
    framework::authorize(app, &subscription).map_err(|forbidden| forbidden.to_string())?;
    Ok(SubscribeRequest {
        framework_id,
        subscription,
        principal: principal.cloned(),
        source: request.source.clone(),
        stream_id,
    })
}

/// The source of a stream's events.
enum EventSource {
    Leader(mpsc::Receiver<SchedulerEvent>),
    /// A rejected framework receives a single ERROR event.
    Refused(Option<Box<Notice>>),
}

impl EventSource {
    async fn next(&mut self) -> Option<SchedulerEvent> {
        match self {
            Self::Leader(events) => events.recv().await,
            Self::Refused(error) => error.take().map(SchedulerEvent::Notice),
        }
    }
}

fn respond(source: EventSource, stream_id: &StreamId, encoder: Encoder) -> Response {
    let media = encoder.media();
    let records = stream::unfold((source, encoder), |(mut source, mut encoder)| async move {
        loop {
            let event = source.next().await?;
            // Some events only update the encoder and produce no record.
            if let Some(record) = encoder.record(event) {
                return Some((record, (source, encoder)));
            }
        }
    });
    let mut response = records::respond(records);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, media.header());
    if let Ok(value) = HeaderValue::from_str(stream_id.as_str()) {
        headers.insert(STREAM_ID, value);
    }
    response
}

/// Returns a random version 4 UUID as a stream id.
pub(crate) fn fresh_stream_id() -> StreamId {
    let mut bytes = ((u128::from(random()) << 64) | u128::from(random())).to_be_bytes();
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let hex = hex::encode(bytes);
    let parts = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
    StreamId::parse(parts.join("-")).expect("digits and dashes make an id")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_ids_are_uuids() {
        let (one, two) = (fresh_stream_id(), fresh_stream_id());
        assert_ne!(one, two);
        let text = one.as_str();
        assert_eq!(text.len(), 36);
        assert_eq!(&text[14..15], "4");
        assert!(matches!(&text[19..20], "8" | "9" | "a" | "b"), "{text}");
    }
}
