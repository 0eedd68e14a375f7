//! The list of services, and the pages of one service.
//!
//! - `usage.rs`: measured usage
//! - `activity.rs`: events and history
//! - `backups.rs`: backups, their jobs and recovery

pub(super) mod activity;
pub(super) mod backups;
mod usage;

use schema::{InstanceState, InstanceStatus, ServiceState, ServiceStatus, ServiceText, routes};
use serde_json::json;

use self::usage::Usage;
use super::list::List;
use super::tasks;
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

type Measured = (ServiceStatus, Usage);

static SERVICES: List<Measured> = List {
    title: "Services",
    about: "Instances that keep their resources and volumes across restarts.",
    columns: &[
        ("Service", "name", |(it, _)| cell::pages(&["services"], &[&it.name])),
        ("State", "state", |(it, _)| {
            cell::state(shown_state(it)).note(format::shorten(&it.reason.text(), REASON_CHARS_MAX))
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
    empty: ("No services to show", "Choose New service, or run “holdfast service apply -f FILE”."),
    action: None,
};

/// Each instance with the framework and the role of its service, and its usage.
static INSTANCES: List<(InstanceStatus, String, String, Usage)> = List {
    columns: &[
        ("Instance", "index", |(it, framework, ..)| {
            let task = it.task_id.as_ref().or(it.last_exit.as_ref().map(|exit| &exit.task_id));
            cell::link(&it.name, task.map(|id| url::page(&["tasks", framework, id])).text())
        }),
        ("State", "state", |(it, ..)| cell::state(it.shown_state()).note(it.reason.text())),
        ("Agent", "host", |(it, ..)| {
            let ports = it.ports.iter().map(|(name, port)| format!("{name}\u{a0}{port}"));
            cell::agent(&it.agent_id.text(), &it.host).note(Vec::from_iter(ports).text())
        }),
        ("CPUs", "", |(.., used)| usage::cpus(used)),
        ("Memory", "", |(.., used)| usage::memory(used)),
        ("Volumes", "", |(it, _, role, used)| {
            let links = cell::pages(&["volumes", &it.agent_id.text(), role], &it.volumes);
            let Cell { parts, bars, .. } = usage::disk(used);
            Cell { bars, ..links.note(parts.first().map_or("", |it| &it.text)) }
        }),
        ("Restarts", "-failures", |(.., used)| {
            field(&used.instances.first().map(|it| it.restarts))
        }),
        ("Last backup", "", |(.., used)| usage::last_backup(used)),
    ],
    sort: "index",
    empty: ("No instances", "Choose Scale to start some."),
    ..List::BLANK
};

/// `degraded` would understate a service that `doctor` reports as down.
fn shown_state(service: &ServiceStatus) -> &'static str {
    let is_down = service.state == ServiceState::Degraded && service.ready == 0;
    if is_down && service.desired > 0 && !service.stopped { "down" } else { service.shown_state() }
}

fn readiness(service: &ServiceStatus) -> Cell {
    cell::text(format!("{} of {}", service.ready, service.desired)).class("nowrap")
}

async fn measured(cx: &Context, services: Vec<ServiceStatus>) -> Vec<Measured> {
    let mut by_service = Usage::read(cx, "").await.split(|it| &it.service);
    let join = |service: ServiceStatus| {
        let used = by_service.remove(&service.name).unwrap_or_default();
        (service, used)
    };
    services.into_iter().map(join).collect()
}

pub(super) async fn list(cx: &Context) -> Result<Page, Error> {
    let all = measured(cx, cx.api.get(routes::list_services()).await?.services).await;
    let mut page = SERVICES.heading();
    page.buttons.push(Action::New.button(cx, &[], "").await);
    Ok(page.section("", SERVICES.local(cx, all, |it| json!(it.0))?))
}

/// Returns the services for the overview, those with problems first, unless there are none.
pub(super) async fn summary(cx: &Context) -> Option<Section> {
    let mut all = match cx.api.get(routes::list_services()).await {
        Ok(list) => list.services,
        // The rest of the overview may need no credentials.
        Err(error) if error.challenge.is_some() => {
            let notice = Notice::new("info", "Viewing services needs credentials");
            let notice = notice.link("Sign in", "/ui/services");
            return Some(Section::new("Services", Body::Notices(vec![notice])));
        }
        Err(error) => return Some(Section::new("Services", Body::error(&error))),
    };
    all.sort_by_key(|it| match it.state {
        _ if it.stopped => 3,
        ServiceState::Degraded | ServiceState::Halted => 0,
        ServiceState::Ready => 2,
        _ => 1,
    });
    let count = all.len();
    all.truncate(SUMMARY_ROWS);
    // The findings on the same page have the reasons.
    for service in &mut all {
        service.reason = None;
    }
    let rows = measured(cx, all).await;
    let section = Section::new("Services", SERVICES.plain(&rows));
    (count > 0).then(|| section.view_all(count, "/ui/services"))
}

fn subpage(service: &str, title: &str) -> Page {
    let mut page = Page::detail("Services", title, "");
    page.crumbs.push(Link::new(service, url::page(&["services", service])));
    page
}

pub(super) async fn detail(cx: &Context, name: &str) -> Result<Page, Error> {
    let service = cx.api.get(routes::get_service(name)).await?;
    let (file, used, status, events, recovery, (problems, backups), history) = futures::join!(
        cx.api.optional::<ServiceText>(routes::get_service_file(name).into()),
        Usage::read(cx, name),
        Box::pin(why_not_ready(cx, &service)),
        activity::recent_events(cx, name),
        Box::pin(backups::recovery(cx, &service)),
        Box::pin(backups::of_service(cx, &service)),
        activity::history(cx, &service),
    );
    let mut page = Page::detail("Services", name, shown_state(&service));
    let has_policy = service.definition.backup.is_some();
    for (action, applies) in [
        (Action::Edit, file.is_ok()),
        (Action::Scale, true),
        (Action::Restart, !service.stopped),
        (Action::Stop, !service.stopped),
        (Action::Start, service.stopped || service.instances.iter().any(|it| it.stopped)),
        (Action::BackUp, has_policy),
        (Action::RestoreBackup, has_policy),
        (Action::Delete, true),
    ] {
        if applies {
            page.buttons.push(action.button(cx, &[("service", name)], &service.role).await);
        }
    }
    let mut used = used.split(|it| &it.name);
    let rows = service.instances.iter().map(|it| {
        let used = used.remove(&it.name).unwrap_or_default();
        (it.clone(), service.framework_id.clone(), service.role.clone(), used)
    });
    let instances = INSTANCES.local(cx, rows.collect(), |it| json!(it.0))?;
    page = page
        .with(status)
        .with(recovery)
        .with(problems)
        .section("", facts(&service))
        .section("Instances", instances)
        .with(events);
    page.sections.extend(backups);
    // A leader of an earlier release has the definition only as JSON.
    let text = file.map_or_else(|_| format!("{:#}", service.definition.to_file()), |it| it.text);
    Ok(page.with(history).section("Definition", Body::Text(text)))
}

async fn why_not_ready(cx: &Context, service: &ServiceStatus) -> Option<Section> {
    let reason = service.reason.as_ref().filter(|_| !service.stopped)?;
    let (all, framework) = (&service.instances, &service.framework_id);
    let (title, mut notice) = match service.state {
        ServiceState::Degraded | ServiceState::Halted => {
            ("Why is this not ready?", Notice::new("bad", reason))
        }
        ServiceState::Updating => {
            let (count, revision) =
                (all.iter().filter(|it| it.up_to_date).count(), service.revision);
            let text = format!("{count} of {} instances are on revision {revision}", all.len());
            ("Update in progress", Notice::new("info", &text).line(reason))
        }
        _ => ("Why is this pending?", Notice::new("warn", reason)),
    };
    if all.iter().any(|it| it.state == InstanceState::Pending) {
        notice = notice.link("Why no offer?", url::page(&["frameworks", framework, "offers"]));
    }
    let mut failing = all.iter().filter(|it| !it.healthy && it.failures > 0);
    if let Some(exit) = failing.find_map(|it| it.last_exit.as_ref()) {
        match tasks::last_lines(cx, framework, &exit.task_id).await {
            Ok(lines) => notice.log = lines,
            Err(error) => notice = notice.line(format!("Cannot read its log: {}", error.message)),
        }
        let task = url::page(&["tasks", framework, &exit.task_id]);
        notice = notice.link("Logs", url::query(&task, &[("stream", "stderr")]));
    }
    Some(Section::new(title, Body::Notices(vec![notice])))
}

fn facts(service: &ServiceStatus) -> Body {
    let label = format!("holdfast.service={}", service.name);
    let labelled = |path| cell::link("View all", url::query(path, &[("labels", &label)]));
    let mut all = vec![("Ready", readiness(service)), ("DNS name", field(&service.dns_name))];
    all.extend(service.shown_primary().map(|it| ("Primary", field(&it))));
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
