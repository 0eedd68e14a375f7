//! The pages of a reservation and of a volume.

use serde_json::Value;

use super::agents::why_pending;
use super::lists::{OPERATIONS, TASKS, VOLUMES};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Notice, Page};

fn service_name(entry: &Value) -> Option<&str> {
    entry.list("labels").iter().find(|label| label["key"] == "holdfast.service")?["value"].as_str()
}

/// Returns the properties that reservations and volumes share.
fn ownership(entry: &Value) -> Vec<(&'static str, Cell)> {
    vec![
        ("Role", cell::role(entry)),
        ("Agent", cell::agent(entry)),
        ("Service", cell::pages(&["services"], &[service_name(entry).unwrap_or_default()])),
        ("Framework", cell::framework(entry)),
        ("Labels", cell::labels(entry)),
    ]
}

pub(super) async fn reservation(cx: &Context, agent: &str, id: &str) -> Result<Page, Error> {
    let key = [("reservation_id", id), ("agent_id", agent)];
    let (entry, volumes) =
        futures::try_join!(cx.entry("reservations", &key), VOLUMES.related(cx, &key))?;
    let is_pending = entry["confirmed"] == false;
    let mut page = Page::detail("Reservations", id, if is_pending { "pending" } else { "ready" });
    if is_pending {
        page.sections.push(why_pending(cx, &entry).await?);
    }
    let given = [("agent", agent), ("reservation", id), ("role", entry.str("role"))];
    if entry["quantities"].number("disk") > 0.0 {
        let given = [&given[..], &[("source", "reserved")]].concat();
        page.buttons.push(Action::Create.button(cx, &given, entry.str("role")).await);
    }
    if entry["type"] == "DYNAMIC" {
        page.buttons.push(Action::Unreserve.button(cx, &given[..2], entry.str("principal")).await);
    }
    let tiles = [("CPUs", "cpus"), ("Memory", "mem"), ("Disk", "disk"), ("Ports", "ports")]
        .map(|(label, name)| (label, cell::amount(&entry["quantities"], name)));
    let resources = entry.list("resources").iter().filter_map(format::parse_resource);
    let resources = resources.filter(|it| it.volume_id().is_none());
    let mut facts = ownership(&entry);
    facts.extend([
        ("Type", cell::text(format::words(entry.str("type")))),
        ("Principal", field(&entry, "principal")),
        ("Lease expires in", cell::duration(&entry, "expires_in")),
        (
            "Resources outside volumes",
            cell::tags(resources.map(|it| it.to_unreserved().human().to_string())),
        ),
    ]);
    Ok(page.section("", Body::Tiles(tiles.into())).section("", Body::facts(facts)).with(volumes))
}

pub(super) async fn volume(
    cx: &Context,
    agent: &str,
    role: String,
    id: &str,
) -> Result<Page, Error> {
    let key = [("id", id), ("agent_id", agent), ("role", &role)];
    let users = [("volumes", id), key[1], key[2]];
    let (entry, summary, tasks, operations) = futures::try_join!(
        cx.entry("volumes", &key),
        cx.find("volumes", &key),
        TASKS.related(cx, &users),
        OPERATIONS.related(cx, &users),
    )?;
    let mut page = Page::detail("Volumes", id, summary.str("state"));
    if entry["confirmed"] == false {
        page.sections.push(why_pending(cx, &entry).await?);
    }
    let notices = notices(cx, &entry).await;
    if !notices.is_empty() {
        page = page.section("", Body::Notices(notices));
    }
    let actions: &[Action] = match (entry["restorable_for"].is_number(), &entry["protected"]) {
        (true, _) => &[Action::Restore],
        (_, Value::Bool(true)) => &[Action::Resize, Action::Move, Action::Unprotect],
        _ => &[Action::Resize, Action::Move, Action::Protect, Action::Destroy],
    };
    for action in actions {
        let is_by_role = matches!(action, Action::Resize | Action::Move);
        let object = entry.str(if is_by_role { "role" } else { "creator" });
        let mut button = action.button(cx, &[("agent", agent), key[2], key[0]], object).await;
        if *action == Action::Resize && is_of_service(cx, &entry).await {
            button.obstacle = "Change the size in the service's file, and apply it";
        }
        page.buttons.push(button);
    }
    let size = |key: &str| entry[key].as_f64().map(|it| format::amount("disk", it));
    let tiles = vec![
        ("Size", cell::text(size("size").unwrap_or_default())),
        ("Data", cell::text(size("used_mb").unwrap_or_default())),
        ("Fullness", cell::fullness(&entry)),
        ("Inodes", field(&entry, "used_inodes")),
    ];
    let mut facts = ownership(&entry);
    facts.extend([
        ("Reservation", cell::reservation(&entry)),
        ("Path in the sandbox", field(&entry, "container_path").class("mono")),
        ("Disk type", cell::text(format::words(entry.str("disk_type")))),
        ("Size enforcement", field(&entry, "enforcement")),
        ("Shared", field(&entry, "shared")),
        ("Creator", field(&entry, "creator")),
    ]);
    let page = page.section("", Body::Tiles(tiles)).section("", Body::facts(facts));
    Ok(page.with(tasks).with(operations))
}

/// Returns whether an instance uses the volume. One that a service has only kept can be resized.
async fn is_of_service(cx: &Context, volume: &Value) -> bool {
    let Some(name) = service_name(volume) else { return false };
    let service = cx.get("services", name).await.unwrap_or_default();
    service.list("instances").iter().any(|it| {
        it["agent_id"] == volume["agent_id"] && it.list("volumes").contains(&volume["id"])
    })
}

async fn notices(cx: &Context, volume: &Value) -> Vec<Notice> {
    let mut notices = Vec::new();
    if volume["unavailable"] == true {
        let notice = Notice::new("bad", "The volume's directory is missing or was replaced");
        notices.push(notice.line("Mount its disk and restart the agent."));
    }
    if let Some(left) = volume["restorable_for"].as_f64().map(format::duration) {
        let notice = Notice::new("warn", "This volume is in the trash");
        notices.push(notice.line(format!("Its data is deleted in {left} unless you restore it.")));
    }
    // The record of a move may be gone, or need credentials that the rest of the page does not.
    let path = url::query("/api/v1/moves", &[("role", volume.str("role"))]);
    let moves = cx.api.get(&path).await.unwrap_or_default();
    let (agent, id) = (volume.str("agent_id"), volume.str("id"));
    let latest = moves.elements().iter().rfind(|job| {
        job.strings("volumes").contains(&id) && (job["from"] == agent || job["to"] == agent)
    });
    if let Some(job) = latest.filter(|it| it["state"] == "FAILED" || !volume["move_id"].is_null()) {
        let (to, state) = (job.str("to"), format::words(job.str("state")));
        let title = format!("Move {} to agent {}: {state}", job["move_id"], cell::suffix(to));
        let copied = format::bytes(job.number("copied_bytes"));
        let line = format!("Copied {copied}. {}", format::capitalize(job.str("reason")));
        let copy = url::page(&["volumes", to, job.str("role"), id]);
        notices.push(match state.as_str() {
            "failed" => Notice::new("bad", &title).line(line),
            _ => Notice::new("info", &title).line(line).link("View the new copy", copy),
        });
    }
    notices
}
