//! The page of a framework, and the explanation of its offers.

use futures::future::try_join_all;
use serde_json::{Value, json};

use super::list::List;
use super::lists::{OPERATIONS, RESERVATIONS, TASKS};
use crate::api::{Call, Error};
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Button, Link, Notice, Page};

/// The number of findings shown that apply to all agents. There is one per role.
const GENERAL_FINDINGS_MAX: usize = 20;
/// On a follower, each call in flight needs a connection to the leader.
const CONCURRENT_CALLS: usize = 10;

static FINDINGS: List = List {
    title: "Agents",
    columns: &[
        ("Agent", "hostname", |it| cell::agent_named(it.str("id"), it.str("hostname"))),
        ("Finding", "", |it| {
            let lines = it.list("findings").iter().map(headline);
            cell::tags(lines).class("line").note(it["findings"][0].str("hint"))
        }),
        ("Available", "", |it| cell::tags(all(it, "available"))),
        ("Held by", "", |it| cell::tags(all(it, "blocked_by")).class("line")),
    ],
    sort: "hostname",
    empty: ("There are no agents", "Run “holdfast agent” on a machine to add its resources."),
    ..List::BLANK
};

fn all<'a>(agent: &'a Value, key: &str) -> Vec<&'a str> {
    agent.list("findings").iter().flat_map(|finding| finding.strings(key)).collect()
}

fn headline(finding: &Value) -> String {
    let message = finding["message"].as_str().unwrap_or("Nothing prevents an offer");
    format!("{message} (role {})", finding.str("role"))
}

pub(super) async fn detail(cx: &Context, id: &str) -> Result<Page, Error> {
    let (framework, own) = (cx.find("frameworks", &[("id", id)]).await?, [("framework_id", id)]);
    let (tasks, reservations, operations) = futures::try_join!(
        TASKS.related(cx, &own),
        RESERVATIONS.related(cx, &own),
        OPERATIONS.related(cx, &own),
    )?;
    let facts = vec![
        ("Id", cell::text(id).class("mono")),
        ("Roles", cell::pages(&["roles"], &framework.strings("roles"))),
        ("Offers suppressed for", field(&framework, "suppressed_roles")),
        ("Principal", field(&framework, "principal")),
        ("User", field(&framework, "user")),
        ("Host", field(&framework, "hostname")),
        ("Subscribed", cell::time(&framework, "subscribed_at")),
        ("Failover timeout", cell::text(format::duration(framework.number("failover_timeout")))),
    ];
    let mut page = Page::detail("Frameworks", framework.str("name"), framework.str("state"));
    if framework["state"] != "removed" {
        let link = Link::new("Why no offer?", url::page(&["frameworks", id, "offers"]));
        page.buttons.push(Button { link, class: "", is_post: false, obstacle: "" });
    }
    Ok(page.section("", Body::facts(facts)).with(tasks).with(reservations).with(operations))
}

/// Explains one page of agents, so that the cost does not grow with the cluster.
pub(super) async fn offers(cx: &Context, id: &str) -> Result<Page, Error> {
    let framework = cx.find("frameworks", &[("id", id)]).await?;
    let mut found = FINDINGS.fetch(cx).await?;
    let mut answers: Vec<Vec<Value>> = Vec::new();
    for agents in found.list("items").chunks(CONCURRENT_CALLS) {
        let calls: Vec<_> = agents.iter().map(|agent| explain(cx, id, agent)).collect();
        answers.extend(try_join_all(calls).await?);
        // A disconnected or suppressed framework gets the same answer for every agent.
        if answers.iter().flatten().all(|finding: &Value| finding["agent_id"].is_null()) {
            break;
        }
    }
    let (mut general, mut has_rows) = (Vec::new(), answers.is_empty());
    for (agent, findings) in found["items"].as_array_mut().into_iter().flatten().zip(answers) {
        let own: Vec<Value>;
        (general, own) = findings.into_iter().partition(|it| it["agent_id"].is_null());
        has_rows |= !own.is_empty();
        agent["findings"] = own.into();
        cx.translate(&mut agent["findings"]);
    }
    let mut page = Page::detail("Frameworks", "Why no offer?", "")
        .subtitle("The first of the allocator's checks that fails, for each agent and role.");
    page.crumbs.push(Link::new(framework.str("name"), url::page(&["frameworks", id])));
    if !general.is_empty() {
        let notice = |it: &Value| Notice::new("warn", &headline(it)).line(it.str("hint"));
        let notices = general.iter().take(GENERAL_FINDINGS_MAX).map(notice).collect();
        page = page.section("On all agents", Body::Notices(notices));
    }
    Ok(if has_rows { page.section("", FINDINGS.paged(cx, &found)?) } else { page })
}

async fn explain(cx: &Context, framework: &str, agent: &Value) -> Result<Vec<Value>, Error> {
    let subject = json!({"framework_id": {"value": framework}, "agent_id": {"value": agent["id"]}});
    let body = json!({"type": "EXPLAIN", "explain": subject}).to_string();
    let (_, answer) =
        cx.api.send(Call { path: "/api/v1", body: Some(&body), ..Call::default() }).await?;
    Ok(answer["explain"].list("findings").to_vec())
}
