//! The page of an agent.

use schema::filters::ONLY_COPY;
use schema::{Absence, AbsenceKind, AgentRow, Volume, WithAbsence, routes};

use super::drains;
use super::lists::{OPERATIONS, RESERVATIONS, TASKS, VOLUMES};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::{Body, Notice, Page, Section, format};

/// Maximum number of only copies that an agent's page names.
const ONLY_COPIES_MAX: usize = 100;

/// Returns the tiles for the resources of one agent or of all.
pub(super) fn capacity(of: &AgentRow) -> Vec<(&'static str, Cell)> {
    let mut all =
        vec![("CPUs", "cpus", of.cpus), ("Memory", "mem", of.mem), ("Disk", "disk", of.disk)];
    all.extend((of.gpus > 0.0).then_some(("GPUs", "gpus", of.gpus)));
    all.into_iter().map(|it| (it.0, cell::capacity(&of.shares, it.1, it.2))).collect()
}

pub(super) async fn detail(cx: &Context, id: &str) -> Result<Page, Error> {
    let summary = cx.find::<WithAbsence<AgentRow>>(&[("id", id)]).await?;
    let here = [("agent_id", id)];
    let (agent, reservations, volumes, tasks, operations) = futures::try_join!(
        cx.api.get(routes::get_agent(id)),
        RESERVATIONS.related(cx, &here),
        VOLUMES.related(cx, &here),
        TASKS.related(cx, &here),
        OPERATIONS.related(cx, &here),
    )?;
    let since = summary.absence.as_ref().map(|it| it.since).or(agent.absent_since);
    let facts = vec![
        ("Id", cell::text(id).class("mono")),
        ("Address", field(&agent.address).class("mono")),
        ("Mesos API version", field(&agent.version)),
        ("Principal", field(&agent.principal)),
        ("Unconfirmed orders", field(&agent.pending)),
        ("Unreachable in", cell::duration(agent.unreachable_in)),
        ("Absent since", cell::time(since)),
        ("Drain started", cell::time(agent.drain.as_ref().map(|it| it.since))),
        ("History", cell::link("Audit log", url::query("/ui/audit", &here))),
    ];
    let (drain, drain_actions) = Box::pin(drains::of_agent(cx, &agent)).await;
    let mut notices = Vec::from_iter(inconsistency(&summary));
    if let Some(it) = &summary.absence {
        let only_copies = Box::pin(only_copies(cx, id)).await;
        notices.push(only_copies.into_iter().fold(absence(it), Notice::line));
    }
    let mut page = Page::detail("Agents", &agent.hostname, &summary.state)
        .with((!notices.is_empty()).then(|| Section::new("", Body::Notices(notices))));
    page.sections.extend(drain);
    page = page
        .section("", Body::Tiles(capacity(&summary)))
        .section("", Body::facts(facts))
        .with(reservations)
        .with(volumes)
        .with(tasks)
        .with(operations);
    for action in [Action::Reserve, Action::Create].into_iter().chain(drain_actions) {
        page.buttons.push(action.button(cx, &[("agent", id)], "").await);
    }
    Ok(page)
}

/// Says why an agent is not serving.
pub(super) fn absence(absence: &Absence) -> Notice {
    let tone = match absence.kind {
        AbsenceKind::Planned => "info",
        AbsenceKind::Lost => "bad",
        _ => "warn",
    };
    let title = format!("Host {}: {}", absence.hostname, absence.describe(format::now()));
    Notice::new(tone, &title).line("Its reservations and volumes are kept.")
}

/// Names the volumes that would be lost with the agent.
async fn only_copies(cx: &Context, id: &str) -> Option<String> {
    let route = routes::list_volumes().query([("agent_id", id)]).flag(ONLY_COPY, true);
    let all = cx.api.optional::<Vec<Volume>>(route.into()).await.ok()?;
    let named = all.iter().take(ONLY_COPIES_MAX).map(|it| format!("{}/{}", it.role, it.id));
    let more = all.len().saturating_sub(ONLY_COPIES_MAX);
    let names: Vec<_> = named.chain((more > 0).then(|| format!("and {more} more"))).collect();
    (!all.is_empty()).then(|| format!("It has the only copy of {}.", names.join(", ")))
}

fn inconsistency(summary: &AgentRow) -> Option<Notice> {
    let notice = Notice::new("bad", "The agent's disk differs from the masters' state")
        .line("Resolve the differences with “holdfast agent reconcile”.");
    (summary.state == "inconsistent").then_some(notice)
}

/// Explains an order that an agent has not finished.
pub(super) async fn why_pending(cx: &Context, id: &str) -> Result<Section, Error> {
    let summary = cx.find::<WithAbsence<AgentRow>>(&[("id", id)]).await?;
    let notice = inconsistency(&summary).unwrap_or_else(|| {
        if !summary.connected {
            let plain = || Notice::new("warn", "The agent is not connected");
            let notice = summary.absence.as_ref().map_or_else(plain, absence);
            return notice.line("Its orders wait until it is back.");
        }
        Notice::new("info", "The agent is connected, but has not reported the result yet")
            .line("Preparing a large volume, or fetching a task's files and image, takes time.")
    });
    let notice = notice.link("View agent", url::page(&["agents", id]));
    Ok(Section::new("Why is this pending?", Body::Notices(vec![notice])))
}
