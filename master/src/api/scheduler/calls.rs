//! Converts every call except SUBSCRIBE into a request for the leader. A 202 means only that the
//! call is valid; its result arrives on the event stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::Response;
use http::StatusCode;
use proto::convert::scheduler as parts;
use proto::convert::{self, InvalidWire};
use proto::mesos::v1;
use proto::mesos::v1::scheduler::Call;
use proto::mesos::v1::scheduler::call::{self, Type};
use resources::types::id::{FrameworkId, StreamId};
use resources::types::raw_message::RawMessage;
use resources::types::role::Role;

use super::framework::{self, Defaults, FrameworkDescription};
use super::{STREAM_ID, accept, empty, to_api_error};
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::Consistency;
use crate::leader::types::scheduler::{SchedulerCall, SchedulerError, SchedulerRequest};

/// Validates a call, passes it to the leader and returns 202.
pub(super) async fn queue(
    app: &App,
    request: &ApiRequest,
    kind: Type,
    mut call: Call,
) -> Result<Response, ApiError> {
    let converted = match (kind, call.accept.take()) {
        (Type::Accept, Some(accept)) => {
            let framework_id = framework_id(&call)?;
            accept::to_request(app, request, &framework_id, accept).await?
        }
        _ => convert_stateless(kind, &mut call)?,
    };
    send(app, request, &call, converted).await?;
    Ok(empty(StatusCode::ACCEPTED))
}

/// Handles UPDATE_FRAMEWORK and responds once it is applied. The caller's identity is checked
/// first, so that only the framework itself sees validation and authorization errors.
pub(super) async fn update(
    app: &App,
    request: &ApiRequest,
    mut call: Call,
) -> Result<Response, ApiError> {
    send(app, request, &call, SchedulerRequest::Request).await?;
    let Some(update) = call.update_framework.take() else {
        return Err(ApiError::bad_request("Expecting 'update_framework' to be present"));
    };
    let mut attempt = framework::attempt(request, Type::UpdateFramework, &update.framework_info);
    attempt.framework_id = parts::framework_id(&call);
    let description = FrameworkDescription {
        info: update.framework_info,
        suppressed_roles: update.suppressed_roles,
        offer_constraints: update.offer_constraints,
    };
    let outcome = apply_update(app, request, &call, description).await;
    let failure = outcome.as_ref().err();
    if failure.is_none_or(|it| it.status().is_client_error()) {
        let reason = failure.map(|it| it.to_body().message);
        if let Ok(view) = app.handle.view(Consistency::Stale).await {
            Arc::make_mut(&mut app.refused_subscriptions.lock()).record(
                &view.state,
                attempt,
                reason,
                view.now,
            );
        }
    }
    outcome.map(|()| empty(StatusCode::OK))
}

async fn apply_update(
    app: &App,
    request: &ApiRequest,
    call: &Call,
    description: FrameworkDescription,
) -> Result<(), ApiError> {
    let subscription = framework::subscription(app, description, &Defaults::Nothing)
        .map_err(ApiError::bad_request)?;
    framework::authorize(app, &subscription)?;
    send(app, request, call, SchedulerRequest::Update(Box::new(subscription))).await
}

/// Sends a request to the leader, which checks the principal and the stream id.
pub(super) async fn send(
    app: &App,
    request: &ApiRequest,
    call: &Call,
    to_leader: SchedulerRequest,
) -> Result<(), ApiError> {
    let stream_id = request.header(STREAM_ID).map(StreamId::parse);
    let call = SchedulerCall {
        framework_id: framework_id(call)?,
        // Treat a malformed stream id as that of another stream.
        stream_id: stream_id.map(|parsed| parsed.unwrap_or_else(|_| unmatched_stream_id())),
        principal: request.principal.clone(),
        source: request.source.clone(),
        request: to_leader,
    };
    app.handle.scheduler_call(call).await.map_err(|refusal| to_api_error(app, request, refusal))
}

fn unmatched_stream_id() -> StreamId {
    StreamId::parse("no stream").expect("a constant of the form of an id")
}

/// Parses the framework id. A malformed one is reported as unknown.
fn framework_id(call: &Call) -> Result<FrameworkId, ApiError> {
    parts::framework_id(call)
        .ok_or_else(|| ApiError::bad_request(SchedulerError::UnknownFramework.to_string()))
}

/// Converts the calls that need no state. `decode.rs` has checked that their fields are present.
fn convert_stateless(kind: Type, call: &mut Call) -> Result<SchedulerRequest, InvalidWire> {
    Ok(match kind {
        Type::Teardown => SchedulerRequest::Teardown,
        Type::Decline => {
            let decline = required("decline", call.decline.take())?;
            SchedulerRequest::Decline {
                offer_ids: parts::offer_ids(&decline.offer_ids),
                refuse: parts::refuse_duration(decline.filters.as_ref()),
            }
        }
        Type::Revive => {
            with_roles(call.revive.take().map(|revive| revive.roles), SchedulerRequest::Revive)
        }
        Type::Suppress => with_roles(
            call.suppress.take().map(|suppress| suppress.roles),
            SchedulerRequest::Suppress,
        ),
        Type::Kill => kill(&required("kill", call.kill.take())?)?,
        Type::Shutdown => {
            let shutdown = required("shutdown", call.shutdown.take())?;
            SchedulerRequest::Shutdown {
                agent_id: parts::agent_id(&shutdown.agent_id)?,
                executor_id: parts::executor_id(&shutdown.executor_id)?,
            }
        }
        Type::Acknowledge => {
            let acknowledged = required("acknowledge", call.acknowledge.take())?;
            SchedulerRequest::Acknowledge {
                agent_id: parts::agent_id(&acknowledged.agent_id)?,
                task_id: parts::task_id(&acknowledged.task_id)?,
                uuid: convert::status::uuid_from_wire(&acknowledged.uuid)?,
            }
        }
        Type::AcknowledgeOperationStatus => {
            let field = "acknowledge_operation_status";
            let acknowledged = required(field, call.acknowledge_operation_status.take())?;
            SchedulerRequest::AcknowledgeOperation {
                framework_operation_id: parts::operation_id(&acknowledged.operation_id)?,
                uuid: convert::status::uuid_from_wire(&acknowledged.uuid)?,
            }
        }
        Type::Reconcile => reconcile(&required("reconcile", call.reconcile.take())?)?,
        Type::ReconcileOperations => {
            let field = "reconcile_operations";
            reconcile_operations(&required(field, call.reconcile_operations.take())?)?
        }
        Type::Message => {
            let message = required("message", call.message.take())?;
            SchedulerRequest::Message {
                agent_id: parts::agent_id(&message.agent_id)?,
                executor_id: parts::executor_id(&message.executor_id)?,
                data: RawMessage::from(message.data.to_vec()),
            }
        }
        Type::AcceptInverseOffers => {
            let response = required("accept_inverse_offers", call.accept_inverse_offers.take())?;
            inverse_offer_response(&response.inverse_offer_ids, true, response.filters.as_ref())
        }
        Type::DeclineInverseOffers => {
            let response = required("decline_inverse_offers", call.decline_inverse_offers.take())?;
            inverse_offer_response(&response.inverse_offer_ids, false, response.filters.as_ref())
        }
        Type::Request | Type::Unknown | Type::Subscribe | Type::Accept | Type::UpdateFramework => {
            SchedulerRequest::Request
        }
    })
}

fn kill(kill: &v1::scheduler::call::Kill) -> Result<SchedulerRequest, InvalidWire> {
    Ok(SchedulerRequest::Kill {
        task_id: parts::task_id(&kill.task_id)?,
        agent_id: parts::optional_agent_id(kill.agent_id.as_ref())?,
        grace: parts::grace(kill.kill_policy.as_ref()),
    })
}

fn inverse_offer_response(
    ids: &[v1::OfferId],
    is_accepted: bool,
    filters: Option<&v1::Filters>,
) -> SchedulerRequest {
    let (offer_ids, refuse) = (parts::offer_ids(ids), parts::refuse_duration(filters));
    SchedulerRequest::RespondToInverseOffers { offer_ids, is_accepted, refuse }
}

/// Builds REVIVE or SUPPRESS. A call with an invalid role is accepted and has no effect.
fn with_roles(
    texts: Option<Vec<String>>,
    to_leader: impl FnOnce(BTreeSet<Role>) -> SchedulerRequest,
) -> SchedulerRequest {
    parts::roles(&texts.unwrap_or_default()).map_or(SchedulerRequest::Request, to_leader)
}

fn reconcile(wanted: &call::Reconcile) -> Result<SchedulerRequest, InvalidWire> {
    let task = |task: &call::reconcile::Task| {
        let agent_id = parts::optional_agent_id(task.agent_id.as_ref())?;
        Ok((parts::task_id(&task.task_id)?, agent_id))
    };
    Ok(SchedulerRequest::Reconcile(
        wanted.tasks.iter().map(task).collect::<Result<_, InvalidWire>>()?,
    ))
}

fn reconcile_operations(
    wanted: &call::ReconcileOperations,
) -> Result<SchedulerRequest, InvalidWire> {
    let operation = |operation: &call::reconcile_operations::Operation| {
        let agent_id = parts::optional_agent_id(operation.agent_id.as_ref())?;
        Ok((parts::operation_id(&operation.operation_id)?, agent_id))
    };
    let operations = wanted.operations.iter().map(operation);
    Ok(SchedulerRequest::ReconcileOperations(operations.collect::<Result<_, InvalidWire>>()?))
}

fn required<T>(field: &'static str, value: Option<T>) -> Result<T, InvalidWire> {
    value.ok_or(InvalidWire::Absent(field))
}
