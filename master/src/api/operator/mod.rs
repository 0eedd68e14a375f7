//! The Mesos v1 operator API, `POST /api/v1`. This file checks leadership, method and body in
//! Mesos' order, then dispatches by call type. See docs/mesos/operator-api.md.
//!
//! The first failing check determines the response: authentication in the realm
//! `mesos-master-readwrite` (401), leadership except for stale reads (307 or 503), the method
//! (405), `Content-Type` (400 or 415), the body's size, syntax and required fields (413 or 400),
//! `Accept` (406), and the type UNKNOWN (501). Only Holdfast's own calls allow a `charset` in the
//! content type.
//!
//! GET_AGENTS lists total, allocated and offered resources, and `agent_info.resources` holds the
//! declared ones. The reads of frameworks and tasks include completed and unreachable ones.
//! GET_OPERATIONS lists the pending operations, and those whose final status is unacknowledged.
//!
//! - `agent_commands.rs`: drain, deactivate, reactivate and mark gone
//! - `quota.rs`, `weights.rs`, `maintenance.rs`: cluster-wide rules
//! - `teardown.rs`: framework removal
//! - `process.rs`: this process's log level and log file
//! - `events/`: the event streams

pub(super) mod agent_commands;
pub(super) mod events;
pub(super) mod maintenance;
pub(super) mod process;
pub(super) mod quota;
pub(super) mod teardown;
pub(super) mod weights;

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use edge::media::Media;
use http::Method;
use http::header::CONTENT_TYPE;
use prost::Message as _;
use proto::convert;
use proto::mesos::v1::master::call::Type;
use proto::mesos::v1::master::{self, Call};

use super::app::App;
use super::render::offers::Offers;
use super::render::read_context::ReadContext;
use super::render::respond::or_done;
use super::render::roles::Roles;
use super::render::{v1_messages, v1_state};
use super::request::call_kind::{Kind, is_mutating, kind_of};
use super::request::error::ApiError;
use super::request::options::Options;
use super::request::redirect::LeaderLocation;
use super::request::route::MachineMode;
use super::request::{ApiRequest, negotiate};
use super::resources::{explain, leases, safeguard};
use super::unversioned::read;
use super::write::{execute, rules};
use crate::leader::{Consistency, View};

/// Handles `POST /api/v1`.
pub(crate) async fn call(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    require_leader(app, request).await?;
    if request.head.method != Method::POST {
        // Mesos takes a call on any path below this one. Followers have redirected by now, because
        // a newer leader may know the route.
        let path = request.head.uri.path();
        if !path.trim_end_matches('/').ends_with("/api/v1") {
            return Err(ApiError::unknown_route(path));
        }
        let received = request.head.method.clone();
        return Err(ApiError::MethodNotAllowed { allowed: &[Method::POST], received });
    }
    let (kind, call) = decode(request).await?;
    if is_mutating(kind) {
        return mutate(app, request, kind, call).await;
    }
    check(kind, &call)?;
    let media = negotiate::response_media(request.headers())?;
    let response = match kind_of(kind) {
        Kind::Read => serve_read(app, request, kind, media).await,
        Kind::Mutating => unreachable!("mutating calls are handled above"),
        Kind::Teardown => match &call.teardown {
            Some(args) => teardown::call(app, request, args).await,
            None => Err(invalid("Expecting 'teardown' to be present")),
        },
        Kind::Rule => set_rule(app, request, kind, *call).await,
        Kind::Agent => agent_commands::call(app, request, *call).await,
        Kind::Safeguard => match call.safeguard_volumes {
            Some(args) => Box::pin(safeguard::call(app, request, *args)).await,
            None => Err(invalid("Expecting 'safeguard_volumes' to be present")),
        },
        Kind::Renew => match call.renew_reservations {
            Some(args) => Box::pin(leases::renew(app, request, *args)).await,
            None => Err(invalid("Expecting 'renew_reservations' to be present")),
        },
        Kind::Subscribe => events::subscribe(app, request, media).await,
        Kind::Explain => match call.explain {
            Some(args) => {
                let answer = Box::pin(explain::call(app, request, *args)).await?;
                Ok(respond(&answer, media))
            }
            None => Err(invalid("Expecting 'explain' to be present")),
        },
        Kind::Files => Ok(respond(&process::call(app, request, *call).await?, media)),
        Kind::Logging => match &call.set_logging_level {
            Some(args) => process::set_level(app, request, args),
            None => Err(invalid("Expecting 'set_logging_level' to be present")),
        },
        Kind::Unknown => {
            Err(ApiError::NotImplemented("Call type UNKNOWN is not supported".to_owned()))
        }
    }?;
    Ok(if is_own(kind) && matches!(media, Media::Json) { or_done(response) } else { response })
}

/// Returns whether Mesos lacks this call.
const fn is_own(kind: Type) -> bool {
    matches!(
        kind,
        Type::Explain | Type::SafeguardVolumes | Type::GuardRole | Type::RenewReservations
    )
}

/// Executes an operation on resources.
pub(super) async fn mutate(
    app: &App,
    request: &ApiRequest,
    kind: Type,
    call: Box<Call>,
) -> Result<Response, ApiError> {
    check(kind, &call)?;
    negotiate::response_media(request.headers())?;
    let options = Options::of(request)?;
    let args = convert::operation::from_call(*call)?
        .ok_or_else(|| invalid("Expecting an operation on resources"))?;
    execute::operation(app, request, options, args).await
}

/// Executes a call that sets a rule. Fields that do not belong to the call type are ignored.
async fn set_rule(
    app: &App,
    request: &ApiRequest,
    kind: Type,
    call: Call,
) -> Result<Response, ApiError> {
    match (kind, call) {
        (Type::UpdateQuota, Call { update_quota: Some(args), .. }) => {
            quota::update(app, request, &args).await
        }
        (Type::SetQuota, Call { set_quota: Some(args), .. }) => {
            quota::set(app, request, args.quota_request).await
        }
        (Type::RemoveQuota, Call { remove_quota: Some(args), .. }) => {
            quota::remove(app, request, &args.role).await
        }
        (Type::UpdateMaintenanceSchedule, Call { update_maintenance_schedule: Some(args), .. }) => {
            maintenance::update(app, request, &args.schedule).await
        }
        (Type::StartMaintenance, Call { start_maintenance: Some(args), .. }) => {
            maintenance::set_machines(app, request, &args.machines, MachineMode::Down).await
        }
        (Type::StopMaintenance, Call { stop_maintenance: Some(args), .. }) => {
            maintenance::set_machines(app, request, &args.machines, MachineMode::Up).await
        }
        (Type::UpdateWeights, Call { update_weights: Some(args), .. }) => {
            weights::update(app, request, &args.weight_infos).await
        }
        (Type::GuardRole, Call { guard_role: Some(args), .. }) => {
            rules::guard(app, request, &args).await
        }
        _ => Err(invalid("Expecting the member that 'type' names to be present")),
    }
}

/// Checks leadership before the body is validated. The body is decoded early only where the call
/// type matters: any master serves a stale read, and a mutating call may wait briefly for a leader.
async fn require_leader(app: &App, request: &mut ApiRequest) -> Result<(), ApiError> {
    let is_stale = request.consistency()? == Consistency::Stale;
    let location = app.locate_leader(None).await;
    match location {
        LeaderLocation::Local(_) => return Ok(()),
        LeaderLocation::Remote(_) if !is_stale => return Err(app.not_leader_error(request)),
        LeaderLocation::Remote(_) | LeaderLocation::Unknown => {}
    }
    match decode(request).await.map(|(kind, _)| kind_of(kind)) {
        Ok(Kind::Read | Kind::Files) if is_stale => Ok(()),
        Ok(
            Kind::Mutating
            | Kind::Teardown
            | Kind::Rule
            | Kind::Agent
            | Kind::Safeguard
            | Kind::Renew,
        ) if location == LeaderLocation::Unknown => execute::require_leader(app, request).await,
        Ok(_) | Err(_) => Err(app.not_leader_error(request)),
    }
}

/// Returns the decoded call, reading the body unless the fast path already has.
pub(super) async fn decode(request: &mut ApiRequest) -> Result<(Type, Box<Call>), ApiError> {
    if let Some(decoded) = request.call.take() {
        return Ok(decoded);
    }
    let media = negotiate::request_media(request.headers())?;
    let body = request.bytes().await?;
    if let Err(unsupported) = negotiate::mesos_media(request.headers())
        && !json_type(&body).is_some_and(is_own)
    {
        return Err(unsupported);
    }
    let call: Box<Call> = match media {
        Media::Json => proto::json::decode(&body).map(Box::new).map_err(|error| {
            ApiError::from_json("Failed to convert JSON into Call protobuf", error)
        }),
        Media::Protobuf => proto::json::decode_binary(&body).map(Box::new).map_err(|error| {
            ApiError::from_binary("Failed to parse body into Call protobuf", error)
        }),
    }?;
    let kind = call.r#type.and_then(|number| Type::try_from(number).ok());
    // Mesos' calls take the last of repeated keys, but this one of ours sets permissions.
    if kind == Some(Type::GuardRole) && media == Media::Json {
        edge::input::unique_keys::check(&body).map_err(ApiError::bad_request)?;
    }
    match kind {
        Some(kind) => {
            request.call_type = Some(kind);
            Ok((kind, call))
        }
        None => Err(invalid("Expecting 'type' to be present")),
    }
}

/// Reads only the type of a call in JSON, whose other fields may be invalid.
fn json_type(body: &[u8]) -> Option<Type> {
    #[derive(serde::Deserialize)]
    struct Head {
        r#type: String,
    }
    Type::from_str_name(&negotiate::json_object::<Head>(body).ok()?.r#type)
}

fn invalid(reason: &str) -> ApiError {
    ApiError::bad_request(format!("Failed to validate master::Call: {reason}"))
}

/// Checks that the field required by the call type is present.
fn check(kind: Type, call: &Call) -> Result<(), ApiError> {
    let expect = |is_present: bool, field: &str| {
        if is_present {
            Ok(())
        } else {
            Err(invalid(&format!("Expecting '{field}' to be present")))
        }
    };
    match kind {
        Type::ReserveResources => expect(call.reserve_resources.is_some(), "reserve_resources"),
        Type::UnreserveResources => {
            expect(call.unreserve_resources.is_some(), "unreserve_resources")
        }
        Type::CreateVolumes => expect(call.create_volumes.is_some(), "create_volumes"),
        Type::DestroyVolumes => expect(call.destroy_volumes.is_some(), "destroy_volumes"),
        Type::GrowVolume => {
            let grow = call.grow_volume.as_ref();
            expect(grow.is_some(), "grow_volume")?;
            expect(grow.is_some_and(|grow| grow.agent_id.is_some()), "grow_volume.agent_id")
        }
        Type::ShrinkVolume => {
            let shrink = call.shrink_volume.as_ref();
            expect(shrink.is_some(), "shrink_volume")?;
            expect(shrink.is_some_and(|shrink| shrink.agent_id.is_some()), "shrink_volume.agent_id")
        }
        Type::UpdateQuota => expect(call.update_quota.is_some(), "update_quota"),
        Type::SetQuota => expect(call.set_quota.is_some(), "set_quota"),
        Type::RemoveQuota => expect(call.remove_quota.is_some(), "remove_quota"),
        Type::UpdateWeights => expect(call.update_weights.is_some(), "update_weights"),
        Type::GuardRole => expect(call.guard_role.is_some(), "guard_role"),
        Type::MarkAgentGone => expect(call.mark_agent_gone.is_some(), "mark_agent_gone"),
        Type::SafeguardVolumes => expect(call.safeguard_volumes.is_some(), "safeguard_volumes"),
        Type::DrainAgent => expect(call.drain_agent.is_some(), "drain_agent"),
        Type::DeactivateAgent => expect(call.deactivate_agent.is_some(), "deactivate_agent"),
        Type::ReactivateAgent => expect(call.reactivate_agent.is_some(), "reactivate_agent"),
        Type::UpdateMaintenanceSchedule => {
            expect(call.update_maintenance_schedule.is_some(), "update_maintenance_schedule")
        }
        Type::StartMaintenance => expect(call.start_maintenance.is_some(), "start_maintenance"),
        Type::StopMaintenance => expect(call.stop_maintenance.is_some(), "stop_maintenance"),
        Type::Explain => expect(call.explain.is_some(), "explain"),
        Type::ListFiles => expect(call.list_files.is_some(), "list_files"),
        Type::ReadFile => expect(call.read_file.is_some(), "read_file"),
        _ => Ok(()),
    }
}

async fn serve_read(
    app: &App,
    request: &ApiRequest,
    kind: Type,
    media: Media,
) -> Result<Response, ApiError> {
    let (consistency, viewer) = (request.consistency()?, app.viewer(request));
    let mut read_view = None;
    let answer = match kind {
        Type::GetHealth => v1_messages::health(),
        Type::GetVersion => v1_messages::version(),
        Type::GetLoggingLevel => v1_messages::logging_level(&app.config),
        Type::GetFlags if viewer.can_view_flags() => v1_messages::flags(&app.config),
        Type::GetFlags => {
            return Err(ApiError::Forbidden("not authorized to view the flags".to_owned()));
        }
        Type::GetMetrics => v1_messages::metrics(&read::samples_for(app, request).await),
        _ => {
            let view = app.view(request, consistency).await?;
            if let Type::GetState | Type::GetTasks | Type::GetAgents = kind {
                return stream_large_read(app, request, view, kind, media).await;
            }
            let view = read_view.insert(view);
            let offers = match kind {
                Type::GetExecutors
                | Type::GetOperations
                | Type::GetQuota
                | Type::GetWeights
                | Type::GetMaintenanceSchedule
                | Type::GetMaintenanceStatus
                | Type::GetMaster => Offers::default(),
                _ => Offers::fetch(&app.handle).await,
            };
            let context = ReadContext { view, offers: &offers, viewer };
            if kind == Type::GetMaintenanceStatus {
                let answers = app.handle.inverse_offer_responses().await;
                v1_messages::maintenance_status(&context, &answers)
            } else {
                render_read(app, kind, &context)
            }
        }
    };
    let mut response = respond(&answer, media);
    if let Some(view) = &read_view {
        super::request::staleness::add_headers(
            &app.handle,
            consistency,
            view.applied,
            &mut response,
        );
    }
    Ok(response)
}

fn respond(answer: &master::Response, media: Media) -> Response {
    let body = match media {
        Media::Json => proto::json::encode_response(answer),
        Media::Protobuf => answer.encode_to_vec(),
    };
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, media.header());
    response
}

/// Streams GET_STATE, GET_TASKS or GET_AGENTS, which can be very large.
async fn stream_large_read(
    app: &App,
    request: &ApiRequest,
    view: View,
    kind: Type,
    media: Media,
) -> Result<Response, ApiError> {
    let (consistency, applied) = (request.consistency()?, view.applied);
    let offers =
        if kind == Type::GetTasks { Offers::default() } else { Offers::fetch(&app.handle).await };
    let source = Arc::new(app.owned_context(request, view, offers));
    let body = match kind {
        Type::GetState => v1_state::state(&source, media),
        Type::GetAgents => v1_state::agents(&source, media),
        _ => v1_state::tasks(&source, media),
    };
    let mut response = body.respond(media.header());
    super::request::staleness::add_headers(&app.handle, consistency, applied, &mut response);
    Ok(response)
}

/// Renders the reads that need the state.
fn render_read(app: &App, kind: Type, context: &ReadContext<'_>) -> master::Response {
    match kind {
        Type::GetFrameworks => v1_messages::frameworks(context),
        Type::GetExecutors => v1_messages::executors(context),
        Type::GetOperations => v1_messages::operations(context),
        Type::GetRoles => v1_messages::roles(&Roles::of(context, app.config.whitelist.as_ref())),
        Type::GetQuota => v1_messages::quota(context),
        Type::GetWeights => v1_messages::weights(context),
        Type::GetMaintenanceSchedule => v1_messages::maintenance_schedule(context),
        Type::GetMaster => v1_messages::master(context.view, &app.config),
        other => unreachable!("kind_of() names no further reads: {other:?}"),
    }
}
