//! `GET /api/v1/services` and `GET /api/v1/services/{name}`.

use std::sync::Arc;

use axum::response::Response;
use resources::types::id::AgentId;
use resources::types::truncate;
use schema::{ServiceList, ServiceStatus};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::diagnostics::is_visible;
use crate::leader::View;
use crate::services::instance::Context;
use crate::services::memory::Memory;
use crate::services::status::{agents_to_explain, status};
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
        let holdings = Holdings::of(&view.state, name);
        respond::json(request, &describe(app, &view, &holdings, service).await)?
    } else {
        let (mut holdings, mut services) = (Holdings::default(), Vec::new());
        let visible: Vec<&Service> =
            view.state.services().filter(|it| is_visible(&viewer, it)).collect();
        if !visible.is_empty() {
            holdings.refresh(&view.state);
        }
        for service in visible {
            services.push(describe(app, &view, &holdings, service).await);
        }
        respond::json(request, &ServiceList { services })?
    };
    staleness::add_headers(&app.handle, consistency, view.applied, &mut response);
    Ok(response)
}

async fn describe(app: &App, view: &View, holdings: &Holdings, service: &Service) -> ServiceStatus {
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
        holdings,
        service,
        is_connected: &is_connected,
        has_registered: &has_registered,
        is_outdated: &is_outdated,
        features: &features,
        now,
    };
    let agents = agents_to_explain(&context, &memory);
    // A new leader that is still rebuilding its allocator has no findings yet.
    let findings = match agents.as_slice() {
        [] => Vec::new(),
        agents => app.handle.explain(&service.framework_id, agents).await.unwrap_or_default(),
    };
    status(&context, &memory, &findings)
}
