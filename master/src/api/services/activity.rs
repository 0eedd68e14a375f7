//! The endpoints for the usage and events of services, and for Prometheus' service discovery.

use std::net::Ipv6Addr;

use axum::response::Response;
use resources::types::truncate;
use schema::{InstanceUsage, ServiceEvent, ServiceEvents, ServiceUsage, TargetGroup, TargetGroups};
use serde::Serialize;

use super::definitions::find;
use crate::advice::visibility::may_view;
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, staleness};
use crate::leader::View;
use crate::metrics::usage::of_instances;
use crate::services::events::{is_warning, sentence};
use crate::services::names::{Endpoint, Names};
use crate::state::services::Service;

pub(crate) async fn events(
    app: &App,
    request: &ApiRequest,
    name: &str,
) -> Result<Response, ApiError> {
    let (view, viewer) = (app.view(request, request.consistency()?).await?, app.viewer(request));
    let service = find(app, request, &view, name)?;
    let mut versions = service.versions();
    versions.retain(|it| may_view(&viewer, &it.definition));
    let events = view.state.events_of(service).map(|it| ServiceEvent {
        number: it.number,
        at: unversioned::seconds(it.at),
        kind: it.kind.name().to_owned(),
        warning: is_warning(&it.kind),
        instance: it.index.map(|index| service.definition.instance_name(index)),
        task_id: it.task_id.as_ref().map(ToString::to_string),
        principal: it.principal.as_ref().map(ToString::to_string),
        message: sentence(&it.kind, &versions),
    });
    reply(app, request, &view, &ServiceEvents { events: events.collect() })
}

pub(crate) async fn usage(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let view = app.view(request, request.consistency()?).await?;
    let mut instances = of_instances(&view, selector(app, request, "top")?);
    if let Some(text) = request.query()?.get("top") {
        let count: usize = text.parse().map_err(|_| {
            let text = truncate::text(text);
            ApiError::bad_request(format!("Invalid 'top': expected a number, found '{text}'"))
        })?;
        let cpus = |it: &InstanceUsage| it.cpus_used.unwrap_or_default();
        instances.sort_by(|one, other| cpus(other).total_cmp(&cpus(one)));
        instances.truncate(count);
    }
    reply(app, request, &view, &ServiceUsage { instances })
}

pub(crate) async fn targets(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let view = app.view(request, request.consistency()?).await?;
    let (is_selected, port) = (selector(app, request, "port")?, request.query()?.get("port"));
    let mut groups = Vec::new();
    for service in view.state.services().filter(|it| is_selected(it)) {
        // An instance that is down stays a target, so that Prometheus reports it as down.
        let placed = Names::of(&view.state, service).endpoints;
        let should_run = |index: u32| index < service.desired() && !service.is_stopped(index);
        for (index, endpoint) in placed.iter().filter(|it| should_run(*it.0)) {
            let ports = endpoint.ports.iter().filter(|it| port.is_none_or(|name| name == it.0));
            groups.extend(ports.map(|port| target(service, *index, endpoint, port)));
        }
    }
    reply(app, request, &view, &TargetGroups(groups))
}

fn target(
    service: &Service,
    index: u32,
    endpoint: &Endpoint,
    (port, number): (&String, &u64),
) -> TargetGroup {
    let (name, host) = (service.definition.instance_name(index), &endpoint.host);
    let host = if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.clone() };
    let address = format!("{host}:{number}");
    let labels = [
        // The default is the address, which changes with a move.
        ("instance", format!("{name}:{port}")),
        ("role", service.definition.role.to_string()),
        ("service", service.name().to_owned()),
        // Prometheus keeps the last targets of a master that is down. Without this label, it would
        // write the scrapes of a moved instance's old and new address to the same series.
        ("service_address", address.clone()),
        ("service_instance", name),
        ("__meta_holdfast_agent", endpoint.agent_id.to_string()),
        ("__meta_holdfast_port", port.clone()),
        ("__meta_holdfast_ready", endpoint.is_ready.to_string()),
    ];
    let labels = labels.map(|(key, value)| (key.to_owned(), value)).into();
    TargetGroup { targets: vec![address], labels }
}

/// Returns a test for the services that the query names and whose role the caller may view.
/// `extra` is the route's own parameter.
fn selector<'a>(
    app: &'a App,
    request: &'a ApiRequest,
    extra: &'a str,
) -> Result<impl Fn(&Service) -> bool + 'a, ApiError> {
    let (query, viewer) = (request.query()?, app.viewer(request));
    // With a misspelled filter, Prometheus would send HTTP requests to every database's port.
    let known = ["service", "role", extra, "consistency"];
    if let Some(name) = query.keys().find(|name| !known.contains(&name.as_str())) {
        let (name, known) = (truncate::text(name), known.join(", "));
        let text = format!("Unknown query parameter '{name}'; expected one of {known}");
        return Err(ApiError::bad_request(text));
    }
    Ok(move |service: &Service| {
        let role = service.definition.role.as_str();
        query.get("service").is_none_or(|it| it == service.name())
            && query.get("role").is_none_or(|it| it == role)
            && viewer.can_view_role(role)
    })
}

fn reply(
    app: &App,
    request: &ApiRequest,
    view: &View,
    body: &impl Serialize,
) -> Result<Response, ApiError> {
    let mut response = respond::json(request, body)?;
    staleness::add_headers(&app.handle, request.consistency()?, view.applied, &mut response);
    Ok(response)
}
