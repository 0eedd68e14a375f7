//! The list of services, and the page of a service with its instances.

use schema::{InstanceStatus, ServiceState, ServiceStatus, routes};
use serde_json::json;

use super::list::List;
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Notice, Page};

const DEFINITION_CHARS_MAX: usize = 16 << 10;

static SERVICES: List<ServiceStatus> = List {
    title: "Services",
    about: "Instances that keep their resources and volumes across restarts.",
    columns: &[
        ("Service", "name", |it| cell::pages(&["services"], &[&it.name])),
        ("State", "state", |it| cell::state(it.state.as_str()).note(it.reason.text())),
        ("Ready", "-ready", readiness),
        ("Role", "role", |it| cell::role(&it.role)),
        ("Revision", "-revision", |it| field(&it.revision)),
    ],
    sort: "name",
    filters: &[("Degraded", "state", "degraded"), ("Deploying", "state", "deploying")],
    empty: (
        "No services to show",
        "Describe one in a file and run “holdfast service apply -f FILE”.",
    ),
    action: None,
};

/// Each instance with the framework and the role of its service.
static INSTANCES: List<(InstanceStatus, String, String)> = List {
    columns: &[
        ("Instance", "index", |(it, framework, _)| {
            let task = it.task_id.as_ref().or(it.last_exit.as_ref().map(|exit| &exit.task_id));
            cell::link(&it.name, task.map(|id| url::page(&["tasks", framework, id])).text())
        }),
        ("State", "state", |(it, ..)| cell::state(it.state.as_str()).note(it.reason.text())),
        ("Agent", "host", |(it, ..)| cell::agent(&it.agent_id.text(), &it.host)),
        ("Ports", "", |(it, ..)| {
            cell::tags(it.ports.iter().map(|it| format!("{} {}", it.0, it.1)))
        }),
        ("Volumes", "", |(it, _, role)| {
            cell::pages(&["volumes", &it.agent_id.text(), role], &it.volumes)
        }),
        ("Failures", "-failures", |(it, ..)| field(&it.failures)),
    ],
    sort: "index",
    empty: ("No instances", "Choose Scale to start some."),
    ..List::BLANK
};

fn readiness(service: &ServiceStatus) -> Cell {
    let (ready, desired) = (service.ready as f64, f64::from(service.desired));
    cell::text(format!("{ready} of {desired}")).bar("fill", ready, desired)
}

pub(super) async fn list(cx: &Context) -> Result<Page, Error> {
    let all = cx.api.get(routes::list_services()).await?;
    Ok(SERVICES.heading().section("", SERVICES.local(cx, all.services, |it| json!(it))?))
}

pub(super) async fn detail(cx: &Context, name: &str) -> Result<Page, Error> {
    let service = cx.api.get(routes::get_service(name)).await?;
    let mut page = Page::detail("Services", name, service.state.as_str());
    for action in [Action::Scale, Action::Restart] {
        page.buttons.push(action.button(cx, &[("service", name)], &service.role).await);
    }
    let framework = &service.framework_id;
    if let Some(reason) = &service.reason {
        let offers = url::page(&["frameworks", framework, "offers"]);
        let (title, notice) = match service.state {
            ServiceState::Degraded | ServiceState::Halted => {
                ("Why is this not ready?", Notice::new("bad", reason))
            }
            _ => {
                ("Why is this pending?", Notice::new("warn", reason).link("Why no offer?", offers))
            }
        };
        page = page.section(title, Body::Notices(vec![notice]));
    }
    let row = |it: &InstanceStatus| (it.clone(), framework.clone(), service.role.clone());
    let instances = service.instances.iter().map(row).collect();
    let label = format!("holdfast.service={name}");
    let labelled = |path| cell::link("View all", url::query(path, &[("labels", &label)]));
    let facts = vec![
        ("Ready", readiness(&service)),
        ("Role", cell::role(&service.role)),
        ("Revision", field(&service.revision)),
        ("Principal", field(&service.principal)),
        ("Framework", cell::framework(framework, "")),
        ("Reservations", labelled("/ui/reservations")),
        ("Volumes", labelled("/ui/volumes")),
    ];
    let definition =
        format::shorten(&format!("{:#}", json!(service.definition)), DEFINITION_CHARS_MAX);
    Ok(page
        .section("", Body::facts(facts))
        .section("Instances", INSTANCES.local(cx, instances, |it| json!(it.0))?)
        .section("Definition", Body::Text(definition)))
}
