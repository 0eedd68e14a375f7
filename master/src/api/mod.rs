//! The master's public API. This file dispatches HTTP requests, checking route, authentication,
//! leadership, method and body in that order. The API layer validates and authorizes; only the
//! leader and the replicated state decide about resources.
//!
//! Endpoints:
//!
//! - `operator/`: the Mesos v1 operator API
//! - `scheduler/`: the Mesos v1 scheduler API, and the driver of the built-in scheduler
//! - `unversioned/`: `/state`, `/slaves`, `/reserve` and the other unversioned endpoints
//! - `extension/`: endpoints that Mesos does not have
//! - `search/`: search, sorting and paging
//! - `services/`: the endpoints of services and drains
//! - `moves.rs`: moves of volumes and of the instances of services
//! - `grpc/`: agent sessions and the operator stream
//! - `zk/`: leader detection over the ZooKeeper protocol
//!
//! Below the endpoints, lowest first. Each imports only those before it:
//!
//! - `dns.rs`: resolves advertised host names
//! - `request/`: routing, options, redirects, errors and the audit of rejected requests
//! - `render/`: response bodies
//! - `app.rs`: the state that all handlers share
//! - `write/`: admission and execution of mutating calls
//!
//! Above them, `server/` has the listener, connections and the choice of runtime.

mod app;
pub(crate) mod dns;
mod extension;
pub mod grpc;
mod moves;
mod operator;
mod render;
mod request;
mod scheduler;
mod search;
mod server;
mod services;
mod unversioned;
mod write;
pub(crate) mod zk;

use std::sync::Arc;

use axum::response::Response;

use crate::leader::Consistency;

use self::extension::{
    acls, agents, audit, inventory, operations, overview, purges, reconcile, servers, snapshot,
    transaction,
};
use self::operator::{agent_commands, maintenance, process, quota, teardown, weights};
use self::render::offers::Offers;
use self::render::read_context::ReadContext;
use self::render::respond;
use self::render::v1_messages::rules;
use self::request::error::{ApiError, ErrorFormat};
use self::request::redirect::LeaderLocation;
use self::request::route::{self, Route, ServedBy};
use self::request::{ApiRequest, staleness};
use self::unversioned::{forms, read};
use self::write::execute;

pub(crate) use self::app::App;
pub(crate) use self::extension::acls::apply_acls;
pub(crate) use self::extension::audit::audit_range;
pub(crate) use self::server::service::Service;
pub use self::server::web::{LocalApi, WebUi};
pub(crate) use self::server::{Runtimes, Server, bind, serve_stream};

async fn handle_request(app: &App, mut request: ApiRequest) -> Response {
    let error_format = ErrorFormat::of(request.headers());
    let outcome = dispatch(app, &mut request).await;
    app.audit_buffer.record(&request, outcome.as_ref().err());
    request.discard().await;
    finish(app, error_format, outcome)
}

/// Converts the outcome into a response and counts it in the metrics.
fn finish(app: &App, error_format: ErrorFormat, outcome: Result<Response, ApiError>) -> Response {
    let response = outcome.unwrap_or_else(|failure| {
        if let ApiError::Internal(reason) = &failure {
            tracing::error!(reason, "request failed with an internal error");
        }
        let status = failure.status().as_u16();
        tracing::debug!(status, failure = ?failure.without_input(), "request refused");
        failure.into_response(error_format)
    });
    app.counters.count(response.status());
    response
}

async fn dispatch(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let path = request.head.uri.path();
    let Some(route) = route::resolve(path) else {
        return Err(ApiError::NotFound(format!("Not found: {path}")));
    };
    if let Some(realm) = route.realm() {
        request.principal = app.authenticate(request, realm).await?;
    }
    match route.served_by() {
        ServedBy::AnyMaster => {
            check_method(&route, request)?;
            dispatch_local(app, &route, request).await
        }
        ServedBy::Leader => dispatch_leader(app, &route, request).await,
    }
}

async fn dispatch_local(
    app: &App,
    route: &Route,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    match route {
        Route::Health => Ok(read::health()),
        Route::OpenApi => Ok(respond::openapi()),
        Route::Ready => read::ready(app),
        Route::Version => read::version(request),
        Route::Flags => read::flags(app, request),
        Route::Metrics => read::metrics(app, request).await,
        Route::MetricsSnapshot => read::metrics_snapshot(app, request).await,
        Route::Redirect => {
            let leader = match app.locate_leader(None).await {
                LeaderLocation::Local(_) => app.config.advertise.to_string(),
                LeaderLocation::Remote(advertise) => advertise,
                LeaderLocation::Unknown => return Err(ApiError::NoLeader),
            };
            Err(ApiError::Redirect { location: format!("//{leader}") })
        }
        Route::Server => agents::server(app, request),
        Route::Elections => respond::json(request, &app.elections.list()),
        Route::Certificates => respond::json(request, &app.certificates()),
        Route::AuditVerify => audit::verify(app, request).await,
        Route::Logging => process::toggle(app, request),
        Route::Files(endpoint) => process::files(app, request, *endpoint).await,
        _ => unreachable!("served_by() sends these routes to the leader"),
    }
}

#[expect(clippy::too_many_lines, reason = "an arm for each route")]
async fn dispatch_leader(
    app: &App,
    route: &Route,
    request: &mut ApiRequest,
) -> Result<Response, ApiError> {
    match route {
        Route::Operator => operator::call(app, request).await,
        Route::Scheduler => scheduler::call(app, request).await,
        Route::Services(_) if !request.is_read() => dispatch_write(app, route, request).await,
        Route::Services(target) => {
            admit_read(app, request, request.consistency()?).await?;
            check_method(route, request)?;
            services::read::call(app, request, target).await
        }
        Route::Servers => {
            admit_read(app, request, request.consistency()?).await?;
            check_method(route, request)?;
            servers::list(app, request)
        }
        Route::Snapshot => {
            admit_read(app, request, Consistency::Linearizable).await?;
            check_method(route, request)?;
            snapshot::save(app, request).await
        }
        Route::Audit => {
            admit_read(app, request, request.consistency()?).await?;
            check_method(route, request)?;
            audit::list(app, request).await
        }
        Route::Legacy(_)
        | Route::CancelMove(_)
        | Route::Teardown
        | Route::KillTask
        | Route::Transaction
        | Route::IssueTicket
        | Route::RedeemTicket
        | Route::Members(_)
        | Route::Machine(_)
        | Route::CancelPurge(_)
        | Route::AgentPrincipal(_)
        | Route::Reconcile(_) => dispatch_write(app, route, request).await,
        Route::Quota
        | Route::Drains
        | Route::Drain(_)
        | Route::Moves
        | Route::Weights
        | Route::MaintenanceSchedule
        | Route::Acls
        | Route::Restore
        | Route::Purges
            if !request.is_read() =>
        {
            dispatch_write(app, route, request).await
        }
        Route::Slaves
        | Route::State
        | Route::StateSummary
        | Route::Overview
        | Route::Diagnostics
        | Route::Frameworks
        | Route::Tasks
        | Route::Roles
        | Route::Agents
        | Route::Agent(_)
        | Route::Operations
        | Route::Operation(_)
        | Route::Drains
        | Route::Drain(_)
        | Route::Moves
        | Route::Move(_)
        | Route::TransactionStatus(_)
        | Route::Search(_)
        | Route::Reservations
        | Route::Volumes
        | Route::Quota
        | Route::Weights
        | Route::MaintenanceSchedule
        | Route::Acls
        | Route::Permission
        | Route::Purges
        | Route::Purge(_)
        | Route::Restore
        | Route::MaintenanceStatus => dispatch_read(app, route, request).await,
        Route::Health
        | Route::OpenApi
        | Route::Ready
        | Route::Version
        | Route::Flags
        | Route::Metrics
        | Route::MetricsSnapshot
        | Route::Redirect
        | Route::AuditVerify
        | Route::Elections
        | Route::Certificates
        | Route::Logging
        | Route::Files(_)
        | Route::Server => unreachable!("served_by() serves these routes on any master"),
    }
}

/// Serves a read of the state at the requested consistency.
async fn dispatch_read(
    app: &App,
    route: &Route,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let consistency = request.consistency()?;
    admit_read(app, request, consistency).await?;
    check_method(route, request)?;
    match route {
        Route::Agent(id) => return agents::agent(app, request, consistency, id).await,
        Route::Search(kind) => return Box::pin(search::call(app, request, kind)).await,
        Route::Reservations => return inventory::reservations(app, request, consistency).await,
        Route::Volumes => return inventory::volumes(app, request, consistency).await,
        _ => {}
    }
    let view = app.view(request, consistency).await?;
    let offers =
        if route.shows_offers() { Offers::fetch(&app.handle).await } else { Offers::default() };
    let applied = view.applied;
    let source = Arc::new(app.owned_context(request, view, offers));
    let context = source.context();
    let mut response = match route {
        Route::State => read::state(app, &source, request)?,
        Route::Frameworks => read::frameworks(&source, request)?,
        Route::Slaves => read::slaves(&source, request)?,
        Route::MaintenanceStatus => {
            let responses = app.handle.inverse_offer_responses().await;
            respond::message(request, &rules::maintenance_status(&context, &responses))?
        }
        _ => render_state(app, route, &context, request)?,
    };
    staleness::add_headers(&app.handle, consistency, applied, &mut response);
    Ok(response)
}

/// Dispatches mutating endpoints other than the v1 operator and scheduler APIs.
async fn dispatch_write(
    app: &App,
    route: &Route,
    request: &mut ApiRequest,
) -> Result<Response, ApiError> {
    execute::require_leader(app, request).await?;
    check_method(route, request)?;
    match route {
        Route::Legacy(call) => forms::call(app, request, *call).await,
        Route::Teardown => teardown::legacy(app, request).await,
        Route::KillTask => extension::tasks::kill(app, request).await,
        Route::Drains => services::drains::start(app, request).await,
        Route::Drain(id) => services::drains::cancel(app, request, id).await,
        Route::Moves => moves::start(app, request).await,
        Route::CancelMove(id) => moves::cancel(app, request, id).await,
        Route::Transaction => transaction::call(app, request).await,
        Route::IssueTicket => write::volume_tickets::issue(app, request).await,
        Route::RedeemTicket => write::volume_tickets::redeem(app, request).await,
        Route::Members(call) => servers::change(app, request, *call).await,
        Route::Machine(mode) => maintenance::write_machines(app, request, *mode).await,
        Route::Reconcile(id) => reconcile::call(app, request, id).await,
        Route::AgentPrincipal(id) => agent_commands::set_principal(app, request, id).await,
        Route::Restore => snapshot::decide_restore(app, request).await,
        Route::Purges => purges::start(app, request).await,
        Route::CancelPurge(id) => purges::cancel(app, request, id).await,
        Route::Services(target) => services::write::call(app, request, target).await,
        Route::Quota => quota::write(app, request).await,
        Route::Weights => weights::write(app, request).await,
        Route::Acls => acls::write(app, request).await,
        Route::MaintenanceSchedule => maintenance::write_schedule(app, request).await,
        _ => unreachable!("dispatch_leader() passes only mutating routes"),
    }
}

fn render_state(
    app: &App,
    route: &Route,
    context: &ReadContext<'_>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let view = context.view;
    match route {
        Route::Restore => snapshot::restore_status(app, &view.state, request),
        Route::StateSummary => read::state_summary(app, context, request),
        Route::Overview => overview::read(app, context, request),
        Route::Diagnostics => overview::diagnostics(app, context, request),
        Route::Tasks => read::tasks(context, request),
        Route::Roles => read::roles(app, context, request),
        Route::Agents => agents::agents(app, view, request),
        Route::Drains => services::drains::list(app, view, request),
        Route::Drain(id) => services::drains::show(app, view, request, id),
        Route::Moves => moves::list(app, view, request),
        Route::Move(id) => moves::show(app, view, request, id),
        Route::Operations => operations::list(app, view, request),
        Route::Operation(id) => operations::get(app, view, request, id),
        Route::TransactionStatus(id) => transaction::get(app, view, request, id),
        Route::Purges => purges::list(app, &view.state, request),
        Route::Purge(id) => purges::show(app, &view.state, request, id),
        Route::Quota => respond::message(request, &rules::quota_status(context)),
        Route::Weights => weights::read(context, request),
        Route::Acls => acls::show(app, view, request),
        Route::Permission => acls::check_permission(app, request),
        Route::MaintenanceSchedule => {
            respond::message(request, &rules::maintenance_schedule(context))
        }
        _ => unreachable!("dispatch_leader() passes only read routes"),
    }
}

/// Admits a read, redirects it to the leader, or fails with 503. Does not wait for an election.
async fn admit_read(
    app: &App,
    request: &ApiRequest,
    consistency: Consistency,
) -> Result<(), ApiError> {
    if consistency == Consistency::Stale {
        return Ok(());
    }
    match app.locate_leader(None).await {
        LeaderLocation::Local(_) => Ok(()),
        LeaderLocation::Remote(_) | LeaderLocation::Unknown => Err(app.not_leader_error(request)),
    }
}

fn check_method(route: &Route, request: &ApiRequest) -> Result<(), ApiError> {
    let allowed = route.methods();
    if allowed.is_empty() || allowed.contains(&request.head.method) {
        return Ok(());
    }
    Err(ApiError::MethodNotAllowed { allowed, received: request.head.method.clone() })
}
