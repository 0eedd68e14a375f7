//! The start page: capacity, findings, the largest roles and recent operations.

use serde_json::Value;

use super::doctor;
use super::list::List;
use super::lists::OPERATIONS;
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::view::cell::{self, Cell};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Link, Notice, Page, Section};

const SUMS: &str = "tasks,cpus,mem,disk,gpus,reserved_cpus,reserved_mem,reserved_disk,\
                    reserved_gpus,used_cpus,used_mem,used_disk,used_gpus";

static SHARES: List = List {
    columns: &[
        ("Role", "", |it| cell::pages(&["roles"], &[it.str("name")])),
        ("CPUs", "", |it| share(it, "cpus")),
        ("Memory", "", |it| share(it, "mem")),
        ("Disk", "", |it| share(it, "disk")),
    ],
    empty: ("No roles with resources to show", "Choose Reserve to set some aside."),
    ..List::BLANK
};

fn share(role: &Value, name: &str) -> Cell {
    cell::share(role, name, role["capacity"].number(name))
}

pub(super) async fn page(cx: &Context) -> Result<Page, Error> {
    let (agents, roles, operations, mut findings) = futures::try_join!(
        cx.search("agents", &[("sum", SUMS), ("limit", "0")]),
        cx.search("roles", &[("sort", "-consumed_mem"), ("limit", "8")]),
        OPERATIONS.related(cx, &[]),
        doctor::findings(cx),
    )?;
    let sums = &agents["sums"];
    let count = cell::link(format::number(agents.number("total")), "/ui/agents");
    let tasks = format!("Tasks: {}", format::number(sums.number("tasks")));
    let mut tiles = vec![("Agents", count.note(tasks))];
    tiles.extend(super::agents::capacity(sums));

    let mut shares = roles.list("items").to_vec();
    shares.iter_mut().for_each(|role| role["capacity"] = sums.clone());
    let mut shares = Section::new("Capacity by role", SHARES.plain(&shares));
    shares.links.push(Link::new(format!("View all ({})", roles["total"]), "/ui/roles"));

    let attention = if findings.is_empty() { "" } else { "Needs attention" };
    if findings.is_empty() {
        findings.push(Notice::new("good", "Nothing needs attention"));
    }
    let operations = operations.unwrap_or_else(|| Section::new("", OPERATIONS.plain(&[])));
    let mut page = Page::new("Overview")
        .section("", Body::Tiles(tiles))
        .section(attention, Body::Notices(findings))
        .with(shares)
        .with(Section { title: "Recent operations".to_owned(), ..operations });
    for action in [Action::Reserve, Action::Create] {
        page.buttons.push(action.button(cx, &[], "").await);
    }
    Ok(page)
}
