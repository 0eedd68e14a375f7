//! The master's public API. This file dispatches HTTP requests, checking route, authentication,
//! leadership, method and body in that order. The API layer validates and authorizes; only the
//! leader and the replicated state decide about resources.
//!
//! Endpoints:
//!
//! - `operator/`: the Mesos v1 operator API
//! - `scheduler/`: the Mesos v1 scheduler API
//! - `unversioned/`: `/state`, `/slaves`, `/reserve` and the other unversioned endpoints
//! - `resources/`: Holdfast's own endpoints for agents, reservations and volumes
//! - `cluster/`: members, settings, access, backups and upgrades of the cluster itself
//! - `search/`: search, sorting and paging
//! - `services/`: the endpoints of services and drains
//! - `moves.rs`: moves of volumes and of the instances of services
//! - `healing.rs`: the steps of `holdfast heal`
//! - `repeat.rs`: the first result of a call that is repeated with its key
//! - `diagnostics.rs`: faults and their remedies, for `holdfast doctor`
//! - `join/`: join tokens, and the certificates of joined agents
//! - `drills/`: the lease and the faults of a live drill
//! - `grpc/`: agent sessions and the operator stream
//! - `zk/`: leader detection over the ZooKeeper protocol
//!
//! Below the endpoints, lowest first. Each imports only those before it:
//!
//! - `dns.rs`: resolves advertised host names
//! - `request/`: routing, options, redirects, forwarding, errors and the audit of rejections
//! - `render/`: response bodies
//! - `app.rs`: the state that all handlers share
//! - `write/`: admission and execution of mutating calls
//!
//! Above them, `server/` has the listener, connections and the choice of runtime. Work that no
//! request starts is in `crate::background`.

mod app;
pub(crate) mod cluster;
mod diagnostics;
pub(crate) mod dns;
mod drills;
pub mod grpc;
mod healing;
mod join;
mod moves;
mod operator;
pub(crate) mod render;
mod repeat;
pub(crate) mod request;
mod resources;
pub(crate) mod scheduler;
mod search;
mod server;
mod services;
mod unversioned;
pub(crate) mod write;
pub(crate) mod zk;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ::resources::types::id::Term;
use axum::response::Response;
use edge::capacity::Footprint;
use http::HeaderName;
use proto::convert::agent::TERM;
use schema::routes::{Realm, Route, ServedBy};

use crate::auth;
use crate::leader::Consistency;

use self::cluster::acls::{principals, teams};
use self::cluster::{acls, audit, overview, servers, settings, snapshot, status, upgrade};
use self::operator::{agent_commands, maintenance, process, quota, teardown, weights};
use self::render::offers::Offers;
use self::render::read_context::{OwnedReadContext, ReadContext};
use self::render::respond;
use self::render::v1_messages::rules;
use self::request::error::{ApiError, ErrorFormat};
use self::request::redirect::LeaderLocation;
use self::request::route::{self, Entry, MemberCall, Mesos, Target};
use self::request::{ApiRequest, forward, staleness};
use self::resources::{
    agents, desired, inventory, operations, purges, reconcile, tasks, transaction, volume_records,
};
use self::services::backups;
use self::services::write::Change;
use self::services::{drains, secrets};
use self::unversioned::{forms, read};
use self::write::execute;

pub(crate) use self::app::App;
pub(crate) use self::cluster::acls::apply_acls;
pub(crate) use self::cluster::audit::audit_range;
pub(crate) use self::server::service::Service;
pub use self::server::web::{LocalApi, WebUi};
pub(crate) use self::server::{Runtimes, Server, bind, serve_stream};

type Outcome = Result<Response, ApiError>;

async fn handle_request(app: &App, mut request: ApiRequest) -> Response {
    let error_format = ErrorFormat::of(request.headers());
    let revocation = app.revocation(request.headers());
    let outcome = dispatch_or_forward(app, &mut request).await;
    app.audit_buffer.record(&request, outcome.as_ref().err());
    request.discard().await;
    auth::Revocation::limit(revocation, finish(app, error_format, outcome))
}

/// Converts the outcome into a response and counts it in the metrics.
fn finish(app: &App, error_format: ErrorFormat, outcome: Outcome) -> Response {
    let mut response = outcome.unwrap_or_else(|failure| {
        if let ApiError::Internal(reason) = &failure {
            tracing::error!(reason, "request failed with an internal error");
        }
        let status = failure.status().as_u16();
        tracing::debug!(status, failure = ?failure.without_input(), "request refused");
        failure.into_response(error_format)
    });
    if let Some(term) = app.leader_watch.term() {
        // A forwarded response keeps the term of the leader that made it.
        let name = const { HeaderName::from_static(TERM) };
        response.headers_mut().entry(name).or_insert_with(|| term.0.into());
    }
    app.counters.count(response.status());
    // A listener that is late because it serves writes is busy, and not stalled. One that fails is
    // stalled, whatever its old connections achieve.
    if response.status() == http::StatusCode::ACCEPTED
        && !app.is_accept_failing.load(std::sync::atomic::Ordering::Relaxed)
    {
        app.handle.node().progress().beat(raft::Stage::Port);
    }
    response
}

/// Dispatches a request. With `--forward-to-leader`, the leader's response replaces a redirect.
async fn dispatch_or_forward(app: &App, request: &mut ApiRequest) -> Outcome {
    let mut attempts = forward::Attempts::default();
    loop {
        let outcome = match (dispatch(app, request).await, request.capacity()) {
            (Ok(response), Some(call)) if must_wait_for_room(request, &response) => {
                app.pacing.record(request);
                let Some(response) = call.admit(response).await? else { continue };
                Ok(response)
            }
            (outcome, _) => outcome,
        };
        let forwards =
            app.config.forwards_to_leader && matches!(outcome, Err(ApiError::Redirect { .. }));
        let Some(target) = forwards.then(|| forward::target(request)).flatten() else {
            return attempts.conclude(outcome);
        };
        if app.handle.node().progress().is_stalled(raft::Stage::LargePackets) {
            return attempts.conclude(Err(ApiError::Stalled(raft::Stage::LargePackets)));
        }
        if target == Target::Own(Route::OperatorCall) {
            // The type tells reads and streams from writes. The leader refuses a malformed call.
            request.call = operator::decode(request).await.ok();
        }
        let sent = Box::pin(app.forwarder.send(request, target, &mut attempts)).await;
        if let Some(outcome) = sent.transpose() {
            // The leader audits what it answers.
            request.is_audited.fetch_or(outcome.is_ok(), Ordering::Relaxed);
            return attempts.conclude(outcome);
        }
    }
}

/// Metrics never wait, because they must still arrive when the master is overloaded.
fn must_wait_for_room(request: &ApiRequest, response: &Response) -> bool {
    request.is_read() && Footprint::is_large(response) && request.head.uri.path() != "/metrics"
}

async fn dispatch(app: &App, request: &mut ApiRequest) -> Outcome {
    let path = request.head.uri.path();
    let Some((entry, id)) = route::resolve(&request.head.method, path) else {
        return Err(ApiError::unknown_route(path));
    };
    authenticate(app, request, entry.realm).await?;
    // These two do their own admission, because it depends on the type of the call.
    if !matches!(entry.target, Target::Own(Route::OperatorCall) | Target::Mesos(Mesos::Scheduler)) {
        admit(app, request, entry).await?;
    }
    match entry.target {
        Target::Own(route) => {
            repeat::prepare(app, request, route).await?;
            match serve(app, request, route, &id).await {
                Err(failure) => {
                    Box::pin(repeat::first_result(app, request, route, &id, failure)).await
                }
                done => done,
            }
        }
        Target::Mesos(endpoint) => serve_mesos(app, request, endpoint).await,
    }
}

async fn authenticate(app: &App, request: &mut ApiRequest, realm: Realm) -> Result<(), ApiError> {
    request.principal = match realm {
        Realm::Open => None,
        Realm::ReadOnly => app.authenticate(request, auth::Realm::Readonly).await?,
        Realm::ReadWrite => app.authenticate(request, auth::Realm::Readwrite).await?,
        Realm::Scheduler => app.authenticate(request, auth::Realm::Scheduler).await?,
        Realm::Either => match app.authenticate(request, auth::Realm::Readonly).await? {
            None => app.authenticate(request, auth::Realm::Readwrite).await?,
            principal => principal,
        },
    };
    Ok(())
}

/// Checks leadership, and then the method. Only a write waits for an election.
async fn admit(app: &App, request: &ApiRequest, entry: &'static Entry) -> Result<(), ApiError> {
    match entry.served_by {
        ServedBy::AnyMaster => {}
        ServedBy::LeaderOrStale if request.consistency()? == Consistency::Stale => {}
        ServedBy::Leader if !entry.is_read() => execute::require_leader(app, request).await?,
        ServedBy::Leader | ServedBy::LeaderOrStale => {
            if !matches!(app.locate_leader(None).await, LeaderLocation::Local(_)) {
                return Err(app.not_leader_error(request));
            }
        }
    }
    let received = request.head.method.clone();
    if entry.accepts(&received) {
        return Ok(());
    }
    Err(ApiError::MethodNotAllowed { allowed: &entry.allowed, received })
}

/// Calls the handler of a declared route. `id` is the parameter in its path.
#[allow(clippy::too_many_lines, reason = "one arm for each route")]
async fn serve(app: &App, request: &mut ApiRequest, route: Route, id: &str) -> Outcome {
    let reader = Reader { app, request };
    match route {
        Route::CheckReady => read::ready(app),
        Route::GetMetrics => read::metrics(app, request).await,
        Route::GetHostTargets => read::host_targets(app, request).await,
        Route::GetOpenApi => Ok(respond::openapi()),
        Route::GetOverview => reader.state(&|it| overview::read(app, it, request)).await,
        Route::Search => Box::pin(search::call(app, request, id)).await,
        Route::WatchEvents => operator::events::watch(app, request).await,
        Route::GetSnapshot => snapshot::save(app, request).await,
        Route::GetRestore => {
            let keys = app.secret_keys().await;
            reader.state(&|it| snapshot::restore_status(app, it.view, request, &keys)).await
        }
        Route::DecideRestore => snapshot::decide_restore(app, request).await,
        Route::ClaimAgents => Box::pin(snapshot::claim_agents(app, request)).await,
        Route::GetServer => status::server(app, request),
        Route::ListCertificates => {
            let mut all = app.certificates();
            all.extend(join::issuer::describe(&app.config.identities).await);
            respond::json(request, &all)
        }
        Route::GetDiagnostics => {
            let stalls = app.handle.stalls().await;
            let template = Box::pin(cluster::acls::retired::template(app, request)).await;
            reader
                .state(&|it| diagnostics::read(app, it.view, request, &stalls, template.as_ref()))
                .await
        }
        Route::ListElections => respond::json(request, &app.elections.list(&app.handle)),
        Route::GetFitness => servers::fitness(app, request).await,
        Route::GetSettings => Box::pin(settings::show(app, request)).await,
        Route::ListSharedSettings => Box::pin(settings::list(app, request)).await,
        Route::ChangeSharedSettings => Box::pin(settings::change(app, request)).await,
        Route::ListServers => servers::list(app, request),
        Route::AddServer => servers::change(app, request, MemberCall::Add).await,
        Route::PromoteServer => servers::change(app, request, MemberCall::Promote).await,
        Route::RemoveServer => servers::change(app, request, MemberCall::Remove).await,
        Route::ReplaceServer => servers::change(app, request, MemberCall::Replace).await,
        Route::TransferLeader => servers::change(app, request, MemberCall::TransferLeader).await,
        Route::FinishUpgrade => Box::pin(upgrade::finish(app, request)).await,
        Route::GetDrill => reader.state(&|it| drills::show(app, it.view, request)).await,
        Route::StepDrill => Box::pin(drills::step(app, request)).await,
        Route::ListDrillInstances => {
            reader.state(&|it| services::read::for_drill(app, it.view, request)).await
        }
        Route::ListDrillResults => {
            reader.state(&|it| drills::results::list(app, it.view, request)).await
        }
        Route::RecordDrill => Box::pin(drills::results::record(app, request)).await,
        Route::SetDrillSchedule => Box::pin(drills::results::schedule(app, request)).await,
        Route::ListAgents => reader.state(&|it| agents::agents(app, it.view, request)).await,
        Route::GetAgent => agents::agent(app, request, request.consistency()?, id).await,
        Route::ReconcileAgent => reconcile::call(app, request, id).await,
        Route::AdoptAgent => agent_commands::adopt(app, request, id).await,
        Route::Heal => Box::pin(healing::step(app, request)).await,
        Route::PauseHealing => Box::pin(healing::pause(app, request)).await,
        Route::SetAgentPrincipal => agent_commands::set_principal(app, request, id).await,
        Route::KillTask => tasks::kill(app, request).await,
        Route::ListTokens => {
            reader.state(&|it| join::tokens::list(app, &it.view.state, request)).await
        }
        Route::CreateToken => Box::pin(join::tokens::create(app, request)).await,
        Route::CreateMasterToken => Box::pin(join::tokens::create_for_master(app, request)).await,
        Route::JoinMaster => Box::pin(join::masters::join(app, request)).await,
        Route::ExportKeys => Box::pin(join::masters::export(app, request)).await,
        Route::AdvanceJoin => Box::pin(join::promotion::advance(app, request)).await,
        Route::GetCa => Box::pin(join::ca::status(app, request)).await,
        Route::RotateCa => Box::pin(join::ca::rotate(app, request)).await,
        Route::IssueCertificate => Box::pin(join::ca::issue(app, request)).await,
        Route::GetConnection => Box::pin(join::clients::settings(app, request)).await,
        Route::AnnounceAddresses => Box::pin(join::clients::announce(app, request)).await,
        Route::ListTimers => Box::pin(join::timers::list(app, request)).await,
        Route::ReportTimer => Box::pin(join::timers::report(app, request)).await,
        Route::ReportTimerRun => Box::pin(join::timers::report_run(app, request)).await,
        Route::RetireTimers => Box::pin(join::timers::retire(app, request)).await,
        Route::RevokeToken => Box::pin(join::tokens::revoke(app, request, id)).await,
        Route::GetAuthorities => join::hosts::authorities(app, request).await,
        Route::JoinAgent => Box::pin(join::hosts::join(app, request)).await,
        Route::RenewCertificate => Box::pin(join::hosts::renew(app, request)).await,
        Route::GetAgentSettings => Box::pin(settings::for_agent(app, request)).await,
        Route::ListReservations => {
            inventory::reservations(app, request, request.consistency()?).await
        }
        Route::ListVolumes => inventory::volumes(app, request, request.consistency()?).await,
        Route::GetVolumeRecord => reader.state(&|it| volume_records::show(app, it, request)).await,
        Route::ForgetVolume => Box::pin(volume_records::forget(app, request)).await,
        Route::NoteVolumeBackup => Box::pin(volume_records::note_backup(app, request)).await,
        Route::IssueVolumeTicket => write::volume_tickets::issue(app, request).await,
        Route::RedeemVolumeTicket => write::volume_tickets::redeem(app, request).await,
        Route::ApplyTransaction => transaction::call(app, request).await,
        Route::ApplyState => Box::pin(desired::call(app, request)).await,
        Route::ExportState => Box::pin(desired::export(app, request)).await,
        Route::GetTransaction => {
            reader.state(&|it| transaction::get(app, it.view, request, id)).await
        }
        Route::ListOperations => reader.state(&|it| operations::list(app, it.view, request)).await,
        Route::GetOperation => reader.state(&|it| operations::get(app, it.view, request, id)).await,
        Route::GetKey => reader.state(&|it| repeat::show(it.view, request)).await,
        Route::OperatorCall => operator::call(app, request).await,
        Route::ListMoves => reader.state(&|it| moves::list(app, it.view, request)).await,
        Route::StartMove => moves::start(app, request).await,
        Route::GetMove => reader.state(&|it| moves::show(app, it.view, request, id)).await,
        Route::CancelMove => moves::cancel(app, request, id).await,
        Route::ListDrains => reader.state(&|it| drains::list(app, it.view, request)).await,
        Route::StartDrain => drains::start(app, request).await,
        Route::GetDrain => reader.state(&|it| drains::show(app, it.view, request, id)).await,
        Route::CancelDrain => drains::cancel(app, request, id).await,
        Route::ListBackups => reader.state(&|it| backups::list(app, it.view, request)).await,
        Route::ListBackupHealth => reader.state(&|it| backups::health(app, it.view, request)).await,
        Route::ListBackupJobs => reader.state(&|it| backups::jobs(app, it.view, request)).await,
        Route::StartBackupJob => Box::pin(backups::start(app, request)).await,
        Route::GetBackupJob => reader.state(&|it| backups::job(app, it.view, request, id)).await,
        Route::CancelBackupJob => backups::cancel(app, request, id).await,
        Route::CompleteUpload => backups::complete_upload(app, request, id).await,
        Route::ListPurges => reader.state(&|it| purges::list(app, &it.view.state, request)).await,
        Route::StartPurge => purges::start(app, request).await,
        Route::GetPurge => reader.state(&|it| purges::show(app, &it.view.state, request, id)).await,
        Route::CancelPurge => purges::cancel(app, request, id).await,
        Route::ListServices => services::read::call(app, request, None).await,
        Route::GetService => services::read::call(app, request, Some(id)).await,
        Route::ApplyService => services::definitions::apply(app, request).await,
        Route::GetServiceFile => services::definitions::show(app, request, id).await,
        Route::EditService => services::definitions::edit(app, request, id).await,
        Route::GetServiceHistory => services::definitions::history(app, request, id).await,
        Route::GetServiceEvents => services::activity::events(app, request, id).await,
        Route::GetServiceUsage => services::activity::usage(app, request).await,
        Route::GetServiceTargets => services::activity::targets(app, request).await,
        Route::RevertService => services::definitions::revert(app, request, id).await,
        Route::DeleteService => services::write::call(app, request, Change::Delete(id)).await,
        Route::ScaleService => services::write::call(app, request, Change::Scale(id)).await,
        Route::StopService => services::write::call(app, request, Change::Stop(id)).await,
        Route::StartService => services::write::call(app, request, Change::Start(id)).await,
        Route::RestartService => services::write::call(app, request, Change::Restart(id)).await,
        Route::ReplaceInstance => services::write::call(app, request, Change::Replace(id)).await,
        Route::GetAcls => reader.state(&|it| acls::show(app, it.view, request)).await,
        Route::SetAcls | Route::PostAcls => acls::write(app, request).await,
        Route::ListPrincipals => reader.state(&|it| principals::list(app, it.view, request)).await,
        Route::CreatePrincipal => Box::pin(principals::create(app, request)).await,
        Route::RotatePrincipal => Box::pin(principals::rotate(app, request, id)).await,
        Route::SetFrameworkPrincipal => Box::pin(acls::frameworks::set(app, request, id)).await,
        Route::DeletePrincipal => Box::pin(principals::delete(app, request, id)).await,
        Route::ListTeams => reader.state(&|it| teams::list(app, it.view, request)).await,
        Route::SetTeam => Box::pin(teams::set(app, request)).await,
        Route::DeleteTeam => Box::pin(teams::delete(app, request)).await,
        Route::ListSecrets => reader.state(&|it| secrets::list(app, it.view, request)).await,
        Route::SetSecret => Box::pin(secrets::set(app, request)).await,
        Route::DeleteSecret => Box::pin(secrets::delete(app, request, id)).await,
        Route::GetSecretKeys => respond::json(request, &app.secret_keys().await),
        Route::RekeySecrets => Box::pin(secrets::rekey(app, request)).await,
        Route::CheckPermission => reader.state(&|_| acls::check_permission(app, request)).await,
        Route::ListAuditRecords => audit::list(app, request).await,
        Route::VerifyAuditLog => audit::verify(app, request).await,
    }
}

async fn serve_mesos(app: &App, request: &mut ApiRequest, endpoint: Mesos) -> Outcome {
    let reader = Reader { app, request };
    match endpoint {
        Mesos::Health => Ok(read::health()),
        Mesos::Version => read::version(request),
        Mesos::Flags => read::flags(app, request),
        Mesos::MetricsSnapshot => read::metrics_snapshot(app, request).await,
        Mesos::Redirect => redirect(app, request).await,
        Mesos::Logging => process::toggle(app, request),
        Mesos::Files(endpoint) => process::files(app, request, endpoint).await,
        Mesos::Slaves => reader.with_offers(&|it| read::slaves(it, request)).await,
        Mesos::State => reader.with_offers(&|it| read::state(app, it, request)).await,
        Mesos::StateSummary => {
            reader.with_offers(&|it| read::state_summary(app, &it.context(), request)).await
        }
        Mesos::Frameworks => reader.with_offers(&|it| read::frameworks(it, request)).await,
        Mesos::Roles => reader.with_offers(&|it| read::roles(app, &it.context(), request)).await,
        Mesos::Tasks => reader.state(&|it| read::tasks(it, request)).await,
        Mesos::Scheduler => scheduler::call(app, request).await,
        Mesos::Legacy(call) => forms::call(app, request, call).await,
        Mesos::Teardown => teardown::legacy(app, request).await,
        Mesos::Quota => {
            reader.state(&|it| respond::message(request, &rules::quota_status(it))).await
        }
        Mesos::SetQuota => quota::write(app, request).await,
        Mesos::Weights => reader.state(&|it| weights::read(it, request)).await,
        Mesos::SetWeights => weights::write(app, request).await,
        Mesos::Schedule => {
            reader.state(&|it| respond::message(request, &rules::maintenance_schedule(it))).await
        }
        Mesos::SetSchedule => maintenance::write_schedule(app, request).await,
        Mesos::MaintenanceStatus => {
            let responses = app.handle.inverse_offer_responses().await;
            reader
                .state(&|it| respond::message(request, &rules::maintenance_status(it, &responses)))
                .await
        }
        Mesos::Machine(mode) => maintenance::write_machines(app, request, mode).await,
    }
}

/// Redirects to the leader. With `after_term`, it first waits for the leader of a later term.
async fn redirect(app: &App, request: &ApiRequest) -> Outcome {
    if let Some(text) = request.query().ok().and_then(|query| query.get("after_term")) {
        let malformed = |error| ApiError::bad_request(format!("Malformed 'after_term': {error}"));
        app.leader_watch.wait_for_term_after(Term(text.parse().map_err(malformed)?)).await?;
    }
    let leader = match app.locate_leader(None).await {
        LeaderLocation::Local(_) => app.config.advertise.to_string(),
        LeaderLocation::Remote(advertise) => advertise,
        LeaderLocation::Unknown => return Err(ApiError::NoLeader),
    };
    Err(ApiError::Redirect { location: format!("//{leader}") })
}

/// Renders the state at the requested consistency.
struct Reader<'a> {
    app: &'a App,
    request: &'a ApiRequest,
}

type Render<'a> = &'a (dyn Fn(&Arc<OwnedReadContext>) -> Outcome + Sync);

impl Reader<'_> {
    async fn state(self, render: &(dyn Fn(&ReadContext<'_>) -> Outcome + Sync)) -> Outcome {
        self.read(false, &|source| render(&source.context())).await
    }

    async fn with_offers(self, render: Render<'_>) -> Outcome {
        self.read(true, render).await
    }

    async fn read(self, has_offers: bool, render: Render<'_>) -> Outcome {
        let Self { app, request } = self;
        let consistency = request.consistency()?;
        let view = app.view(request, consistency).await?;
        let offers = if has_offers { Offers::fetch(&app.handle).await } else { Offers::default() };
        let (applied, is_restore_open) = (view.applied, view.state.is_restore_open());
        let mut response = render(&Arc::new(app.owned_context(request, view, offers)))?;
        staleness::add_headers(&app.handle, consistency, applied, &mut response);
        staleness::mark_restore(is_restore_open, &mut response);
        Ok(response)
    }
}
