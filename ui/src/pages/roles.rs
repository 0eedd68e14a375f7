//! The tree of roles, and the page of a role with its quota.

use serde_json::Value;

use super::list::List;
use super::lists::{FRAMEWORKS, RESERVATIONS, TASKS, VOLUMES};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Page, Section};

static ROLES: List = List {
    title: "Roles",
    about: "Consumption and quota. The amounts of a role include the roles below it.",
    columns: &[
        ("Role", "name", |it| {
            let depth = if it["in_tree"] == true { it.str("name").matches('/').count() } else { 0 };
            Cell { depth, ..cell::pages(&["roles"], &[it.str("name")]) }
        }),
        ("CPUs", "-consumed_cpus", |it| consumption(it, "cpus")),
        ("Memory", "-consumed_mem", |it| consumption(it, "mem")),
        ("Disk", "-consumed_disk", |it| consumption(it, "disk")),
        ("Guarantees", "", |it| quota_tags(it, "guarantees")),
        ("Weight", "-weight", |it| field(it, "weight")),
    ],
    empty: ("No roles to show", "A role appears with its first reservation, framework or quota."),
    ..List::BLANK
};

fn quota<'a>(role: &'a Value, key: &str) -> Vec<(&'a str, f64)> {
    let pairs = role.strings(key).into_iter().filter_map(|pair| pair.rsplit_once(':'));
    pairs.filter_map(|(name, amount)| Some((name, amount.parse().ok()?))).collect()
}

fn quota_tags(role: &Value, key: &str) -> Cell {
    cell::tags(quota(role, key).iter().map(|it| format!("{} {}", it.0, format::amount(it.0, it.1))))
}

fn consumption(role: &Value, name: &str) -> Cell {
    let consumed = role.number(&format!("consumed_{name}"));
    let (reserved, used) = cell::share(role, name, consumed).legend.unwrap_or_default();
    let (text, note) =
        (format::amount(name, consumed), format!("{reserved} reserved, {used} used"));
    let Some((_, limit)) = quota(role, "limits").into_iter().find(|it| it.0 == name) else {
        return cell::text(text).note(note);
    };
    let class = if consumed < limit { "fill" } else { "fill warn" };
    let text = format!("{text} of {}", format::amount(name, limit));
    cell::text(text).bar(class, consumed, limit).note(note)
}

pub(super) async fn list(cx: &Context) -> Result<Page, Error> {
    let mut found = ROLES.fetch(cx).await?;
    let is_tree = cx.params.with(&[("page", "")]).0.is_empty();
    for role in found["items"].as_array_mut().into_iter().flatten() {
        role["in_tree"] = is_tree.into();
    }
    Ok(ROLES.heading().section("", ROLES.paged(cx, &found)?))
}

pub(super) async fn detail(cx: &Context, name: String) -> Result<Page, Error> {
    let [named, own, below, subscribed] =
        ["name", "role", "parent", "roles"].map(|key| [(key, name.as_str())]);
    let (role, children, reservations, volumes, frameworks, tasks) = futures::try_join!(
        cx.find("roles", &named),
        ROLES.related(cx, &below),
        RESERVATIONS.related(cx, &own),
        VOLUMES.related(cx, &own),
        FRAMEWORKS.related(cx, &subscribed),
        TASKS.related(cx, &own),
    )?;
    let tiles = [("CPUs", "cpus"), ("Memory", "mem"), ("Disk", "disk")]
        .map(|(label, name)| (label, consumption(&role, name)));
    let facts = vec![
        ("Parent", cell::pages(&["roles"], &[role.str("parent")])),
        ("Quota limits", quota_tags(&role, "limits")),
        ("Quota guarantees", quota_tags(&role, "guarantees")),
        ("Weight", field(&role, "weight")),
        ("Guarded", field(&role, "guarded")),
        ("History", cell::link("Operations", url::query("/ui/operations", &own))),
    ];
    let mut page = Page::detail("Roles", &name, "")
        .section("", Body::Tiles(tiles.into()))
        .section("", Body::facts(facts))
        .with(children.map(|section| Section { title: "Child roles".to_owned(), ..section }))
        .with(reservations)
        .with(volumes)
        .with(frameworks)
        .with(tasks);
    for action in [Action::Reserve, Action::Create] {
        page.buttons.push(action.button(cx, &own, &name).await);
    }
    Ok(page)
}
