//! Validates calls to the agent's `POST /api/v1` and serves the read-only ones. See
//! `docs/mesos/operator-api.md`.
//!
//! The realm is `mesos-agent-readwrite`. The method, body and media types are checked as on a
//! master. GET_RESOURCE_PROVIDERS is always empty.

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response as Answer};
use edge::auth::{Action, Viewer};
use edge::media::{self, ContentTypeError, Media};
use edge::version;
use prost::Message as _;

use agent_protocol::message::Outcome;
use proto::convert;
use proto::json;
use proto::mesos::v1;
use proto::mesos::v1::agent::call::Type;
use proto::mesos::v1::agent::{Call, Response, response};
use resources::format::wire::Format;
use resources::operation::Operation;
use resources::resource::stable_id::operation_uuid;
use resources::types::id::{AgentId, OperationId};

use super::nested::{self, Caller};
use super::{
    Server, access, current_view, method_not_allowed, plain, process, read_body, ready_driver,
    recovering, render, within_budget,
};
use crate::config::images::ImageConfig;
use crate::core::event::CompletedOrder;
use crate::driver::{View, agent_info};
use crate::exec::image;

/// Handles one request. It authenticates the client itself, since an executor's token is enough for
/// the calls on nested containers, and reads the body itself, since one call is streamed.
pub(super) async fn serve(
    server: &Server,
    parts: &Parts,
    body: Body,
) -> Result<Answer, Box<Answer>> {
    let Parts { headers, method, .. } = parts;
    let own_container = access::executor_container(server, headers);
    let (principal, refusal) = match access::authenticate(server, "/api/v1", headers).await {
        Ok(principal) => (principal, None),
        Err(refusal) if own_container.is_some() => (None, Some(refusal)),
        Err(refusal) => return Err(refusal),
    };
    let viewer = Viewer::new(&server.access.authorizer, principal.as_ref());
    let caller = own_container.as_deref().map_or(Caller::Client(&viewer), Caller::Executor);
    if method == Method::POST && nested::is_streamed(headers) {
        return nested::attach_input(server, caller, parts, body).await;
    }
    let body = read_body(parts, body).await?;
    ready_driver(server).ok_or_else(recovering)?;
    if method != Method::POST {
        return Err(method_not_allowed(method).into());
    }
    let call: Call = decode(headers, &body)?;
    if nested::serves(call.r#type()) {
        return nested::call(server, caller, parts, call).await;
    }
    refusal.map_or(Ok(()), Err)?;
    if call.r#type() == Type::GetMetrics {
        return Ok(super::scrape::call(server, headers).await);
    }
    let render = || async {
        let Some(view) = current_view(server).await else { return recovering() };
        answer(parts, call.clone(), view, server, &viewer).await
    };
    Ok(within_budget(parts, render).await)
}

/// Handles a call that is not about nested containers.
async fn answer(
    Parts { headers, uri, .. }: &Parts,
    call: Call,
    view: View,
    server: &Server,
    viewer: &Viewer<'_>,
) -> Answer {
    let Some(kind) = call.r#type else {
        return bad_request("Failed to validate agent::Call: Expecting 'type' to be present");
    };
    let Some(media) = media::of_response(headers) else { return not_acceptable() };
    let kind = Type::try_from(kind).unwrap_or(Type::Unknown);
    if let Type::SetLoggingLevel | Type::ListFiles | Type::ReadFile = kind {
        return match process::call(kind, call, uri.query(), &view, server, viewer).await {
            Ok(Some(response)) => encode(&response, media),
            Ok(None) => StatusCode::OK.into_response(),
            Err(rejection) => *rejection,
        };
    }
    if let (Type::PruneImages, Some(images)) = (kind, &server.images) {
        return prune_images(call, images.clone(), viewer).await;
    }
    if kind == Type::GetFlags && !viewer.can_view_flags() {
        return access::forbidden("view the flags");
    }
    let view = access::filter_view(view, viewer);
    match respond(kind, &view, server) {
        Some(response) => encode(&response, media),
        None => {
            plain(StatusCode::NOT_IMPLEMENTED, format!("{} is not supported", kind.as_str_name()))
        }
    }
}

async fn prune_images(call: Call, config: ImageConfig, viewer: &Viewer<'_>) -> Answer {
    if !viewer.may(Action::PruneImages, None) {
        return access::forbidden("prune images");
    }
    let excluded = call.prune_images.unwrap_or_default();
    let prune = move || image::prune(&config, &excluded.excluded_images);
    match tokio::task::spawn_blocking(prune).await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(_) => StatusCode::OK.into_response(),
        Err(reason) => plain(StatusCode::INTERNAL_SERVER_ERROR, reason),
    }
}

pub(super) fn bad_request(text: impl Into<String>) -> Answer {
    plain(StatusCode::BAD_REQUEST, text)
}

/// Decodes a JSON or protobuf request body.
pub(super) fn decode<M: prost::Message + prost::Name + Default>(
    headers: &HeaderMap,
    body: &Bytes,
) -> Result<M, Box<Answer>> {
    let rejection = match media::of_request(headers) {
        Ok(Media::Json) => match json::decode(body) {
            Ok(message) => return Ok(message),
            Err(error) => bad_request(format!("Failed to parse body into JSON: {error}")),
        },
        Ok(Media::Protobuf) => match json::decode_binary(body) {
            Ok(message) => return Ok(message),
            Err(error) => bad_request(format!("Failed to parse body into Call: {error}")),
        },
        Err(ContentTypeError::Missing) => bad_request("Expecting 'Content-Type' to be present"),
        Err(ContentTypeError::Unsupported) => {
            let text = "Expecting 'Content-Type' of application/json or application/x-protobuf";
            plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, text)
        }
    };
    Err(Box::new(rejection))
}

/// Returns the 406 response for a client that accepts neither JSON nor protobuf.
pub(super) fn not_acceptable() -> Answer {
    let text = "Expecting 'Accept' to allow application/json or application/x-protobuf";
    plain(StatusCode::NOT_ACCEPTABLE, text)
}

pub(super) fn encode(response: &Response, media: Media) -> Answer {
    let body = match media {
        Media::Json => json::encode_response(response),
        Media::Protobuf => response.encode_to_vec(),
    };
    ([(CONTENT_TYPE, media.header())], body).into_response()
}

fn flags(server: &Server) -> Vec<v1::Flag> {
    let flag = |(name, value): (&String, &String)| v1::Flag {
        name: name.clone(),
        value: Some(value.clone()),
    };
    server.flags.iter().map(flag).collect()
}

/// Builds the response to a call, or `None` if the call is not supported.
fn respond(kind: Type, view: &View, server: &Server) -> Option<Response> {
    let of_type =
        |kind: response::Type| Response { r#type: Some(kind.into()), ..Response::default() };
    let response = match kind {
        Type::GetHealth => Response {
            get_health: Some(response::GetHealth { healthy: true }),
            ..of_type(response::Type::GetHealth)
        },
        Type::GetVersion => Response {
            get_version: Some(response::GetVersion { version_info: version::version_info() }),
            ..of_type(response::Type::GetVersion)
        },
        Type::GetFlags => Response {
            get_flags: Some(response::GetFlags { flags: flags(server) }),
            ..of_type(response::Type::GetFlags)
        },
        Type::GetLoggingLevel => Response {
            get_logging_level: Some(response::GetLoggingLevel { level: server.verbosity.level() }),
            ..of_type(response::Type::GetLoggingLevel)
        },
        Type::GetAgent => Response {
            get_agent: Some(response::GetAgent {
                agent_info: Some(agent_info(&view.identity, view.agent_id.as_ref())),
                ..Default::default()
            }),
            ..of_type(response::Type::GetAgent)
        },
        Type::GetState => Response {
            get_state: Some(response::GetState {
                get_tasks: Some(render::tasks(view)),
                get_executors: Some(render::executors(view)),
                get_frameworks: Some(render::frameworks(view)),
            }),
            ..of_type(response::Type::GetState)
        },
        Type::GetOperations => Response {
            get_operations: Some(response::GetOperations { operations: operations(view) }),
            ..of_type(response::Type::GetOperations)
        },
        Type::GetFrameworks => Response {
            get_frameworks: Some(render::frameworks(view)),
            ..of_type(response::Type::GetFrameworks)
        },
        Type::GetExecutors => Response {
            get_executors: Some(render::executors(view)),
            ..of_type(response::Type::GetExecutors)
        },
        Type::GetTasks => {
            Response { get_tasks: Some(render::tasks(view)), ..of_type(response::Type::GetTasks) }
        }
        Type::GetContainers => Response {
            get_containers: Some(render::containers(view)),
            ..of_type(response::Type::GetContainers)
        },
        Type::GetResourceProviders => Response {
            get_resource_providers: Some(response::GetResourceProviders::default()),
            ..of_type(response::Type::GetResourceProviders)
        },
        _ => return None,
    };
    Some(response)
}

/// Returns the pending operations and those whose outcome no master has acknowledged.
fn operations(view: &View) -> Vec<v1::Operation> {
    let is_shown = |operation: &Operation| !matches!(operation, Operation::Launch(_));
    let pending = view
        .pending
        .iter()
        .filter(|order| is_shown(&order.operation))
        .map(|order| operation(view, &order.operation_id, Some(&order.operation), None));
    let completed =
        view.completed.iter().filter(|completed| completed.operation.as_ref().is_none_or(is_shown));
    let completed = completed.map(|CompletedOrder { result, operation: done }| {
        operation(view, &result.operation_id, done.as_ref(), Some(&result.outcome))
    });
    completed.chain(pending).collect()
}

fn operation(
    view: &View,
    id: &OperationId,
    operation: Option<&Operation>,
    outcome: Option<&Outcome>,
) -> v1::Operation {
    let (state, message) = match outcome {
        None => (v1::OperationState::OperationPending, None),
        Some(Outcome::Finished) => (v1::OperationState::OperationFinished, None),
        Some(Outcome::Failed { reason }) => {
            (v1::OperationState::OperationFailed, Some(reason.clone()))
        }
    };
    let uuid = operation_uuid(view.agent_id.as_ref().map_or("", AgentId::as_str), id);
    let uuid = v1::Uuid { value: uuid.to_vec().into() };
    let agent_id = view.agent_id.as_ref().map(|id| v1::AgentId { value: id.to_string() });
    v1::Operation {
        framework_id: None,
        agent_id: agent_id.clone(),
        info: operation
            .map(|operation| convert::operation::to_wire(operation, None, Format::Post))
            .unwrap_or_default(),
        latest_status: v1::OperationStatus {
            operation_id: Some(v1::OperationId { value: id.to_string() }),
            state: state.into(),
            message,
            uuid: Some(uuid.clone()),
            agent_id,
            ..Default::default()
        },
        statuses: Vec::new(),
        uuid,
    }
}
