//! The list of services, and the pages of one service.
//!
//! - `usage.rs`: measured usage
//! - `activity.rs`: events and history
//! - `backups.rs`: backups, their jobs and recovery

pub(super) mod activity;
pub(super) mod backups;
mod usage;

use std::collections::BTreeMap;

use schema::{
    InstanceStatus, InstanceUsage, ServiceReport, ServiceState, ServiceStatus, ServiceText, routes,
};
use serde_json::json;

use super::list::List;
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Link, Notice, Page, Section};

/// The services on the overview.
const SUMMARY_ROWS: usize = 8;
/// The length of a reason in the list of services, where its column is narrow.
const REASON_CHARS_MAX: usize = 80;

type Measured = (ServiceStatus, Vec<InstanceUsage>);

static SERVICES: List<Measured> = List {
    title: "Services",
    about: "Instances that keep their resources and volumes across restarts.",
    columns: &[
        ("Service", "name", |(it, _)| cell::pages(&["services"], &[&it.name])),
        ("State", "state", |(it, _)| {
            cell::state(it.shown_state()).note(format::shorten(&it.reason.text(), REASON_CHARS_MAX))
        }),
        ("Ready", "-ready", |(it, _)| readiness(it)),
        ("CPUs", "", |(_, used)| usage::cpus(used)),
        ("Memory", "", |(_, used)| usage::memory(used)),
        ("Disk", "", |(_, used)| usage::disk(used)),
        ("Last backup", "", |(_, used)| usage::last_backup(used)),
        ("Role", "role", |(it, _)| cell::role(&it.role)),
        ("Revision", "-revision", |(it, _)| field(&it.revision)),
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
        ("State", "state", |(it, ..)| cell::state(it.shown_state()).note(it.reason.text())),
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

static USAGE: List<[InstanceUsage; 1]> = List {
    columns: &[
        ("Instance", "", |[it]| field(&it.name)),
        ("CPUs", "", |it| usage::cpus(it)),
        ("Memory", "", |it| usage::memory(it)),
        ("Disk", "", |it| usage::disk(it)),
        ("Restarts", "", |[it]| field(&it.restarts)),
        ("Last backup", "", |it| usage::last_backup(it)),
    ],
    ..List::BLANK
};

fn readiness(service: &ServiceStatus) -> Cell {
    cell::text(format!("{} of {}", service.ready, service.desired)).class("nowrap")
}

async fn measured(cx: &Context, services: Vec<ServiceStatus>) -> Vec<Measured> {
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    for instance in usage::read(cx, "").await {
        by_service.entry(instance.service.clone()).or_default().push(instance);
    }
    let join = |service: ServiceStatus| {
        let used = by_service.remove(&service.name).unwrap_or_default();
        (service, used)
    };
    services.into_iter().map(join).collect()
}

pub(super) async fn list(cx: &Context) -> Result<Page, Error> {
    let all = measured(cx, cx.api.get(routes::list_services()).await?.services).await;
    Ok(SERVICES.heading().section("", SERVICES.local(cx, all, |it| json!(it.0))?))
}

/// Returns the services for the overview, those with problems first.
pub(super) async fn summary(cx: &Context) -> Section {
    let mut all = match cx.api.get(routes::list_services()).await {
        Ok(list) => list.services,
        // The rest of the overview may need no credentials.
        Err(error) if error.challenge.is_some() => {
            let notice = Notice::new("info", "Viewing services needs credentials");
            let notice = notice.link("Sign in", "/ui/services");
            return Section::new("Services", Body::Notices(vec![notice]));
        }
        Err(error) => return Section::new("Services", Body::error(&error)),
    };
    all.sort_by_key(|it| match it.state {
        _ if it.stopped => 3,
        ServiceState::Degraded | ServiceState::Halted => 0,
        ServiceState::Ready => 2,
        _ => 1,
    });
    let count = all.len();
    all.truncate(SUMMARY_ROWS);
    // The findings below the table have the reasons.
    for service in &mut all {
        service.reason = None;
    }
    let rows = measured(cx, all).await;
    Section::new("Services", SERVICES.plain(&rows)).view_all(count, "/ui/services")
}

fn subpage(service: &str, title: &str) -> Page {
    let mut page = Page::detail("Services", title, "");
    page.crumbs.push(Link::new(service, url::page(&["services", service])));
    page
}

pub(super) async fn detail(cx: &Context, name: &str) -> Result<Page, Error> {
    let report = cx.api.get(routes::get_service(name).returning::<ServiceReport>()).await?;
    let (primary, service) = (report.shown_primary(), ServiceStatus::from(report));
    let (file, used, events, recovery, (problems, backups), history) = futures::join!(
        cx.api.optional::<ServiceText>(routes::get_service_file(name).into()),
        usage::read(cx, name),
        activity::recent_events(cx, name),
        Box::pin(backups::recovery(cx, &service)),
        Box::pin(backups::of_service(cx, &service)),
        activity::history(cx, &service),
    );
    let mut page = Page::detail("Services", name, service.shown_state());
    let has_policy = service.definition.backup.is_some();
    for (action, applies) in [
        (Action::Edit, file.is_ok()),
        (Action::Scale, true),
        (Action::Restart, !service.stopped),
        (Action::Stop, !service.stopped),
        (Action::Start, service.stopped || service.instances.iter().any(|it| it.stopped)),
        (Action::BackUp, has_policy),
        (Action::RestoreBackup, has_policy),
    ] {
        if applies {
            page.buttons.push(action.button(cx, &[("service", name)], &service.role).await);
        }
    }
    let row =
        |it: &InstanceStatus| (it.clone(), service.framework_id.clone(), service.role.clone());
    let instances =
        INSTANCES.select(cx, service.instances.iter().map(row).collect(), |it| json!(it.0))?;
    // The search, order and page of the instances also apply to their usage.
    let shown =
        instances.items.iter().filter_map(|row| used.iter().find(|it| it.name == row.0.name));
    let shown: Vec<_> = shown.map(|it| [it.clone()]).collect();
    page = page
        .with(why_not_ready(&service))
        .with(recovery)
        .with(problems)
        .section("", facts(&service, primary))
        .section("Instances", INSTANCES.paged(cx, &instances)?)
        .with((!shown.is_empty()).then(|| Section::new("Usage", USAGE.plain(&shown))))
        .with(events);
    page.sections.extend(backups);
    // A leader of an earlier release has the definition only as JSON.
    let text = file.map_or_else(|_| format!("{:#}", service.definition.to_file()), |it| it.text);
    Ok(page.with(history).section("Definition", Body::Text(text)))
}

fn why_not_ready(service: &ServiceStatus) -> Option<Section> {
    let reason = service.reason.as_ref().filter(|_| !service.stopped)?;
    let offers = url::page(&["frameworks", &service.framework_id, "offers"]);
    let (title, notice) = match service.state {
        ServiceState::Degraded | ServiceState::Halted => {
            ("Why is this not ready?", Notice::new("bad", reason))
        }
        _ => ("Why is this pending?", Notice::new("warn", reason).link("Why no offer?", offers)),
    };
    Some(Section::new(title, Body::Notices(vec![notice])))
}

fn facts(service: &ServiceStatus, primary: Option<String>) -> Body {
    let label = format!("holdfast.service={}", service.name);
    let labelled = |path| cell::link("View all", url::query(path, &[("labels", &label)]));
    let mut all = vec![("Ready", readiness(service)), ("DNS name", field(&service.dns_name))];
    all.extend(primary.map(|it| ("Primary", field(&it))));
    all.extend([
        ("Role", cell::role(&service.role)),
        ("Revision", field(&service.revision)),
        ("Principal", field(&service.principal)),
        ("Framework", cell::framework(&service.framework_id, &format!("service:{}", service.name))),
        ("Reservations", labelled("/ui/reservations")),
        ("Volumes", labelled("/ui/volumes")),
    ]);
    Body::facts(all)
}
