//! The Mesos v1 operator API, `POST /api/v1`. This file checks leadership, method and body in
//! Mesos' order, then dispatches by call type. See docs/reference/operator-api.md.
//!
//! - `agent_commands.rs`: drain, deactivate, reactivate and mark gone
//! - `quota.rs`, `weights.rs`, `maintenance.rs`: cluster-wide rules
//! - `teardown.rs`: framework removal
//! - `process.rs`: this process's log level and log file
//! - `events/`: the SUBSCRIBE event stream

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

use self::maintenance::Way;
use super::App;
use super::extension::{explain, leases, safeguard};
use super::render::offers::Offers;
use super::render::read_context::Picture;
use super::render::roles::Roles;
use super::render::{v1_messages, v1_state};
use super::request::error::Failure;
use super::request::options::Options;
use super::request::redirect::Standing;
use super::request::{Incoming, negotiate};
use super::unversioned::read;
use super::write::{execute, rules};
use crate::leader::{Consistency, View};

/// The handler category of a call type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    /// An operation on resources.
    Mutating,
    Teardown,
    /// A rule for the whole cluster.
    Rule,
    /// A command about a whole agent.
    Agent,
    /// A change to volume protection or the trash.
    Safeguard,
    /// A lease renewal.
    Renew,
    /// The stream of events.
    Subscribe,
    /// An EXPLAIN query.
    Explain,
    /// Files of this process.
    Files,
    /// A change of this process's log level.
    Logging,
    /// The UNKNOWN call type.
    Unknown,
}

/// Handles `POST /api/v1`.
pub(crate) async fn call(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    admit(app, incoming).await?;
    if incoming.head.method != Method::POST {
        let received = incoming.head.method.clone();
        return Err(Failure::MethodNotAllowed { allowed: &[Method::POST], received });
    }
    let (kind, call) = decode(incoming).await?;
    if is_mutating(kind) {
        return mutate(app, incoming, kind, call).await;
    }
    check(kind, &call)?;
    let answer_as = negotiate::of_response(incoming.headers())?;
    match kind_of(kind) {
        Kind::Read => answer_read(app, incoming, kind, answer_as).await,
        Kind::Mutating => unreachable!("mutating calls are handled above"),
        Kind::Teardown => match &call.teardown {
            Some(asked) => teardown::call(app, incoming, asked).await,
            None => Err(invalid("Expecting 'teardown' to be present")),
        },
        Kind::Rule => rule(app, incoming, kind, *call).await,
        Kind::Agent => agent_commands::call(app, incoming, *call).await,
        Kind::Safeguard => match call.safeguard_volumes {
            Some(asked) => Box::pin(safeguard::call(app, incoming, *asked)).await,
            None => Err(invalid("Expecting 'safeguard_volumes' to be present")),
        },
        Kind::Renew => match call.renew_reservations {
            Some(asked) => Box::pin(leases::renew(app, incoming, *asked)).await,
            None => Err(invalid("Expecting 'renew_reservations' to be present")),
        },
        Kind::Subscribe => events::open(app, incoming, answer_as).await,
        Kind::Explain => match call.explain {
            Some(asked) => {
                let answer = Box::pin(explain::call(app, incoming, *asked)).await?;
                Ok(respond(&answer, answer_as))
            }
            None => Err(invalid("Expecting 'explain' to be present")),
        },
        Kind::Files => Ok(respond(&process::call(app, incoming, *call).await?, answer_as)),
        Kind::Logging => match &call.set_logging_level {
            Some(asked) => process::set_level(app, incoming, asked),
            None => Err(invalid("Expecting 'set_logging_level' to be present")),
        },
        Kind::Unknown => {
            Err(Failure::NotImplemented("Call type UNKNOWN is not supported".to_owned()))
        }
    }
}

/// Whether a call of this type is an operation on resources.
pub(super) fn is_mutating(kind: Type) -> bool {
    kind_of(kind) == Kind::Mutating
}

/// Whether a call of this type changes nothing.
pub(super) fn is_read(kind: Type) -> bool {
    matches!(kind_of(kind), Kind::Read | Kind::Subscribe | Kind::Explain | Kind::Files)
}

/// Executes an operation on resources.
pub(super) async fn mutate(
    app: &App,
    incoming: &Incoming,
    kind: Type,
    call: Box<Call>,
) -> Result<Response, Failure> {
    check(kind, &call)?;
    negotiate::of_response(incoming.headers())?;
    let options = Options::of(incoming)?;
    let asked = convert::operation::from_call(*call)?
        .ok_or_else(|| invalid("Expecting an operation on resources"))?;
    execute::operation(app, incoming, options, asked).await
}

/// Executes a call that sets a rule. Fields that do not belong to the call type are ignored.
async fn rule(app: &App, incoming: &Incoming, kind: Type, call: Call) -> Result<Response, Failure> {
    match (kind, call) {
        (Type::UpdateQuota, Call { update_quota: Some(asked), .. }) => {
            quota::update(app, incoming, &asked).await
        }
        (Type::SetQuota, Call { set_quota: Some(asked), .. }) => {
            quota::set(app, incoming, asked.quota_request).await
        }
        (Type::RemoveQuota, Call { remove_quota: Some(asked), .. }) => {
            quota::remove(app, incoming, &asked.role).await
        }
        (
            Type::UpdateMaintenanceSchedule,
            Call { update_maintenance_schedule: Some(asked), .. },
        ) => maintenance::update(app, incoming, &asked.schedule).await,
        (Type::StartMaintenance, Call { start_maintenance: Some(asked), .. }) => {
            maintenance::machine(app, incoming, &asked.machines, Way::Down).await
        }
        (Type::StopMaintenance, Call { stop_maintenance: Some(asked), .. }) => {
            maintenance::machine(app, incoming, &asked.machines, Way::Up).await
        }
        (Type::UpdateWeights, Call { update_weights: Some(asked), .. }) => {
            weights::update(app, incoming, &asked.weight_infos).await
        }
        (Type::GuardRole, Call { guard_role: Some(asked), .. }) => {
            rules::guard(app, incoming, &asked).await
        }
        _ => Err(invalid("Expecting the member that 'type' names to be present")),
    }
}

/// Checks leadership before the body is validated. The body is decoded early only where the call
/// type matters: any master serves a stale read, and a mutating call may wait briefly for a leader.
async fn admit(app: &App, incoming: &mut Incoming) -> Result<(), Failure> {
    let is_stale = super::consistency(incoming)? == Consistency::Stale;
    let standing = app.settled(None).await;
    match standing {
        Standing::Here(_) => return Ok(()),
        Standing::Elsewhere(_) if !is_stale => return Err(app.not_here(incoming)),
        Standing::Elsewhere(_) | Standing::Nowhere => {}
    }
    match decode(incoming).await.map(|(kind, _)| kind_of(kind)) {
        Ok(Kind::Read | Kind::Files) if is_stale => Ok(()),
        Ok(
            Kind::Mutating
            | Kind::Teardown
            | Kind::Rule
            | Kind::Agent
            | Kind::Safeguard
            | Kind::Renew,
        ) if standing == Standing::Nowhere => execute::admit(app, incoming).await,
        Ok(_) | Err(_) => Err(app.not_here(incoming)),
    }
}

/// Returns the decoded call, reading the body unless the fast path already has.
pub(super) async fn decode(incoming: &mut Incoming) -> Result<(Type, Box<Call>), Failure> {
    if let Some(known) = incoming.call.take() {
        return Ok(known);
    }
    let media = negotiate::of_request(incoming.headers())?;
    let body = incoming.bytes().await?;
    let call: Box<Call> = match media {
        Media::Json => proto::json::decode(&body)
            .map(Box::new)
            .map_err(|error| Failure::of_json("Failed to convert JSON into Call protobuf", error)),
        Media::Protobuf => proto::json::decode_binary(&body)
            .map(Box::new)
            .map_err(|error| Failure::of_binary("Failed to parse body into Call protobuf", error)),
    }?;
    let kind = call.r#type.and_then(|number| Type::try_from(number).ok());
    match kind {
        Some(kind) => {
            incoming.named = Some(kind);
            Ok((kind, call))
        }
        None => Err(invalid("Expecting 'type' to be present")),
    }
}

fn invalid(reason: &str) -> Failure {
    Failure::bad_request(format!("Failed to validate master::Call: {reason}"))
}

/// Checks that the field required by the call type is present.
fn check(kind: Type, call: &Call) -> Result<(), Failure> {
    let expect = |is_there: bool, member: &str| match is_there {
        true => Ok(()),
        false => Err(invalid(&format!("Expecting '{member}' to be present"))),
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

fn kind_of(kind: Type) -> Kind {
    match kind {
        Type::GetHealth
        | Type::GetFlags
        | Type::GetVersion
        | Type::GetMetrics
        | Type::GetLoggingLevel
        | Type::GetState
        | Type::GetAgents
        | Type::GetOperations
        | Type::GetFrameworks
        | Type::GetExecutors
        | Type::GetTasks
        | Type::GetRoles
        | Type::GetQuota
        | Type::GetWeights
        | Type::GetMaintenanceSchedule
        | Type::GetMaintenanceStatus
        | Type::GetMaster => Kind::Read,
        Type::Teardown => Kind::Teardown,
        Type::UpdateQuota
        | Type::SetQuota
        | Type::RemoveQuota
        | Type::UpdateWeights
        | Type::GuardRole
        | Type::UpdateMaintenanceSchedule
        | Type::StartMaintenance
        | Type::StopMaintenance => Kind::Rule,
        Type::MarkAgentGone | Type::DrainAgent | Type::DeactivateAgent | Type::ReactivateAgent => {
            Kind::Agent
        }
        Type::SafeguardVolumes => Kind::Safeguard,
        Type::RenewReservations => Kind::Renew,
        Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => Kind::Mutating,
        Type::Explain => Kind::Explain,
        Type::ListFiles | Type::ReadFile => Kind::Files,
        Type::SetLoggingLevel => Kind::Logging,
        Type::Unknown => Kind::Unknown,
        Type::Subscribe => Kind::Subscribe,
    }
}

async fn answer_read(
    app: &App,
    incoming: &Incoming,
    kind: Type,
    answer_as: Media,
) -> Result<Response, Failure> {
    let (consistency, viewer) = (super::consistency(incoming)?, app.viewer(incoming));
    let mut seen = None;
    let answer = match kind {
        Type::GetHealth => v1_messages::health(),
        Type::GetVersion => v1_messages::version(),
        Type::GetLoggingLevel => v1_messages::logging_level(&app.config),
        Type::GetFlags if viewer.sees_flags() => v1_messages::flags(&app.config),
        Type::GetFlags => {
            return Err(Failure::Forbidden("not authorized to view the flags".to_owned()));
        }
        Type::GetMetrics => v1_messages::metrics(&read::samples_for(app, incoming).await),
        _ => {
            let view = app.view(incoming, consistency).await?;
            if let Type::GetState | Type::GetTasks | Type::GetAgents = kind {
                return large(app, incoming, view, (kind, answer_as)).await;
            }
            let view = seen.insert(view);
            let offers = match kind {
                Type::GetExecutors
                | Type::GetOperations
                | Type::GetQuota
                | Type::GetWeights
                | Type::GetMaintenanceSchedule
                | Type::GetMaintenanceStatus
                | Type::GetMaster => Offers::default(),
                _ => Offers::now(app).await,
            };
            let picture = Picture { view, offers: &offers, viewer };
            if kind == Type::GetMaintenanceStatus {
                let answers = app.handle.inverse_answers().await;
                v1_messages::maintenance_status(&picture, &answers)
            } else {
                of_picture(app, kind, &picture)
            }
        }
    };
    let mut response = respond(&answer, answer_as);
    if let Some(view) = &seen {
        super::request::staleness::mark(app, consistency, view.applied, &mut response);
    }
    Ok(response)
}

fn respond(answer: &master::Response, answer_as: Media) -> Response {
    let body = match answer_as {
        Media::Json => proto::json::encode_response(answer),
        Media::Protobuf => answer.encode_to_vec(),
    };
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, answer_as.header());
    response
}

/// Streams GET_STATE, GET_TASKS or GET_AGENTS, which can be very large.
async fn large(
    app: &App,
    incoming: &Incoming,
    view: View,
    (kind, answer_as): (Type, Media),
) -> Result<Response, Failure> {
    let (consistency, applied) = (super::consistency(incoming)?, view.applied);
    let offers = if kind == Type::GetTasks { Offers::default() } else { Offers::now(app).await };
    let source = Arc::new(app.source(incoming, view, offers));
    let document = match kind {
        Type::GetState => v1_state::state(&source, answer_as),
        Type::GetAgents => v1_state::agents(&source, answer_as),
        _ => v1_state::tasks(&source, answer_as),
    };
    let mut response = document.respond(answer_as.header());
    super::request::staleness::mark(app, consistency, applied, &mut response);
    Ok(response)
}

/// Renders the reads that need the state.
fn of_picture(app: &App, kind: Type, picture: &Picture<'_>) -> master::Response {
    match kind {
        Type::GetFrameworks => v1_messages::frameworks(picture),
        Type::GetExecutors => v1_messages::executors(picture),
        Type::GetOperations => v1_messages::operations(picture),
        Type::GetRoles => v1_messages::roles(&Roles::of(picture, app.config.whitelist.as_ref())),
        Type::GetQuota => v1_messages::quota(picture),
        Type::GetWeights => v1_messages::weights(picture),
        Type::GetMaintenanceSchedule => v1_messages::maintenance_schedule(picture),
        Type::GetMaster => v1_messages::master(picture.view, &app.config),
        other => unreachable!("kind_of() names no further reads: {other:?}"),
    }
}
