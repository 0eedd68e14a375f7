//! The master's public API. This file dispatches HTTP requests, checking route, authentication,
//! leadership, method and body in that order. The API layer validates and authorizes; only the
//! leader and the replicated state decide about resources.
//!
//! Endpoints:
//!
//! - `operator/`: the Mesos v1 operator API
//! - `scheduler/`: the Mesos v1 scheduler API
//! - `unversioned/`: `/state`, `/slaves`, `/reserve` and the other unversioned endpoints
//! - `extension/`: endpoints that Mesos does not have
//! - `grpc/`: agent sessions and the operator stream
//! - `zk/`: leader detection over the ZooKeeper protocol
//!
//! Shared by the endpoints:
//!
//! - `server/`: the listener, connections and the choice of runtime
//! - `request/`: routing, options, redirects and errors
//! - `write/`: admission, execution and auditing of mutating calls
//! - `render/`: response bodies

mod extension;
pub mod grpc;
mod operator;
mod render;
mod request;
mod scheduler;
mod server;
mod unversioned;
mod write;
pub(crate) mod zk;

use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;

use axum::response::Response;
use http::header::AUTHORIZATION;
use resources::types::id::{Principal, Term};

use crate::auth::{Realm, Viewer};
use crate::config::Config;
use crate::leader::{Consistency, Handle, ReadFailure, View};
use crate::metrics::Counters;

use self::extension::acls;
use self::extension::agents;
use self::extension::audit;
use self::extension::inventory;
use self::extension::operations;
use self::extension::overview;
use self::extension::purges;
use self::extension::reconcile;
use self::extension::servers;
use self::extension::snapshot;
use self::extension::transaction;
use self::operator::agent_commands;
use self::operator::maintenance;
use self::operator::process;
use self::operator::quota;
use self::operator::teardown;
use self::operator::weights;
use self::request::redirect;
use self::request::route;
use self::request::staleness;
use self::unversioned::forms;
use self::unversioned::read;
use self::write::execute;
use operator::events::Feed;
use render::offers::Offers;
use render::read_context::{Picture, Source};
use request::Incoming;
use request::error::{ErrorForm, Failure};
use request::redirect::{Gate, Standing};
use request::route::{Reach, Route};

pub(crate) use render::v1_messages::master_info;
pub(crate) use request::Certified;
pub(crate) use server::service::Service;
pub(crate) use server::{Server, Threads, bind, serve_stream};
pub(crate) use write::audit_buffer::Refusals;

/// The state shared by all request handlers.
pub(crate) struct App {
    handle: Handle,
    config: Arc<Config>,
    gate: Gate,
    counters: Counters,
    feed: Feed,
    refusals: Arc<Refusals>,
    started: Instant,
}

impl App {
    /// Returns the buffer that records denied requests.
    pub(crate) fn refusals(&self) -> Arc<Refusals> {
        Arc::clone(&self.refusals)
    }

    pub(crate) fn new(handle: Handle, config: Arc<Config>) -> Self {
        Self {
            gate: Gate::new(handle.leadership_changes()),
            feed: Feed::new(handle.clone(), config.subscribers_max),
            handle,
            config,
            counters: Counters::default(),
            refusals: Arc::default(),
            started: Instant::now(),
        }
    }

    /// Authenticates the caller. Returns `None` if the realm requires no credentials.
    async fn authenticate(
        &self,
        incoming: &Incoming,
        realm: Realm,
    ) -> Result<Option<Principal>, Failure> {
        let header = incoming.header(AUTHORIZATION);
        let known = self.config.authenticator.http(realm, header).await;
        known.map_err(|_| Failure::Unauthenticated(realm))
    }

    /// Returns the caller's read permissions.
    fn viewer<'a>(&'a self, incoming: &'a Incoming) -> Viewer<'a> {
        Viewer::new(&self.config.authorizer, incoming.principal.as_ref())
    }

    /// Bundles the inputs of a read so that a streamed response can own them.
    fn source(&self, incoming: &Incoming, view: View, offers: Offers) -> Source {
        let principal = incoming.principal.clone();
        Source { view, offers, authorizer: self.config.authorizer.clone(), principal }
    }

    /// Fails with 503 until the feature level is active, as during a rolling upgrade.
    fn check_level(&self, level: u32) -> Result<(), Failure> {
        if self.handle.level() >= level {
            return Ok(());
        }
        Err(Failure::Overloaded {
            what: "not all masters support this feature yet; finish the upgrade",
            retry_after: Duration::from_secs(1),
        })
    }

    /// Returns the state that a read is served from.
    async fn view(&self, incoming: &Incoming, consistency: Consistency) -> Result<View, Failure> {
        self.until_read(incoming, || self.handle.view(consistency)).await
    }

    /// Runs a read, and retries it if this master is the leader again after a leadership transfer.
    async fn until_read<T, F: Future<Output = Result<T, ReadFailure>>>(
        &self,
        incoming: &Incoming,
        read: impl Fn() -> F,
    ) -> Result<T, Failure> {
        loop {
            let asked = match self.gate.standing() {
                Standing::Here(term) => Some(term),
                Standing::Elsewhere(_) | Standing::Nowhere => None,
            };
            match read().await {
                Ok(read) => return Ok(read),
                Err(ReadFailure::Quarantined) => return Err(Failure::Quarantined),
                Err(ReadFailure::NotLeader | ReadFailure::NoLeader) => {}
            }
            // Retrying is safe: the new term has its own read barrier.
            let Standing::Here(_) = self.settled(asked).await else {
                return Err(self.not_here(incoming));
            };
        }
    }

    /// Locates the leader for a read, ignoring this master's own term `failed`.
    async fn settled(&self, failed: Option<Term>) -> Standing {
        self.gate.settled(failed, self.handle.handover_deadline()).await
    }

    /// Returns a redirect to the leader, or 503 if there is no other leader to redirect to.
    fn not_here(&self, incoming: &Incoming) -> Failure {
        match self.gate.standing() {
            Standing::Elsewhere(advertise) => {
                Failure::Redirect { location: redirect::location(&advertise, &incoming.head.uri) }
            }
            // `Local` means that this master was re-elected; the failure belongs to the previous
            // term.
            Standing::Here(_) | Standing::Nowhere => Failure::NoLeader,
        }
    }
}

async fn answer(app: &App, mut incoming: Incoming) -> Response {
    let form = ErrorForm::of(incoming.headers());
    let outcome = dispatch(app, &mut incoming).await;
    app.refusals.note(&incoming, outcome.as_ref().err());
    incoming.discard().await;
    finish(app, form, outcome)
}

/// Converts the outcome into a response and counts it in the metrics.
fn finish(app: &App, form: ErrorForm, outcome: Result<Response, Failure>) -> Response {
    let response = outcome.unwrap_or_else(|failure| {
        if let Failure::Internal(reason) = &failure {
            tracing::error!(reason, "request failed with an internal error");
        }
        tracing::debug!(status = failure.status().as_u16(), ?failure, "request refused");
        failure.into_response(form)
    });
    app.counters.count(response.status());
    response
}

async fn dispatch(app: &App, incoming: &mut Incoming) -> Result<Response, Failure> {
    let path = incoming.head.uri.path();
    let Some(route) = route::resolve(path) else {
        return Err(Failure::NotFound(format!("Not found: {path}")));
    };
    if let Some(realm) = route.realm() {
        incoming.principal = app.authenticate(incoming, realm).await?;
    }
    match route.reach() {
        Reach::Anywhere => {
            check_method(&route, incoming)?;
            anywhere(app, &route, incoming).await
        }
        Reach::Leader => of_leader(app, &route, incoming).await,
    }
}

async fn anywhere(app: &App, route: &Route, incoming: &Incoming) -> Result<Response, Failure> {
    match route {
        Route::Health => Ok(read::health()),
        Route::Ready => read::ready(app),
        Route::Version => read::version(incoming),
        Route::Flags => read::flags(app, incoming),
        Route::Metrics => read::metrics(app, incoming).await,
        Route::MetricsSnapshot => read::metrics_snapshot(app, incoming).await,
        Route::Redirect => {
            let leader = match app.settled(None).await {
                Standing::Here(_) => app.config.advertise.to_string(),
                Standing::Elsewhere(advertise) => advertise,
                Standing::Nowhere => return Err(Failure::NoLeader),
            };
            Err(Failure::Redirect { location: format!("//{leader}") })
        }
        Route::Server => agents::server(app, incoming),
        Route::AuditCheck => audit::verify(app, incoming).await,
        Route::Logging => process::toggle(app, incoming),
        Route::Files(endpoint) => process::files(app, incoming, *endpoint).await,
        _ => unreachable!("served_by() sends these routes to the leader"),
    }
}

#[expect(clippy::too_many_lines, reason = "an arm for each route")]
async fn of_leader(app: &App, route: &Route, incoming: &mut Incoming) -> Result<Response, Failure> {
    match route {
        Route::Operator => operator::call(app, incoming).await,
        Route::Scheduler => scheduler::call(app, incoming).await,
        Route::Servers => {
            admit_read(app, incoming, consistency(incoming)?).await?;
            check_method(route, incoming)?;
            servers::list(app, incoming)
        }
        Route::Snapshot => {
            admit_read(app, incoming, Consistency::Linearizable).await?;
            check_method(route, incoming)?;
            snapshot::save(app, incoming).await
        }
        Route::Audit => {
            admit_read(app, incoming, consistency(incoming)?).await?;
            check_method(route, incoming)?;
            audit::list(app, incoming).await
        }
        Route::Legacy(_)
        | Route::Teardown
        | Route::Transaction
        | Route::Members(_)
        | Route::Machine(_)
        | Route::CancelPurge(_)
        | Route::AgentPrincipal(_)
        | Route::Reconcile(_) => route_write(app, route, incoming).await,
        Route::Quota
        | Route::Weights
        | Route::MaintenanceSchedule
        | Route::Acls
        | Route::Purges
            if !incoming.is_read() =>
        {
            route_write(app, route, incoming).await
        }
        Route::Slaves
        | Route::State
        | Route::StateSummary
        | Route::Overview
        | Route::Frameworks
        | Route::Tasks
        | Route::Roles
        | Route::Agents
        | Route::Agent(_)
        | Route::Operations
        | Route::Operation(_)
        | Route::TransactionOf(_)
        | Route::Reservations
        | Route::Volumes
        | Route::Quota
        | Route::Weights
        | Route::MaintenanceSchedule
        | Route::Acls
        | Route::Permission
        | Route::Purges
        | Route::Purge(_)
        | Route::MaintenanceStatus => show(app, route, incoming).await,
        Route::Health
        | Route::Ready
        | Route::Version
        | Route::Flags
        | Route::Metrics
        | Route::MetricsSnapshot
        | Route::Redirect
        | Route::AuditCheck
        | Route::Logging
        | Route::Files(_)
        | Route::Server => unreachable!("served_by() serves these routes on any master"),
    }
}

/// Serves a read of the state at the requested consistency.
async fn show(app: &App, route: &Route, incoming: &Incoming) -> Result<Response, Failure> {
    let consistency = consistency(incoming)?;
    admit_read(app, incoming, consistency).await?;
    check_method(route, incoming)?;
    match route {
        Route::Agent(id) => return agents::agent(app, incoming, consistency, id).await,
        Route::Reservations => return inventory::reservations(app, incoming, consistency).await,
        Route::Volumes => return inventory::volumes(app, incoming, consistency).await,
        _ => {}
    }
    let view = app.view(incoming, consistency).await?;
    let offers = match route.shows_offers() {
        true => Offers::now(app).await,
        false => Offers::default(),
    };
    let applied = view.applied;
    let source = Arc::new(app.source(incoming, view, offers));
    let picture = source.picture();
    let mut response = match route {
        Route::State => read::state(app, &source, incoming)?,
        Route::Frameworks => read::frameworks(&source, incoming)?,
        Route::Slaves => read::slaves(&source, incoming)?,
        Route::MaintenanceStatus => {
            let answers = app.handle.inverse_answers().await;
            read::message(incoming, &maintenance::status(&picture, &answers))?
        }
        _ => of_state(app, route, &picture, incoming)?,
    };
    staleness::mark(app, consistency, applied, &mut response);
    Ok(response)
}

/// Dispatches mutating endpoints other than the v1 operator and scheduler APIs.
async fn route_write(
    app: &App,
    route: &Route,
    incoming: &mut Incoming,
) -> Result<Response, Failure> {
    execute::admit(app, incoming).await?;
    check_method(route, incoming)?;
    match route {
        Route::Legacy(call) => forms::call(app, incoming, *call).await,
        Route::Teardown => teardown::legacy(app, incoming).await,
        Route::Transaction => transaction::call(app, incoming).await,
        Route::Members(call) => servers::change(app, incoming, *call).await,
        Route::Machine(way) => maintenance::write_machines(app, incoming, *way).await,
        Route::Reconcile(id) => reconcile::call(app, incoming, id).await,
        Route::AgentPrincipal(id) => agent_commands::set_principal(app, incoming, id).await,
        Route::Purges => purges::start(app, incoming).await,
        Route::CancelPurge(id) => purges::cancel(app, incoming, id).await,
        Route::Quota => quota::write(app, incoming).await,
        Route::Weights => weights::write(app, incoming).await,
        Route::Acls => acls::write(app, incoming).await,
        Route::MaintenanceSchedule => maintenance::write_schedule(app, incoming).await,
        _ => unreachable!("dispatch_leader() passes only mutating routes"),
    }
}

fn of_state(
    app: &App,
    route: &Route,
    picture: &Picture<'_>,
    incoming: &Incoming,
) -> Result<Response, Failure> {
    let view = picture.view;
    match route {
        Route::StateSummary => read::overview(app, picture, incoming),
        Route::Overview => overview::read(app, picture, incoming),
        Route::Tasks => read::tasks(picture, incoming),
        Route::Roles => read::roles(app, picture, incoming),
        Route::Agents => agents::agents(app, view, incoming),
        Route::Operations => operations::list(app, view, incoming),
        Route::Operation(id) => operations::one(app, view, incoming, id),
        Route::TransactionOf(id) => transaction::entry(app, view, incoming, id),
        Route::Purges => purges::list(app, &view.state, incoming),
        Route::Purge(id) => purges::show(app, &view.state, incoming, id),
        Route::Quota => read::message(incoming, &quota::status(picture)),
        Route::Weights => weights::read(picture, incoming),
        Route::Acls => acls::show(app, view, incoming),
        Route::Permission => acls::may(app, incoming),
        Route::MaintenanceSchedule => read::message(incoming, &maintenance::schedule(picture)),
        _ => unreachable!("dispatch_leader() passes only read routes"),
    }
}

/// Parses the `consistency` query parameter.
fn consistency(incoming: &Incoming) -> Result<Consistency, Failure> {
    match incoming.query()?.get("consistency").map(String::as_str) {
        None | Some("linearizable") => Ok(Consistency::Linearizable),
        Some("stale") => Ok(Consistency::Stale),
        Some(other) => Err(Failure::bad_request(format!(
            "Expecting 'consistency' to be 'linearizable' or 'stale', found '{other}'"
        ))),
    }
}

/// Admits a read, redirects it to the leader, or fails with 503. Does not wait for an election.
async fn admit_read(app: &App, incoming: &Incoming, wanted: Consistency) -> Result<(), Failure> {
    if wanted == Consistency::Stale {
        return Ok(());
    }
    match app.settled(None).await {
        Standing::Here(_) => Ok(()),
        Standing::Elsewhere(_) | Standing::Nowhere => Err(app.not_here(incoming)),
    }
}

fn check_method(route: &Route, incoming: &Incoming) -> Result<(), Failure> {
    let allowed = route.methods();
    if allowed.is_empty() || allowed.contains(&incoming.head.method) {
        return Ok(());
    }
    Err(Failure::MethodNotAllowed { allowed, received: incoming.head.method.clone() })
}
