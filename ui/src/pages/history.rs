//! The page of an operation, and the audit log.

use serde_json::Value;

use super::agents::why_pending;
use super::list::List;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Page};

const TEXT_CHARS_MAX: usize = 16 << 10;

static AUDIT: List = List {
    title: "Audit",
    about: "Every request to change the cluster, including refused ones and dry runs.",
    columns: &[
        ("Call", "", |it| {
            cell::link(it.str("call"), url::page(&["audit", it.str("id")])).class("mono nowrap")
        }),
        ("Outcome", "", outcome),
        ("Principal", "", |it| field(it, "principal").note(it.str("source"))),
        ("Agent", "", cell::agent),
        ("Detail", "", |it| {
            let key = if it["outcome"] == "refused" || it["after"].is_null() {
                "detail"
            } else {
                "after"
            };
            cell::text(format::shorten(&it.text(key), 160)).class("line")
        }),
        ("Time", "-time", |it| cell::age(it, "time")),
    ],
    sort: "-time",
    filters: &[("Accepted", "outcome", "accepted"), ("Refused", "outcome", "refused")],
    empty: ("The audit log is empty", "Nothing was requested yet, or --audit-trail-mb is 0."),
    action: None,
};

fn outcome(entry: &Value) -> Cell {
    cell::state(if entry["outcome"] == "tried" { "dry run" } else { entry.str("outcome") })
}

fn with_text(page: Page, title: &str, text: &str) -> Page {
    let body = Body::Text(format::shorten(text, TEXT_CHARS_MAX));
    if text.is_empty() { page } else { page.section(title, body) }
}

pub(super) async fn audit(cx: &Context) -> Result<Page, Error> {
    let mut found = AUDIT.fetch(cx).await?;
    cx.translate(&mut found);
    Ok(AUDIT.heading().section("", AUDIT.paged(cx, &found)?))
}

pub(super) async fn audit_entry(cx: &Context, id: &str) -> Result<Page, Error> {
    let mut found = cx.search("audit", &[("from", id), ("limit", "1")]).await?;
    cx.translate(&mut found);
    let entry = &found["items"][0];
    if entry["id"] != id {
        return Err(Error::missing("audit entry", id));
    }
    let facts = vec![
        ("Time", cell::time(entry, "time")),
        ("Principal", field(entry, "principal")),
        ("Source", field(entry, "source").class("mono")),
        ("Agent", cell::agent(entry)),
        ("Operations", cell::pages(&["operations"], &entry.strings("operation_ids"))),
        ("Log entry", field(entry, "index")),
        ("Identical requests", field(entry, "times")),
    ];
    let mut page = Page::detail("Audit", entry.str("call"), "").section("", Body::facts(facts));
    page.badges.push(outcome(entry));
    if entry["truncated"] == true {
        page = page.subtitle("Long lists are cut here; “holdfast audit list” has them in full.");
    }
    let page = with_text(page, "Detail", entry.str("detail"));
    let page = with_text(page, "Before", &entry.strings("before").join("\n"));
    Ok(with_text(page, "After", &entry.strings("after").join("\n")))
}

pub(super) async fn operation(cx: &Context, id: &str) -> Result<Page, Error> {
    let operation = cx.get("operations", id).await?;
    let key = [("id", id), ("agent_id", operation.str("agent_id"))];
    // A membership change has no summary.
    let summary = &cx.search("operations", &key).await?["items"][0];
    let title = format!("{} {id}", format::capitalize(&format::words(operation.str("type"))));
    let mut page = Page::detail("Operations", &title, operation.str("state"));
    if summary["state"] == "OPERATION_PENDING" {
        page.sections.push(why_pending(cx, summary).await?);
    }
    let transaction = operation.str("transaction_id");
    let siblings = url::query("/ui/operations", &[("transaction_id", transaction)]);
    let facts = vec![
        ("Agent", cell::agent(summary)),
        ("Role", cell::role(summary)),
        ("Volumes", cell::volumes(summary).abridged()),
        ("Principal", field(&operation, "principal")),
        ("Framework", cell::framework(&operation)),
        ("Transaction", cell::link(transaction, siblings)),
        ("Submitted", cell::time(&operation, "submitted_at")),
        ("Ended", cell::time(&operation, "settled_at")),
    ];
    let resources: Vec<_> = operation.list("resources").iter().map(format::resource).collect();
    let page = with_text(page.section("", Body::facts(facts)), "Message", operation.str("message"));
    Ok(with_text(page, "Resulting resources", &resources.join("\n")))
}
