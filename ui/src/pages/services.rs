//! The list of services, and the page of a service with its instances.

use serde_json::Value;

use super::list::List;
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Notice, Page};

const DEFINITION_CHARS_MAX: usize = 16 << 10;

static SERVICES: List = List {
    title: "Services",
    about: "Instances that keep their resources and volumes across restarts.",
    columns: &[
        ("Service", "name", |it| cell::pages(&["services"], &[it.str("name")])),
        ("State", "state", |it| cell::state(it.str("state")).note(it.str("reason"))),
        ("Ready", "-ready", readiness),
        ("Role", "role", cell::role),
        ("Revision", "-revision", |it| field(it, "revision")),
    ],
    sort: "name",
    filters: &[("Degraded", "state", "degraded"), ("Deploying", "state", "deploying")],
    empty: (
        "No services to show",
        "Describe one in a file and run “holdfast service apply -f FILE”.",
    ),
    action: None,
};

static INSTANCES: List = List {
    columns: &[
        ("Instance", "index", |it| {
            let task = it["task_id"].as_str().or(it["last_exit"]["task_id"].as_str());
            let href = task.map(|id| url::page(&["tasks", it.str("framework_id"), id]));
            cell::link(it.str("name"), href.unwrap_or_default())
        }),
        ("State", "state", |it| cell::state(it.str("state")).note(it.str("reason"))),
        ("Agent", "host", |it| cell::agent_named(it.str("agent_id"), it.str("host"))),
        ("Ports", "", |it| {
            let ports = it["ports"].as_object().into_iter().flatten();
            cell::tags(ports.map(|(name, port)| format!("{name} {port}")))
        }),
        ("Volumes", "", cell::volumes),
        ("Failures", "-failures", |it| field(it, "failures")),
    ],
    sort: "index",
    empty: ("No instances", "Choose Scale to start some."),
    ..List::BLANK
};

fn readiness(service: &Value) -> Cell {
    let (ready, desired) = (service.number("ready"), service.number("desired"));
    cell::text(format!("{ready} of {desired}")).bar("fill", ready, desired)
}

pub(super) async fn list(cx: &Context) -> Result<Page, Error> {
    let all = cx.api.get("/api/v1/services").await?;
    Ok(SERVICES.heading().section("", SERVICES.local(cx, all.list("services"))?))
}

pub(super) async fn detail(cx: &Context, name: &str) -> Result<Page, Error> {
    let service = cx.get("services", name).await?;
    let mut page = Page::detail("Services", name, service.str("state"));
    for action in [Action::Scale, Action::Restart] {
        page.buttons.push(action.button(cx, &[("service", name)], service.str("role")).await);
    }
    let framework = service.str("framework_id");
    if let Some(reason) = service["reason"].as_str() {
        let offers = url::page(&["frameworks", framework, "offers"]);
        let (title, notice) = match service.str("state") {
            "degraded" | "halted" => ("Why is this not ready?", Notice::new("bad", reason)),
            _ => {
                ("Why is this pending?", Notice::new("warn", reason).link("Why no offer?", offers))
            }
        };
        page = page.section(title, Body::Notices(vec![notice]));
    }
    let mut instances = service.list("instances").to_vec();
    for instance in &mut instances {
        instance["framework_id"] = framework.into();
        instance["role"] = service["role"].clone();
    }
    let label = format!("holdfast.service={name}");
    let labelled = |path| cell::link("View all", url::query(path, &[("labels", &label)]));
    let facts = vec![
        ("Ready", readiness(&service)),
        ("Role", cell::role(&service)),
        ("Revision", field(&service, "revision")),
        ("Principal", field(&service, "principal")),
        ("Framework", cell::framework(&service)),
        ("Reservations", labelled("/ui/reservations")),
        ("Volumes", labelled("/ui/volumes")),
    ];
    let definition = format::shorten(&format!("{:#}", service["definition"]), DEFINITION_CHARS_MAX);
    Ok(page
        .section("", Body::facts(facts))
        .section("Instances", INSTANCES.local(cx, &instances)?)
        .section("Definition", Body::Text(definition)))
}
