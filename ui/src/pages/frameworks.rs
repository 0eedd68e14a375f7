//! The page of a framework, and the explanation of its offers.

use client::Request;
use futures::future::try_join_all;
use schema::{
    AgentRow, Diagnostics, Explain, ExplainResponse, Finding, Found, FrameworkRow, OperatorCall,
    routes,
};

use super::doctor::unlinked;
use super::list::List;
use super::lists::{OPERATIONS, RESERVATIONS, TASKS};
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Button, Link, Notice, Page};

/// The number of findings shown that apply to all agents. There is one per role.
const GENERAL_FINDINGS_MAX: usize = 20;
/// On a follower, each call in flight needs a connection to the leader.
const CONCURRENT_CALLS: usize = 10;

static FINDINGS: List<(AgentRow, Vec<Finding>)> = List {
    title: "Agents",
    columns: &[
        ("Agent", "hostname", |(it, _)| cell::agent(&it.id, &it.hostname)),
        ("Finding", "", |(_, all)| {
            let hint = all.first().and_then(|it| it.hint.as_deref());
            cell::tags(all.iter().map(headline)).class("line").note(hint.text())
        }),
        ("Available", "", |it| cell::tags(it.1.iter().flat_map(|it| &it.available))),
        ("Held by", "", |it| cell::tags(it.1.iter().flat_map(|it| &it.blocked_by)).class("line")),
    ],
    sort: "hostname",
    empty: ("There are no agents", "Run “holdfast agent” on a machine to add its resources."),
    ..List::BLANK
};

fn headline(finding: &Finding) -> String {
    let message = finding.message.as_deref().unwrap_or("Nothing prevents an offer");
    format!("{message} (role {})", finding.role.text())
}

pub(super) async fn detail(cx: &Context, id: &str) -> Result<Page, Error> {
    let (framework, own) = (cx.find::<FrameworkRow>(&[("id", id)]).await?, [("framework_id", id)]);
    let (tasks, reservations, operations) = futures::try_join!(
        TASKS.related(cx, &own),
        RESERVATIONS.related(cx, &own),
        OPERATIONS.related(cx, &own),
    )?;
    let facts = vec![
        ("Id", cell::text(id).class("mono")),
        ("Roles", cell::pages(&["roles"], &framework.roles)),
        ("Offers suppressed for", field(&framework.suppressed_roles)),
        ("Principal", field(&framework.principal)),
        ("User", field(&framework.user)),
        ("Host", field(&framework.hostname)),
        ("Subscribed", cell::time(framework.subscribed_at)),
        ("Failover timeout", cell::text(format::duration(framework.failover_timeout))),
    ];
    let mut page = Page::detail("Frameworks", &framework.name, &framework.state);
    if framework.state != "removed" {
        let link = Link::new("Why no offer?", url::page(&["frameworks", id, "offers"]));
        page.buttons.push(Button { link, class: "", is_post: false, obstacle: "" });
    }
    // The rest of the page is useful without a leader, too.
    let report = cx.api.optional::<Diagnostics>(routes::get_diagnostics().query(own).into());
    let faults = report.await.unwrap_or_default().frameworks;
    if !faults.is_empty() {
        let notices = faults.iter().map(|it| unlinked(&doctor::examine_framework(it)));
        page = page.section("", Body::Notices(notices.collect()));
    }
    Ok(page.section("", Body::facts(facts)).with(tasks).with(reservations).with(operations))
}

/// Explains one page of agents, so that the cost does not grow with the cluster.
pub(super) async fn offers(cx: &Context, id: &str) -> Result<Page, Error> {
    let framework = cx.find::<FrameworkRow>(&[("id", id)]).await?;
    let found = FINDINGS.fetch::<AgentRow>(cx).await?;
    let mut answers: Vec<Vec<Finding>> = Vec::new();
    for agents in found.items.chunks(CONCURRENT_CALLS) {
        let calls: Vec<_> = agents.iter().map(|agent| explain(cx, id, &agent.id)).collect();
        answers.extend(try_join_all(calls).await?);
        // A disconnected or suppressed framework gets the same answer for every agent.
        if answers.iter().flatten().all(|finding| finding.agent_id.is_none()) {
            break;
        }
    }
    let (mut general, mut has_rows) = (Vec::new(), answers.is_empty());
    let mut items: Vec<_> = found.items.into_iter().map(|it| (it, Vec::<Finding>::new())).collect();
    for ((_, own), findings) in items.iter_mut().zip(answers) {
        (general, *own) = findings.into_iter().partition(|it| it.agent_id.is_none());
        has_rows |= !own.is_empty();
        cx.translate(
            own.iter_mut().flat_map(|it| it.available.iter_mut().chain(&mut it.blocked_by)),
        );
    }
    let found = Found { items, total: found.total, ..Found::default() };
    let mut page = Page::detail("Frameworks", "Why no offer?", "")
        .subtitle("The first of the allocator's checks that fails, for each agent and role.");
    page.crumbs.push(Link::new(&framework.name, url::page(&["frameworks", id])));
    if !general.is_empty() {
        let notice = |it: &Finding| Notice::new("warn", &headline(it)).line(it.hint.text());
        let notices = general.iter().take(GENERAL_FINDINGS_MAX).map(notice).collect();
        page = page.section("On all agents", Body::Notices(notices));
    }
    Ok(if has_rows { page.section("", FINDINGS.paged(cx, &found)?) } else { page })
}

async fn explain(cx: &Context, framework: &str, agent: &str) -> Result<Vec<Finding>, Error> {
    let (framework_id, agent_id) = (Some(framework.into()), Some(agent.into()));
    let explain = Explain { framework_id, agent_id, ..Explain::default() };
    let request = Request::from(routes::operator_call(&OperatorCall::Explain { explain }));
    Ok(cx.api.json::<ExplainResponse>(request.read_only()).await?.explain.findings)
}
