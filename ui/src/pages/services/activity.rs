//! The events of a service, and the history of its definition.

use schema::{ServiceEvent, ServiceEvents, ServiceHistory, ServiceStatus, ServiceVersion, routes};
use serde_json::json;

use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::pages::list::List;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::{Body, Link, Page, Section};

/// The events on a service's own page.
const RECENT_EVENTS: usize = 5;

static EVENTS: List<ServiceEvent> = List {
    columns: &[
        ("Time", "-number", |it| cell::age(it.at)),
        ("Event", "kind", |it| {
            field(&it.kind).class(if it.warning { "badge bad" } else { "badge" })
        }),
        ("Instance", "instance", |it| field(&it.instance).class("nowrap")),
        ("Details", "message", |it| cell::message(&it.message).class("line")),
        ("Principal", "principal", |it| field(&it.principal)),
    ],
    sort: "-number",
    empty: ("No events yet", "Starts, stops, failures and changes appear here."),
    ..List::BLANK
};

/// Each version with the URL that reverts to it, if the viewer can.
static VERSIONS: List<(ServiceVersion, Option<String>)> = List {
    columns: &[
        ("Version", "", |(it, _)| field(&it.version)),
        ("Applied", "", |(it, _)| it.applied_at.map(cell::age).unwrap_or_default()),
        ("Principal", "", |(it, _)| field(&it.principal)),
        ("Changes", "", |(it, _)| Cell {
            tooltip: it.differences.join("\n"),
            ..cell::tags(&it.differences).class("line mono")
        }),
        ("Actions", "", |(_, href)| href.iter().map(|it| Link::new("Revert", it)).collect()),
    ],
    ..List::BLANK
};

pub(in crate::pages) async fn events(cx: &Context, name: &str) -> Result<Page, Error> {
    let events = cx.api.get(routes::get_service_events(name)).await?.events;
    Ok(super::subpage(name, "Events").section("", EVENTS.local(cx, events, |it| json!(it))?))
}

pub(super) async fn recent_events(cx: &Context, name: &str) -> Option<Section> {
    let events = match cx.api.optional(routes::get_service_events(name).into()).await {
        Ok(ServiceEvents { events }) => events,
        Err(error) => return failure("Events", &error),
    };
    let recent: Vec<_> = events.iter().rev().take(RECENT_EVENTS).cloned().collect();
    let href = url::page(&["services", name, "events"]);
    Some(Section::new("Events", EVENTS.plain(&recent)).view_all(events.len(), href))
}

pub(super) async fn history(cx: &Context, service: &ServiceStatus) -> Option<Section> {
    let versions = match cx.api.optional(routes::get_service_history(&service.name).into()).await {
        Ok(ServiceHistory { versions }) => versions,
        Err(error) => return failure("History", &error),
    };
    let may_revert = Action::Revert.is_available(cx, &service.role).await;
    let rows = versions.into_iter().rev().enumerate().map(|(age, it)| {
        let number = it.version.to_string();
        let href = Action::Revert.href(&[("service", &service.name), ("version", &number)]);
        (it, (may_revert && age > 0).then_some(href))
    });
    Some(Section::new("History", VERSIONS.plain(&rows.collect::<Vec<_>>())))
}

/// Reports an error, unless the leader's release lacks the route.
fn failure(title: &str, error: &Error) -> Option<Section> {
    (!matches!(error.status.as_u16(), 404 | 405)).then(|| Section::new(title, Body::error(error)))
}
