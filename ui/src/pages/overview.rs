//! The start page: findings, volumes, capacity, failover, the largest roles, recent operations
//! and services.

use schema::{AgentRow, Found, RoleRow, SearchKind, TaskRow, routes};

use super::list::List;
use super::lists::{OPERATIONS, VOLUMES};
use super::{doctor, drills, masters, services};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::view::cell;
use crate::view::format;
use crate::view::{Body, Notice, Page, Section};

const SUMS: &str = "cpus,mem,disk,gpus,reserved_cpus,reserved_mem,reserved_disk,\
                    reserved_gpus,used_cpus,used_mem,used_disk,used_gpus";

/// Each role with the sums over all agents.
static SHARES: List<(RoleRow, AgentRow)> = List {
    columns: &[
        ("Role", "", |(it, _)| cell::role(&it.name)),
        ("CPUs", "", |(it, all)| cell::share(&it.shares, "cpus", all.cpus)),
        ("Memory", "", |(it, all)| cell::share(&it.shares, "mem", all.mem)),
        ("Disk", "", |(it, all)| cell::share(&it.shares, "disk", all.disk)),
    ],
    empty: ("No roles with resources to show", "Reservations set some aside."),
    ..List::BLANK
};

pub(super) async fn page(cx: &Context) -> Result<Page, Error> {
    let sums = routes::search(SearchKind::Agents).query([("sum", SUMS), ("limit", "0")]);
    let (agents, tasks, roles, operations, mut findings, services, drills) = futures::try_join!(
        cx.api.get(sums.returning::<Found<AgentRow, AgentRow>>()),
        cx.search::<TaskRow>(&[("ended", "false"), ("limit", "0")]),
        cx.search::<RoleRow>(&[("sort", "-consumed_mem"), ("limit", "8")]),
        OPERATIONS.related(cx, &[]),
        doctor::findings(cx),
        async { Ok(services::summary(cx).await) },
        async { Ok(drills::read(cx).await) },
    )?;
    let connected = cx.search::<AgentRow>(&[("connected", "true"), ("limit", "0")]).await?;
    let masters = Box::pin(masters::tile(cx)).await?;
    let volumes = Box::pin(VOLUMES.related(cx, &[])).await?;
    let volumes = volumes.unwrap_or_else(|| Section::new(VOLUMES.title, VOLUMES.plain(&[])));
    let sums = &agents.sums.unwrap_or_default();
    let [all, connected, tasks] = [agents.total, connected.total, tasks.total]
        .map(|it| format::number(it.unwrap_or(0) as f64));
    let count = cell::link(format!("{connected} of {all}"), "/ui/agents");
    let mut tiles = vec![masters, ("Agents connected", count.note(format!("Tasks: {tasks}")))];
    tiles.extend(super::agents::capacity(sums));

    let shares: Vec<_> = roles.items.into_iter().map(|role| (role, sums.clone())).collect();
    let shares = Section::new("Capacity by role", SHARES.plain(&shares))
        .view_all(roles.total.unwrap_or(0), "/ui/roles");

    let attention = if findings.is_empty() { "" } else { "Needs attention" };
    if findings.is_empty() {
        findings.push(Notice::new("good", "Nothing needs attention"));
    }
    let operations = operations.unwrap_or_else(|| Section::new("", OPERATIONS.plain(&[])));
    let mut page = Page::new("Overview")
        .section(attention, Body::Notices(findings))
        .with(volumes)
        .section("Capacity", Body::Tiles(tiles))
        .with(drills.as_ref().map(drills::summary))
        .with(shares)
        .with(Section { title: "Recent operations".to_owned(), ..operations })
        .with(services);
    for action in [Action::Create, Action::New] {
        page.buttons.push(action.button(cx, &[], "").await);
    }
    Ok(page)
}
