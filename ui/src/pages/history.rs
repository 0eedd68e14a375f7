//! The page of an operation, and the audit log.

use schema::{AuditOutcome, AuditRecord, AuditRow, OperationRow, OperationState, routes};

use super::agents::why_pending;
use super::list::List;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Page};

const TEXT_CHARS_MAX: usize = 16 << 10;

static AUDIT: List<AuditRow> = List {
    title: "Audit",
    about: "Every request to change the cluster, including refused ones and dry runs.",
    columns: &[
        ("Call", "", |it| {
            cell::link(&it.record.call, url::page(&["audit", &it.id])).class("mono nowrap")
        }),
        ("Outcome", "", |it| outcome(&it.record)),
        ("Principal", "", |it| field(&it.record.principal).note(&it.record.source)),
        ("Agent", "", |it| cell::agent(&it.record.agent_id.text(), &"")),
        ("Detail", "", |AuditRow { record, .. }| {
            let has_no_result = record.outcome == AuditOutcome::Refused || record.after.is_empty();
            let text = if has_no_result { record.detail.text() } else { record.after.text() };
            cell::text(format::shorten(&text, 160)).class("line")
        }),
        ("Time", "-time", |it| cell::age(it.record.time)),
    ],
    sort: "-time",
    filters: &[("Accepted", "outcome", "accepted"), ("Refused", "outcome", "refused")],
    empty: ("The audit log is empty", "Nothing was requested yet, or --audit-trail-mb is 0."),
    action: None,
};

fn outcome(it: &AuditRecord) -> Cell {
    cell::state(if it.outcome == AuditOutcome::Tried { "dry run" } else { it.outcome.as_str() })
}

/// Returns the texts that may quote resources.
fn texts(AuditRow { record, .. }: &mut AuditRow) -> impl Iterator<Item = &mut String> {
    record.before.iter_mut().chain(&mut record.after).chain([&mut record.detail])
}

fn with_text(page: Page, title: &str, text: &str) -> Page {
    let body = Body::Text(format::shorten(text, TEXT_CHARS_MAX));
    if text.is_empty() { page } else { page.section(title, body) }
}

pub(super) async fn audit(cx: &Context) -> Result<Page, Error> {
    let mut found = AUDIT.fetch(cx).await?;
    cx.translate(found.items.iter_mut().flat_map(texts));
    Ok(AUDIT.heading().section("", AUDIT.paged(cx, &found)?))
}

pub(super) async fn audit_entry(cx: &Context, id: &str) -> Result<Page, Error> {
    let mut found = cx.search::<AuditRow>(&[("from", id), ("limit", "1")]).await?;
    cx.translate(found.items.iter_mut().flat_map(texts));
    let row = found.items.first().filter(|it| it.id == id);
    let AuditRow { record: entry, truncated, .. } =
        row.ok_or_else(|| Error::missing("audit entry", id))?;
    let facts = vec![
        ("Time", cell::time(entry.time)),
        ("Principal", field(&entry.principal)),
        ("Source", field(&entry.source).class("mono")),
        ("Agent", cell::agent(&entry.agent_id.text(), &"")),
        ("Operations", cell::pages(&["operations"], &entry.operation_ids)),
        ("Log entry", field(&entry.index)),
        ("Identical requests", field(&entry.times)),
    ];
    let mut page = Page::detail("Audit", &entry.call, "").section("", Body::facts(facts));
    page.badges.push(outcome(entry));
    if *truncated {
        page = page.subtitle("Long lists are cut here; “holdfast audit list” has them in full.");
    }
    let page = with_text(page, "Detail", &entry.detail);
    let page = with_text(page, "Before", &entry.before.join("\n"));
    Ok(with_text(page, "After", &entry.after.join("\n")))
}

pub(super) async fn operation(cx: &Context, id: &str) -> Result<Page, Error> {
    let operation = cx.api.get(routes::get_operation(id)).await?;
    let key = [("id", id), ("agent_id", operation.agent_id.as_deref().unwrap_or_default())];
    // A membership change has no summary.
    let summary = cx.search::<OperationRow>(&key).await?.items.pop().unwrap_or_default();
    let title = format!("{} {id}", format::capitalize(&format::words(&operation.kind)));
    let mut page = Page::detail("Operations", &title, operation.state.as_str());
    if summary.state == OperationState::Pending.as_str() {
        page.sections.push(why_pending(cx, &summary.agent_id).await?);
    }
    let transaction = &operation.transaction_id.text();
    let volumes = ["volumes", &summary.agent_id, &summary.role.text()];
    let siblings = url::query("/ui/operations", &[("transaction_id", transaction)]);
    let facts = vec![
        ("Agent", cell::agent(&summary.agent_id, &summary.hostname)),
        ("Role", cell::role(&summary.role)),
        ("Volumes", cell::pages(&volumes, &summary.volumes).abridged()),
        ("Principal", field(&operation.principal)),
        ("Framework", cell::framework(&operation.framework_id.text(), "")),
        ("Transaction", cell::link(transaction, siblings)),
        ("Submitted", cell::time(operation.submitted_at)),
        ("Ended", cell::time(operation.settled_at)),
    ];
    let resources: Vec<_> = operation.resources.iter().map(format::resource).collect();
    let page = with_text(
        page.section("", Body::facts(facts)),
        "Message",
        &(cx.shared.translate)(&operation.message.text()),
    );
    Ok(with_text(page, "Resulting resources", &resources.join("\n")))
}
