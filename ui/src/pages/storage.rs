//! The pages of a reservation and of a volume.

use schema::{
    Label, MoveState, ReservationType, Volume, VolumeCopy, VolumeRecord, VolumeRow, WithAbsence,
    routes,
};

use super::agents::{absence, why_pending};
use super::list::List;
use super::lists::{OPERATIONS, TASKS, VOLUMES};
use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Notice, Page, Section};

/// Each row is a copy, with the address of its page.
static COPIES: List<(VolumeCopy, String)> = List {
    columns: &[
        ("Agent", "", |(it, page)| cell::link(&it.hostname, page).note(cell::suffix(&it.agent_id))),
        ("State", "", |(it, _)| {
            cell::state(it.state.as_str()).note(match it {
                VolumeCopy { unavailable: true, .. } => "Its directory is unavailable",
                VolumeCopy { awaits_import: true, .. } => "Awaits an import",
                _ => "",
            })
        }),
        ("Replaced", "", |(it, _)| cell::time(it.replaced_at)),
    ],
    empty: ("No agent has a copy", ""),
    ..List::BLANK
};

fn service_name(labels: &[Label]) -> Option<&str> {
    labels.iter().find(|label| label.key == "holdfast.service")?.value.as_deref()
}

pub(super) async fn reservation(cx: &Context, agent: &str, id: &str) -> Result<Page, Error> {
    let key = [("reservation_id", id), ("agent_id", agent)];
    let (entry, volumes) =
        futures::try_join!(cx.reservation(agent, id), VOLUMES.related(cx, &key))?;
    let is_pending = !entry.confirmed;
    let mut page = Page::detail("Reservations", id, if is_pending { "pending" } else { "ready" });
    if is_pending {
        page.sections.push(why_pending(cx, &entry.agent_id).await?);
    }
    let given = [("agent", agent), ("reservation", id), ("role", &entry.role)];
    let amount = |name: &str| entry.quantities.get(name).copied().unwrap_or_default();
    if amount("disk") > 0.0 {
        let given = [&given[..], &[("source", "reserved")]].concat();
        page.buttons.push(Action::Create.button(cx, &given, &entry.role).await);
    }
    if entry.kind == ReservationType::Dynamic {
        page.buttons.push(Action::Unreserve.button(cx, &given[..2], &entry.principal.text()).await);
    }
    let tiles = [("CPUs", "cpus"), ("Memory", "mem"), ("Disk", "disk"), ("Ports", "ports")]
        .map(|(label, name)| (label, cell::amount(name, amount(name))));
    let resources = entry.resources.iter().filter_map(format::parse_resource);
    let resources = resources.filter(|it| it.volume_id().is_none());
    let facts = vec![
        ("Role", cell::role(&entry.role)),
        ("Agent", cell::agent(agent, &entry.hostname)),
        ("Service", cell::pages(&["services"], service_name(&entry.labels).as_slice())),
        ("Framework", cell::framework(&entry.framework_id.text(), "")),
        ("Labels", cell::labels(&entry.labels)),
        ("Type", cell::text(format::words(entry.kind.as_str()))),
        ("Principal", field(&entry.principal)),
        ("Lease expires in", cell::duration(entry.expires_in)),
        (
            "Resources outside volumes",
            cell::tags(resources.map(|it| it.to_unreserved().human().mib().to_string())),
        ),
    ];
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
    let listed = async {
        futures::try_join!(
            cx.volume(&key),
            cx.find::<WithAbsence<VolumeRow>>(&key),
            TASKS.related(cx, &users),
            OPERATIONS.related(cx, &users),
        )
    };
    // A leader of an earlier release has no records.
    let record = cx.api.optional::<VolumeRecord>(routes::get_volume_record().query(key).into());
    let (listed, record) = futures::join!(listed, record);
    let record = record.ok();
    let (entry, summary, tasks, operations) = match (listed, &record) {
        (Err(error), Some(record)) if error.status == 404 && record.loss.is_some() => {
            return Ok(lost_volume(record));
        }
        (listed, _) => listed?,
    };
    let mut page = Page::detail("Volumes", id, &summary.state);
    if !entry.confirmed {
        page.sections.push(why_pending(cx, &entry.agent_id).await?);
    }
    let mut notices = notices(cx, &entry).await;
    notices.extend(record.as_ref().and_then(loss));
    notices.extend(summary.absence.as_ref().filter(|_| entry.confirmed).map(absence));
    if !notices.is_empty() {
        page = page.section("", Body::Notices(notices));
    }
    let actions: &[Action] = match (entry.restorable_for.is_some(), entry.protected) {
        (true, _) => &[Action::Restore],
        (_, true) => &[Action::Resize, Action::Move, Action::Unprotect],
        _ => &[Action::Resize, Action::Move, Action::Protect, Action::Destroy],
    };
    for action in actions {
        let is_by_role = matches!(action, Action::Resize | Action::Move);
        let object = &if is_by_role { entry.role.text() } else { entry.creator.text() };
        let mut button = action.button(cx, &[("agent", agent), key[2], key[0]], object).await;
        if *action == Action::Resize && is_of_service(cx, &entry).await {
            button.obstacle = "Change the size in the service's file, and apply it";
        }
        page.buttons.push(button);
    }
    let tiles = vec![
        ("Size", cell::text(format::amount("disk", entry.size))),
        ("Data", field(&entry.usage.used_mb.map(|it| format::amount("disk", it)))),
        ("Fullness", cell::fullness(entry.usage.used_percent)),
        ("Inodes", field(&entry.usage.used_inodes)),
    ];
    let facts = vec![
        ("Role", cell::role(&entry.role)),
        ("Agent", cell::agent(agent, &entry.hostname)),
        ("Service", cell::pages(&["services"], service_name(&entry.labels).as_slice())),
        ("Framework", cell::framework(&entry.framework_id.text(), "")),
        ("Labels", cell::labels(&entry.labels)),
        ("Reservation", cell::reservation(&entry.agent_id, &entry.reservation_id)),
        ("Path in the sandbox", field(&entry.container_path).class("mono")),
        ("Disk type", cell::text(format::words(entry.disk_type.as_str()))),
        ("Size enforcement", field(&entry.usage.enforcement)),
        ("Shared", field(&entry.shared)),
        ("Creator", field(&entry.creator)),
        ("Uid", field(&record.as_ref().and_then(|it| it.uid.clone())).class("mono")),
        ("Last noted backup", cell::time(record.as_ref().and_then(|it| it.saved_at))),
    ];
    let page = page.section("", Body::Tiles(tiles)).section("", Body::facts(facts));
    Ok(page.with(record.as_ref().map(copies)).with(tasks).with(operations))
}

fn lost_volume(record: &VolumeRecord) -> Page {
    let facts = vec![
        ("Role", cell::role(&record.role)),
        ("Uid", field(&record.uid).class("mono")),
        ("Last noted backup", cell::time(record.saved_at)),
    ];
    Page::detail("Volumes", &record.id, "lost")
        .section("", Body::Notices(loss(record).into_iter().collect()))
        .section("", Body::facts(facts))
        .with(copies(record))
}

fn loss(record: &VolumeRecord) -> Option<Notice> {
    let loss = record.loss.as_ref()?;
    let (agent, time) = (cell::suffix(&loss.agent_id), format::utc(loss.time));
    let notice = Notice::new("bad", "This volume has lost its current copy");
    Some(notice.line(format!("It was on agent {agent} until {time}. Run “holdfast doctor”.")))
}

fn copies(record: &VolumeRecord) -> Section {
    let page = |it: &VolumeCopy| url::page(&["volumes", &it.agent_id, &record.role, &record.id]);
    let rows = Vec::from_iter(record.copies.iter().map(|it| (it.clone(), page(it))));
    Section::new("Copies", COPIES.plain(&rows))
}

/// Returns whether an instance uses the volume. One that a service has only kept can be resized.
async fn is_of_service(cx: &Context, volume: &Volume) -> bool {
    let Some(name) = service_name(&volume.labels) else { return false };
    let service = cx.api.get(routes::get_service(name)).await;
    let mut all = service.iter().flat_map(|it| &it.instances);
    all.any(|it| it.agent_id.text() == volume.agent_id && it.volumes.contains(&volume.id))
}

async fn notices(cx: &Context, volume: &Volume) -> Vec<Notice> {
    let mut notices = Vec::new();
    if volume.unavailable {
        let notice = Notice::new("bad", "The volume's directory is missing or was replaced");
        notices.push(notice.line("Mount its disk and restart the agent."));
    }
    if let Some(left) = volume.restorable_for.map(format::duration) {
        let notice = Notice::new("warn", "This volume is in the trash");
        notices.push(notice.line(format!("Its data is deleted in {left} unless you restore it.")));
    }
    // The record of a move may be gone, or need credentials that the rest of the page does not.
    let route = routes::list_moves().query([("role", volume.role.as_str())]);
    let moves = cx.api.get(route).await.unwrap_or_default();
    let (agent, id) = (&volume.agent_id, &volume.id);
    let latest =
        moves.iter().rfind(|job| job.volumes.contains(id) && [&job.from, &job.to].contains(&agent));
    if let Some(job) = latest.filter(|it| it.state == MoveState::Failed || volume.move_id.is_some())
    {
        let (to, state) = (&job.to, format::words(job.state.as_str()));
        let title = format!("Move {} to agent {}: {state}", job.move_id, cell::suffix(to));
        let copied = format::bytes(job.copied_bytes as f64);
        let line = format!("Copied {copied}. {}", format::capitalize(&job.reason.text()));
        let copy = url::page(&["volumes", to, &job.role, id]);
        notices.push(match job.state {
            MoveState::Failed => Notice::new("bad", &title).line(line),
            _ => Notice::new("info", &title).line(line).link("View the new copy", copy),
        });
    }
    notices
}
