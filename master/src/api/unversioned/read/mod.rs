//! The unversioned read endpoints. This file has health, version, flags, roles and metrics.
//! `slaves.rs`, `frameworks.rs`, `tasks.rs`, `summary.rs` and `state.rs` serve the endpoints that
//! grow with the cluster. `targets.rs` lists the hosts that have metrics.

pub(crate) mod frameworks;
mod slaves;
mod state;
mod summary;
mod targets;
mod tasks;

use resources::resource::Resource;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use edge::version;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use raft::Stage;

use crate::api::app::App;
use crate::api::render::offers::Offers;
use crate::api::render::read_context::{OwnedReadContext, ReadContext};
use crate::api::render::respond::{json, streamed};
use crate::api::render::roles::Roles;
use crate::api::render::unversioned::Detail;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::redirect::LeaderLocation;
use crate::auth::Action;
use crate::leader::Consistency;
use crate::metrics::{self, MetricInputs, RaftStats, Sample, StateTotals, cluster, owners, usage};

pub(crate) use self::frameworks::frameworks;
pub(crate) use self::state::state;
pub(crate) use self::summary::state_summary;
pub(crate) use self::targets::host_targets;
pub(crate) use self::tasks::tasks;
use crate::advice::faults;
use crate::advice::faults::absences;

/// Returns 200 while the process is running.
pub(crate) fn health() -> Response {
    Response::new(Body::empty())
}

/// Returns 200 if this master knows a leader, has caught up since its start, and is not stuck.
/// One that forwards requests must also reach the leader.
pub(crate) fn ready(app: &App) -> Result<Response, ApiError> {
    // A leader with a faulty path still serves small calls, and no voter could do better.
    let stages =
        [Stage::Log, Stage::Apply, Stage::Loop, Stage::Port, Stage::Quorum, Stage::CatchUp];
    let progress = app.handle.node().progress();
    if let Some(stage) = progress.stuck(&stages) {
        return Err(ApiError::Stalled(stage));
    }
    let cannot_forward = app.config.forwards_to_leader && progress.is_stalled(Stage::LargePackets);
    match app.leader_watch.leader_location() {
        LeaderLocation::Unknown => return Err(ApiError::NoLeader),
        LeaderLocation::Remote(_) if cannot_forward => {
            return Err(ApiError::Stalled(Stage::LargePackets));
        }
        LeaderLocation::Local(_) | LeaderLocation::Remote(_) => {}
    }
    if let Some(error) = app.fitness.forwarding_error() {
        return Err(ApiError::NotForwarded(error));
    }
    if !app.handle.status().has_caught_up {
        return Err(ApiError::Overloaded {
            reason: "this master has not applied all committed entries yet",
            retry_after: std::time::Duration::from_secs(1),
        });
    }
    Ok(Response::new(Body::empty()))
}

pub(crate) fn version(request: &ApiRequest) -> Result<Response, ApiError> {
    json(request, &version::version())
}

pub(crate) fn flags(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    if !app.viewer(request).can_view_flags() {
        return Err(ApiError::Forbidden("not authorized to view the flags".to_owned()));
    }
    json(request, &BTreeMap::from([("flags", &app.config.flags)]))
}

pub(crate) fn slaves(
    source: &Arc<OwnedReadContext>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let id = request.query()?.get("slave_id").cloned();
    streamed(request, |body| {
        body.text("{");
        body.append_scan(source, move |source| slaves::lists(source, id.as_deref(), Detail::Full));
        body.text("}");
    })
}

pub(crate) fn roles(
    app: &App,
    context: &ReadContext<'_>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    json(request, &Roles::of(context, app.config.whitelist.as_ref()))
}

/// Samples this master's metrics.
async fn samples(app: &App, request: &ApiRequest) -> Vec<Sample> {
    metrics::samples(&metric_inputs(app, request).await, &app.counters)
}

async fn metric_inputs(app: &App, request: &ApiRequest) -> MetricInputs {
    let status = app.handle.status();
    let mut inputs = MetricInputs {
        uptime: app.started.elapsed(),
        is_leader: matches!(app.leader_watch.leader_location(), LeaderLocation::Local(_)),
        has_leader: app.leader_watch.leader_location() != LeaderLocation::Unknown,
        raft: RaftStats::from_status(&status),
        counts: app.handle.counts(),
        certificates: app.certificates(),
        id: app.config.id.0,
        fitness: app.fitness.result(),
        snapshots: app.config.snapshots.snapshot_dir.as_ref().map(|_| app.snapshots.lock().clone()),
        services: app.services.counts.lock().clone(),
        ..MetricInputs::default()
    };
    (inputs.raft.commit_times, inputs.raft.snapshot_bytes) = app.handle.storage_stats();
    inputs.raft.damaged_files = app.handle.node().damage().len() as u64;
    inputs.raft.stalls = app.handle.node().progress().stalls();
    inputs.raft.resignations = app.handle.node().progress().resignations();
    // A stale read does not block. If it fails, the other metrics are still reported.
    if let Ok(view) = app.handle.view(Consistency::Stale).await {
        if inputs.is_leader {
            let connected = view.sessions.keys().filter_map(|id| view.state.agent(id));
            let active = connected.filter(|agent| agent.activation.is_active()).count();
            (inputs.agents_connected, inputs.agents_active) = (view.sessions.len(), active);
            let offers = Offers::fetch(&app.handle).await;
            let offered = offers.iter().map(|offer| (&offer.role, &offer.resources));
            inputs.state = StateTotals::for_leader(&view.state, offered);
            inputs.diagnostics = faults::collect(&view, &app.config.authorizer, None);
            inputs.hung_disks = faults::hung_disks(&view);
            inputs.failed_disks = faults::failed_disks(&view);
            inputs.backups = faults::backups(&view, None);
            // No rule on roles lists the `monitor` of 0.2.0, which must keep its alerts.
            let viewer = app.viewer(request);
            let is_filtered = app.config.authorizer.is_listed(viewer.principal(), Action::ViewRole);
            let is_visible = |it: &Resource| !is_filtered || viewer.can_view(it);
            inputs.volumes = view.fullest_volumes(metrics::VOLUMES_MAX, is_visible);
        } else {
            inputs.state = StateTotals::for_follower(&view.state);
        }
    }
    inputs
}

/// Samples the metrics for GET_METRICS, which anyone may call. Per-role and per-framework metrics
/// are omitted unless the caller may read the metrics endpoint.
pub(crate) async fn samples_for(app: &App, request: &ApiRequest) -> Vec<Sample> {
    let mut samples = samples(app, request).await;
    if authorize_metrics(app, request).is_err() {
        samples.retain(|sample| !sample.has_tenant_name);
    }
    samples
}

/// Checks the ACLs on `/metrics/snapshot`, which cover both metrics formats.
fn authorize_metrics(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    if app.viewer(request).can_read_endpoint("/metrics/snapshot") {
        Ok(())
    } else {
        Err(ApiError::Forbidden("not authorized to view the metrics".to_owned()))
    }
}

pub(crate) async fn metrics(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    const TEXT: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    authorize_metrics(app, request)?;
    let inputs = metric_inputs(app, request).await;
    let mut samples = metrics::samples(&inputs, &app.counters);
    if let Ok(view) = app.handle.view(Consistency::Stale).await {
        let members = targets::members(app, &view.state);
        samples.extend(cluster::samples(&view, members, app.has_lost_members));
        samples.extend(metrics::upgrade::samples(view.state.level()));
        if inputs.is_leader {
            samples.extend(metrics::upgrade::outdated(app.releases.outdated(&view.state)));
            let absent = view.state.agents().filter_map(|it| absences::render(&view, it));
            samples.extend(metrics::agents::absences(absent.collect()));
            let viewer = app.viewer(request);
            let visible =
                usage::for_metrics(&view, |it| viewer.can_view_role(it.definition.role.as_str()));
            samples.extend(usage::instance_samples(&visible));
            // The copy keeps the scheduler from waiting for a scrape.
            let memories = app.services.memories.lock().clone();
            samples.extend(owners::service_faults(&view, &viewer, &inputs, &memories));
            let refusals = app.refused_subscriptions.lock().clone();
            samples.extend(owners::framework_faults(&view, &refusals));
            samples.extend(owners::volumes(&view, &viewer, &inputs));
        }
    }
    let mut response = Response::new(Body::from(metrics::prometheus(&samples)));
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    Ok(response)
}

pub(crate) async fn metrics_snapshot(
    app: &App,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    authorize_metrics(app, request)?;
    if let Some(timeout) = request.query()?.get("timeout") {
        resources::format::parse::duration(timeout).map_err(|error| {
            ApiError::bad_request(format!("Invalid timeout '{timeout}': {error}"))
        })?;
    }
    let samples = samples(app, request).await;
    let named = samples.iter().filter_map(|sample| Some((sample.mesos.as_deref()?, sample.value)));
    json(request, &named.collect::<BTreeMap<&str, f64>>())
}
