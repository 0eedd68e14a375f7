//! `GET /api/v1/diagnostics`: the report of `master_advice`, with the facts about this process.

use axum::response::Response;
use resources::types::id::FrameworkId;
use schema::{Diagnostics, Step, build};

use crate::advice::report;
use crate::api::app::App;
use crate::api::cluster::acls::retired::{self, Template};
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::View;
use crate::leader::types::stalls::Stall;
use crate::state::agents::tokens::RotationPhase;

const OUTDATED_MAX: usize = 100;

pub(crate) fn read(
    app: &App,
    view: &View,
    request: &ApiRequest,
    stalls: &[(FrameworkId, Stall)],
    template: Option<&Template>,
) -> Result<Response, ApiError> {
    let facts = app.facts(request, view);
    if let Some(id) = request.query()?.get("framework_id") {
        let frameworks = report::of_frameworks(&facts, stalls, Some(id));
        return respond::json(request, &build!(Diagnostics { frameworks }));
    }
    let mut report = report::of_cluster(&facts, stalls);
    if view.state.agents().next().is_none() {
        report.earlier_cluster.clone_from(&app.snapshots.lock().earlier_cluster);
    }
    if !facts.viewer.is_confined() {
        let explain =
            |it| app.refused_agents.explain(view, app.config.identities.public.as_ref(), it);
        report.refused_agents = report.absences.iter().flatten().filter_map(explain).collect();
        report.pending_masters = crate::api::join::unstarted::report(app, &view.state);
        report.outdated_agents = app.releases.outdated(&view.state);
        report.outdated_agents.truncate(OUTDATED_MAX);
        report.stopped_timers = crate::api::join::timers::stopped(app, view);
        report.services_down = app.services.counts.lock().down;
        let own = app.config.identities.public.as_ref().and_then(tls::Tls::leaf);
        let renewed = own.filter(|leaf| leaf.holder == tls::join::Holder::Master);
        report.certificate_ttl_seconds = renewed.map(|leaf| leaf.lifetime.as_secs());
        if let Some(step) = app.authorities.as_ref().and_then(|it| it.step()) {
            let is_unfinished = step.phase != RotationPhase::Finished;
            report.ca_rotation = is_unfinished.then(|| step.phase.name().to_owned());
            let is_retired = step.generation < view.state.rotation_step().generation;
            report.retired_ca = is_retired.then_some(step.generation);
        }
    }
    report.credentials = template.map(|it| retired::faults(app, view, it)).unwrap_or_default();
    // The command lines of releases up to 0.4.0 lack `--lost`.
    if let Some(remedies) = &mut report.remedies
        && !request.flag("guarded")?
    {
        for remedy in remedies {
            remedy.steps = remedy.steps.iter().map(Step::unguarded).collect();
        }
    }
    respond::json(request, &report)
}
