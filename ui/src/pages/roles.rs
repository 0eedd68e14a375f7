//! The tree of roles, and the page of a role with its quota.

use schema::RoleRow;

use super::list::List;
use super::lists::{FRAMEWORKS, RESERVATIONS, TASKS, VOLUMES};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format;
use crate::view::{Body, Page, Section};

static ROLES: List<RoleRow> = List {
    title: "Roles",
    about: "Consumption and quota. The amounts of a role include the roles below it.",
    columns: &[
        ("Role", "name", |it| cell::role(&it.name)),
        ("CPUs", "-consumed_cpus", |it| consumption(it, "cpus", it.consumed_cpus)),
        ("Memory", "-consumed_mem", |it| consumption(it, "mem", it.consumed_mem)),
        ("Disk", "-consumed_disk", |it| consumption(it, "disk", it.consumed_disk)),
        ("Guarantees", "", |it| quota_tags(&it.guarantees)),
        ("Weight", "-weight", |it| field(&it.weight)),
    ],
    empty: ("No roles to show", "A role appears with its first reservation, framework or quota."),
    ..List::BLANK
};

fn quota(pairs: &[String]) -> Vec<(&str, f64)> {
    let pairs = pairs.iter().filter_map(|pair| pair.rsplit_once(':'));
    pairs.filter_map(|(name, amount)| Some((name, amount.parse().ok()?))).collect()
}

fn quota_tags(pairs: &[String]) -> Cell {
    cell::tags(quota(pairs).iter().map(|it| format!("{} {}", it.0, format::amount(it.0, it.1))))
}

fn consumption(role: &RoleRow, name: &str, consumed: f64) -> Cell {
    let (reserved, used) = cell::share(&role.shares, name, consumed).legend.unwrap_or_default();
    let (text, note) =
        (format::amount(name, consumed), format!("{reserved} reserved, {used} allocated"));
    let Some((_, limit)) = quota(&role.limits).into_iter().find(|it| it.0 == name) else {
        return cell::text(text).note(note);
    };
    let class = if consumed < limit { "fill" } else { "fill warn" };
    let text = format!("{text} of {}", format::amount(name, limit));
    cell::text(text).bar(class, consumed, limit).note(note)
}

pub(super) async fn list(cx: &Context) -> Result<Page, Error> {
    let found = ROLES.fetch(cx).await?;
    let mut body = ROLES.paged(cx, &found)?;
    // Without a search or an order, each role follows its parent.
    if let Body::Table(table) = &mut body
        && cx.params.with(&[("page", "")]).0.is_empty()
    {
        for (row, role) in table.rows.iter_mut().zip(&found.items) {
            row[0].1.depth = role.name.matches('/').count();
        }
    }
    Ok(ROLES.heading().section("", body))
}

pub(super) async fn detail(cx: &Context, name: String) -> Result<Page, Error> {
    let [named, own, below, subscribed] =
        ["name", "role", "parent", "roles"].map(|key| [(key, name.as_str())]);
    let (role, children, reservations, volumes, frameworks, tasks) = futures::try_join!(
        cx.find::<RoleRow>(&named),
        ROLES.related(cx, &below),
        RESERVATIONS.related(cx, &own),
        VOLUMES.related(cx, &own),
        FRAMEWORKS.related(cx, &subscribed),
        TASKS.related(cx, &own),
    )?;
    let tiles = ROLES.columns[1..4].iter().map(|(label, _, cell)| (*label, cell(&role))).collect();
    let facts = vec![
        ("Parent", cell::role(&role.parent)),
        ("Quota limits", quota_tags(&role.limits)),
        ("Quota guarantees", quota_tags(&role.guarantees)),
        ("Weight", field(&role.weight)),
        ("Guarded", field(&role.guarded)),
        ("History", cell::link("Operations", url::query("/ui/operations", &own))),
    ];
    let mut page = Page::detail("Roles", &name, "")
        .section("", Body::Tiles(tiles))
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
