//! `GET /api/v1/diagnostics`: the report of `master_advice`, with the facts about this process.

use axum::response::Response;
use resources::types::id::FrameworkId;
use schema::{Diagnostics, Step, build};

use crate::advice::report;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::View;
use crate::leader::types::stalls::Stall;

pub(crate) fn read(
    app: &App,
    view: &View,
    request: &ApiRequest,
    stalls: &[(FrameworkId, Stall)],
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
        report.services_down = app.services.counts.lock().down;
        let own = app.config.identities.public.as_ref().and_then(tls::Tls::leaf);
        let renewed = own.filter(|leaf| leaf.holder == tls::join::Holder::Master);
        report.certificate_ttl_seconds = renewed.map(|leaf| leaf.lifetime.as_secs());
    }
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
