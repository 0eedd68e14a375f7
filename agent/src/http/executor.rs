//! The executor API, `POST /api/v1/executor`: validates calls in Mesos' order, forwards them to the
//! driver, and streams events.
//!
//! An unknown executor gets 400, and a bad token 401. An executor that is not subscribed, or has
//! the token of another, gets 403. An UPDATE needs a `uuid` and SOURCE_EXECUTOR.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use edge::media::{self, Media};
use futures::StreamExt as _;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use proto::convert::status;
use proto::mesos::v1;
use proto::mesos::v1::executor::call::Type;
use proto::mesos::v1::executor::{Call, Event, event};
use proto::{json, recordio};
use resources::task::{ExecutorName, StatusSource, TaskState, TaskStatus};
use resources::types::id::{ExecutorId, FrameworkId, TaskId};
use resources::types::raw_message::RawMessage;

use super::api::{bad_request, decode, not_acceptable};
use super::plain;
use crate::config::token::{Claims, Tokens};
use crate::core::tasks::event::TaskEvent;
use crate::driver::{ExecutorCallError, Handle, Subscription};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// Maximum size of a status's `data`.
const DATA_BYTES_MAX: usize = 64 << 10;

/// Handles one call. The HTTP method is already checked.
pub(super) async fn call(
    headers: &HeaderMap,
    body: &Bytes,
    driver: &Handle,
    tokens: Option<&Tokens>,
) -> Response {
    let claims = match tokens.map(|tokens| claims(tokens, headers)) {
        Some(None) => return unauthenticated(),
        claims => claims.flatten(),
    };
    let call: Call = match decode(headers, body) {
        Ok(call) => call,
        Err(rejection) => return *rejection,
    };
    let Some(kind) = call.r#type.and_then(|kind| Type::try_from(kind).ok()) else {
        return invalid("Expecting 'type' to be present");
    };
    let Some(media) = media::of_response(headers) else { return not_acceptable() };
    let framework_id = FrameworkId::parse(call.framework_id.value.as_str());
    let executor_id = ExecutorId::parse(call.executor_id.value.as_str());
    let executor = match (framework_id, executor_id) {
        (Ok(framework_id), Ok(executor_id)) => ExecutorName { framework_id, executor_id },
        (Err(error), _) => return invalid(&format!("'framework_id' is invalid: {error}")),
        (_, Err(error)) => return invalid(&format!("'executor_id' is invalid: {error}")),
    };
    if tokens.zip(claims).is_some_and(|(tokens, claims)| !tokens.allows(&claims, &executor)) {
        let text = format!("The token was not issued to the current run of executor {executor}");
        return plain(StatusCode::FORBIDDEN, text);
    }
    match kind {
        Type::Subscribe => {
            let Some(subscribe) = call.subscribe else {
                return invalid("Expecting 'subscribe' to be present");
            };
            let subscription = match subscription(executor, subscribe) {
                Ok(subscription) => subscription,
                Err(reason) => return invalid(&reason),
            };
            match driver.subscribe(subscription).await {
                Ok(events) => stream(events, media),
                Err(rejection) => error_response(rejection),
            }
        }
        Type::Update => {
            let Some(update) = call.update else {
                return invalid("Expecting 'update' to be present");
            };
            match parse_update(update.status) {
                Ok(status) => {
                    let event = TaskEvent::Updated(executor.clone(), Box::new(status));
                    call_response(driver.call(executor, event).await)
                }
                Err(reason) => invalid(&reason),
            }
        }
        Type::Message => {
            let Some(message) = call.message else {
                return invalid("Expecting 'message' to be present");
            };
            let data = RawMessage::from(message.data.to_vec());
            let event = TaskEvent::FrameworkMessage(executor.clone(), data);
            call_response(driver.call(executor, event).await)
        }
        // A heartbeat only keeps the connection alive. The empty event checks that the executor is
        // subscribed.
        Type::Heartbeat => {
            let event = TaskEvent::SupervisorEvents(executor.clone(), Vec::new());
            call_response(driver.call(executor, event).await)
        }
        Type::Unknown => invalid("Expecting 'type' to be present"),
    }
}

fn claims(tokens: &Tokens, headers: &HeaderMap) -> Option<Claims> {
    tokens.verify(headers.get(AUTHORIZATION)?.to_str().ok()?)
}

fn unauthenticated() -> Response {
    let challenge = [(WWW_AUTHENTICATE, r#"Bearer realm="mesos-agent-executor""#)];
    let text =
        "Missing or invalid token; send MESOS_EXECUTOR_AUTHENTICATION_TOKEN as a bearer token";
    (StatusCode::UNAUTHORIZED, challenge, text).into_response()
}

fn invalid(reason: &str) -> Response {
    bad_request(format!("Failed to validate executor::Call: {reason}"))
}

fn call_response(result: Result<(), ExecutorCallError>) -> Response {
    match result {
        Ok(()) => StatusCode::ACCEPTED.into_response(),
        Err(rejection) => error_response(rejection),
    }
}

fn error_response(rejection: ExecutorCallError) -> Response {
    match rejection {
        ExecutorCallError::UnknownFramework => bad_request("Framework cannot be found"),
        ExecutorCallError::UnknownExecutor => bad_request("Executor cannot be found"),
        ExecutorCallError::NotSubscribed => {
            plain(StatusCode::FORBIDDEN, "Executor is not subscribed")
        }
        ExecutorCallError::ShuttingDown => {
            let text = "The agent is shutting down";
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], text).into_response()
        }
    }
}

pub(super) fn subscription(
    executor: ExecutorName,
    subscribe: v1::executor::call::Subscribe,
) -> Result<Subscription, String> {
    let task = |task: v1::TaskInfo| {
        TaskId::parse(task.task_id.value).map_err(|error| format!("'task_id': {error}"))
    };
    let tasks = subscribe.unacknowledged_tasks.into_iter().map(task);
    let updates =
        subscribe.unacknowledged_updates.into_iter().map(|update| parse_update(update.status));
    Ok(Subscription {
        executor,
        tasks: tasks.collect::<Result<_, _>>()?,
        updates: updates.collect::<Result<_, _>>()?,
    })
}

pub(super) fn parse_update(wire: v1::TaskStatus) -> Result<TaskStatus, String> {
    if wire.uuid.is_none() {
        return Err("Expecting 'uuid' to be present".to_owned());
    }
    if wire.source != Some(v1::task_status::Source::Executor.into()) {
        return Err("Received Call from executor with a source other than SOURCE_EXECUTOR".into());
    }
    if wire.data.as_ref().is_some_and(|data| data.len() > DATA_BYTES_MAX) {
        return Err(format!("'data' has more than {DATA_BYTES_MAX} bytes"));
    }
    let status = status::from_wire(wire).map_err(|error| error.to_string())?;
    if status.state == TaskState::Staging {
        return Err("TASK_STAGING is not a valid status of an executor".to_owned());
    }
    Ok(TaskStatus { source: StatusSource::Executor, ..status })
}

/// Streams events with one record per chunk, which some clients require
/// (`docs/mesos/compatibility.md`).
fn stream(events: mpsc::Receiver<Event>, media: Media) -> Response {
    let mut heartbeats = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let chunks = futures::stream::unfold((events, heartbeats), |(mut events, mut beats)| async {
        // Both arms are cancel-safe.
        let event = tokio::select! {
            event = events.recv() => event?,
            _ = beats.tick() => {
                Event { r#type: Some(event::Type::Heartbeat.into()), ..Event::default() }
            }
        };
        Some((event, (events, beats)))
    });
    let chunks = chunks.map(move |event| {
        let record = match media {
            Media::Json => json::encode(&event),
            Media::Protobuf => event.encode_to_vec(),
        };
        Ok::<_, Infallible>(recordio::frame(&record))
    });
    ([(CONTENT_TYPE, media.header())], Body::from_stream(chunks)).into_response()
}
