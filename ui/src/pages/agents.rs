//! The page of an agent.

use schema::{AgentRow, routes};

use super::drains;
use super::lists::{OPERATIONS, RESERVATIONS, TASKS, VOLUMES};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::{Body, Notice, Page, Section};

/// Returns the tiles for the resources of one agent or of all.
pub(super) fn capacity(of: &AgentRow) -> Vec<(&'static str, Cell)> {
    let mut all =
        vec![("CPUs", "cpus", of.cpus), ("Memory", "mem", of.mem), ("Disk", "disk", of.disk)];
    all.extend((of.gpus > 0.0).then_some(("GPUs", "gpus", of.gpus)));
    all.into_iter().map(|it| (it.0, cell::capacity(&of.shares, it.1, it.2))).collect()
}

pub(super) async fn detail(cx: &Context, id: &str) -> Result<Page, Error> {
    let (summary, here) = (cx.find::<AgentRow>(&[("id", id)]).await?, [("agent_id", id)]);
    let (agent, reservations, volumes, tasks, operations) = futures::try_join!(
        cx.api.get(routes::get_agent(id)),
        RESERVATIONS.related(cx, &here),
        VOLUMES.related(cx, &here),
        TASKS.related(cx, &here),
        OPERATIONS.related(cx, &here),
    )?;
    let facts = vec![
        ("Id", cell::text(id).class("mono")),
        ("Address", field(&agent.address).class("mono")),
        ("Mesos API version", field(&agent.version)),
        ("Principal", field(&agent.principal)),
        ("Unconfirmed orders", field(&agent.pending)),
        ("Unreachable in", cell::duration(agent.unreachable_in)),
        ("Absent since", cell::time(agent.absent_since)),
        ("Drain started", cell::time(agent.drain.as_ref().map(|it| it.since))),
        ("History", cell::link("Audit log", url::query("/ui/audit", &here))),
    ];
    let (drain, drain_actions) = Box::pin(drains::of_agent(cx, &agent)).await;
    let mut page = Page::detail("Agents", &agent.hostname, &summary.state)
        .with(obstacle(&summary).map(|notice| Section::new("", Body::Notices(vec![notice]))));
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

/// Returns the reason why an agent executes no orders.
fn obstacle(summary: &AgentRow) -> Option<Notice> {
    if summary.state == "inconsistent" {
        let notice = Notice::new("bad", "The agent's disk differs from the masters' state");
        return Some(notice.line("Resolve the differences with “holdfast agent reconcile”."));
    }
    let notice = Notice::new("warn", "The agent is not connected")
        .line("Its reservations and volumes are kept, and its orders wait until it is back.");
    (!summary.connected).then_some(notice)
}

/// Explains an order that an agent has not finished.
pub(super) async fn why_pending(cx: &Context, id: &str) -> Result<Section, Error> {
    let notice = obstacle(&cx.find::<AgentRow>(&[("id", id)]).await?).unwrap_or_else(|| {
        Notice::new("info", "The agent is connected, but has not reported the result yet")
            .line("Preparing a large volume, or fetching a task's files and image, takes time.")
    });
    let notice = notice.link("View agent", url::page(&["agents", id]));
    Ok(Section::new("Why is this pending?", Body::Notices(vec![notice])))
}
