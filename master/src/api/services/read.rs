//! `GET /api/v1/services`, `GET /api/v1/services/{name}` and `GET /api/v1/drill/instances`.

use agent_protocol::account::Rights;
use axum::response::Response;
use resources::types::truncate;
use schema::{DrillInstance, ServiceList, ServiceStatus};

use crate::advice::faults::crashing_instances;
use crate::advice::visibility::is_visible;
use crate::advice::{Adviser, Facts};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::leader::View;
use crate::services::status::status;
use crate::state::services::{Lifecycle, Service};

pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    name: Option<&str>,
) -> Result<Response, ApiError> {
    let consistency = request.consistency()?;
    let (view, viewer) = (app.view(request, consistency).await?, app.viewer(request));
    let facts = app.facts(request, &view);
    let mut response = if let Some(name) = name {
        let service = view.state.service(name).filter(|it| is_visible(&viewer, it));
        let text = || format!("Service '{}' does not exist", truncate::text(name));
        let service = service.ok_or_else(|| ApiError::NotFound(text()))?;
        let mut report = describe(app, &facts, service).await;
        // The steps take trials, so the list has only the causes. A follower lacks the sessions.
        if facts.is_leader() && report.instances.iter().any(|it| it.reason.is_some()) {
            Adviser::new(&facts, [service]).annotate(service, &mut report);
        }
        respond::json(request, &report)?
    } else {
        let mut list = ServiceList::default();
        let visible: Vec<&Service> =
            view.state.services().filter(|it| is_visible(&viewer, it)).collect();
        for service in visible {
            list.services.push(describe(app, &facts, service).await);
        }
        respond::json(request, &list)?
    };
    staleness::add_headers(&app.handle, consistency, view.applied, &mut response);
    Ok(response)
}

/// Lists the visible instances. A drill's own principal may view no service, and gets all of them.
pub(crate) fn for_drill(
    app: &App,
    view: &View,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let (facts, viewer) = (app.facts(request, view), app.viewer(request));
    let sees_all =
        matches!(app.config.authorizer.rights(viewer.principal()), Some(Rights::Drill(_)));
    let moves = view.state.moves().filter(|it| it.ended_at.is_none());
    let moving: Vec<String> = moves.filter_map(|it| it.instance().map(str::to_owned)).collect();
    let mut instances = Vec::new();
    for service in view.state.services().filter(|it| it.lifecycle != Lifecycle::Deleted) {
        if sees_all || is_visible(&viewer, service) {
            let described =
                facts.with_context(service, |context, memory| status(context, memory, &[]).0);
            let crashing = crashing_instances(view, service);
            instances.extend(DrillInstance::all(&described, &moving, &crashing));
        }
    }
    respond::json(request, &instances)
}

async fn describe(app: &App, facts: &Facts<'_>, service: &Service) -> ServiceStatus {
    let (described, agents) =
        facts.with_context(service, |context, memory| status(context, memory, &[]));
    if agents.is_empty() {
        return described;
    }
    // A new leader that is still rebuilding its allocator has no findings yet.
    let findings = app.handle.explain(&service.framework_id, &agents).await.unwrap_or_default();
    facts.with_context(service, |context, memory| status(context, memory, &findings).0)
}
