//! `GET /api/v1/services` and `GET /api/v1/services/{name}`.

use std::sync::Arc;

use axum::response::Response;
use resources::types::id::AgentId;
use resources::types::truncate;
use schema::{ServiceReport, ServiceReportList};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::diagnostics::is_visible;
use crate::leader::View;
use crate::services::instance::Context;
use crate::services::memory::Memory;
use crate::services::reason::Reason;
use crate::services::status::{self, status};
use crate::state::services::Service;
use crate::state::services::holdings::Holdings;

pub(crate) async fn call(
    app: &App,
    request: &ApiRequest,
    name: Option<&str>,
) -> Result<Response, ApiError> {
    let consistency = request.consistency()?;
    let (view, viewer) = (app.view(request, consistency).await?, app.viewer(request));
    let mut response = if let Some(name) = name {
        let service = view.state.service(name).filter(|it| is_visible(&viewer, it));
        let text = || format!("Service '{}' does not exist", truncate::text(name));
        let service = service.ok_or_else(|| ApiError::NotFound(text()))?;
        respond::json(request, &describe(app, &view, service).await)?
    } else {
        let mut list = ServiceReportList::default();
        let visible: Vec<&Service> =
            view.state.services().filter(|it| is_visible(&viewer, it)).collect();
        for service in visible {
            list.services.push(describe(app, &view, service).await);
        }
        respond::json(request, &list)?
    };
    staleness::add_headers(&app.handle, consistency, view.applied, &mut response);
    Ok(response)
}

async fn describe(app: &App, view: &View, service: &Service) -> ServiceReport {
    let (described, agents) =
        with_context(app, view, service, |context, memory| status(context, memory, &[]));
    if agents.is_empty() {
        return described;
    }
    // A new leader that is still rebuilding its allocator has no findings yet.
    let findings = app.handle.explain(&service.framework_id, &agents).await.unwrap_or_default();
    with_context(app, view, service, |context, memory| status(context, memory, &findings).0)
}

/// Returns the index and reason of each instance that waits or needs attention.
pub(crate) fn reasons(app: &App, view: &View, service: &Service) -> Vec<(u32, Reason)> {
    with_context(app, view, service, status::reasons)
}

fn with_context<T>(
    app: &App,
    view: &View,
    service: &Service,
    read: impl FnOnce(&Context<'_>, &Memory) -> T,
) -> T {
    // Only the leader has sessions. A stale read on a follower shows what the log says.
    let is_leader = matches!(view.leadership, crate::leader::Leadership::Leading { .. });
    let memory = if is_leader {
        app.services.memories.lock().get(service.name()).cloned().unwrap_or_default()
    } else {
        Arc::new(Memory::of_follower(service))
    };
    let is_connected = |id: &AgentId| {
        let is_present = || view.state.agent(id).is_some_and(|it| it.presence.is_present());
        if is_leader { view.is_connected(id) } else { is_present() }
    };
    let is_outdated = |id: &AgentId| view.is_outdated(id);
    let features = |id: &AgentId| view.features(id);
    let has_registered = |id: &AgentId| view.has_registered(id);
    let (state, now) = (&*view.state, view.now);
    let context = Context {
        state,
        holdings: &Holdings::of(state, service.name()),
        service,
        is_connected: &is_connected,
        has_registered: &has_registered,
        lapse: &|task| view.lapse(task),
        is_outdated: &is_outdated,
        features: &features,
        now,
    };
    read(&context, &memory)
}
