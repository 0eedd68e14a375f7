//! The backups of a service, their jobs, and the steps that bring back a lost instance.

use schema::{
    Backup, BackupHealth, BackupJob, BackupJobState, Diagnostics, Remedy, RemedyTopic,
    ServiceStatus, routes,
};
use serde_json::json;

use crate::actions::Action;
use crate::api::Error;
use crate::context::Context;
use crate::pages::doctor::unlinked;
use crate::pages::list::List;
use crate::url;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Link, Notice, Page, Section};

/// The backups on a service's own page.
const RECENT_BACKUPS: usize = 5;
const NOTICES_MAX: usize = 10;
const ENDED_JOBS_MAX: usize = 3;

/// Each backup with the actions that the viewer may start.
static BACKUPS: List<(Backup, Vec<Action>)> = List {
    columns: &[
        ("Backup", "-backup_id", |(it, _)| cell::text(it.backup_id)),
        ("Instance", "instance", |(it, _)| field(&it.instance)),
        ("Captured", "-captured_at", |(it, _)| cell::age(it.captured_at)),
        ("Size", "-bytes", |(it, _)| cell::text(format::bytes(it.bytes as f64))),
        ("Method", "", |(it, _)| field(&it.method)),
        ("Pause", "", |(it, _)| cell::text(format!("{} ms", it.pause_ms))),
        ("Health", "", |(it, _)| field(&it.health)),
        ("Proven", "", |(it, _)| match &it.proof_error {
            Some(error) => cell::state("failed").note(error),
            None => it.proven_at.map_or_else(|| cell::text("no"), cell::age),
        }),
        ("Verified", "", |(it, _)| match &it.verify_error {
            Some(error) => cell::state("failed").note(error),
            None => it.verified_at.map(cell::age).unwrap_or_default(),
        }),
        ("Actions", "", |(it, actions)| {
            let id = it.backup_id.to_string();
            let given = [("service", &*it.service), ("instance", &*it.instance), ("backup", &*id)];
            actions.iter().map(|action| Link::new(action.label(), action.href(&given))).collect()
        }),
    ],
    sort: "-captured_at",
    empty: ("No backups yet", "Choose Back up to take one now."),
    ..List::BLANK
};

static JOBS: List<BackupJob> = List {
    columns: &[
        ("Job", "", |it| cell::text(it.job_id)),
        ("Kind", "", |it| field(&it.kind)),
        ("Instance", "", |it| field(&it.instance)),
        ("State", "", |it| cell::state(it.state.as_str()).note(it.reason.text())),
        ("Progress", "", progress),
        ("Started", "", |it| cell::age(it.started_at)),
    ],
    ..List::BLANK
};

fn progress(job: &BackupJob) -> Cell {
    let done = format::bytes(job.bytes as f64);
    match (job.state, job.total_bytes.map(|total| total as f64)) {
        (BackupJobState::Failed | BackupJobState::Cancelled, _) | (_, None) => Cell::default(),
        (BackupJobState::Finished, _) => cell::text(done),
        (_, Some(total)) => cell::text(format!("{done} of {}", format::bytes(total))).bar(
            "fill",
            job.bytes as f64,
            total,
        ),
    }
}

async fn rows(cx: &Context, service: &ServiceStatus) -> Result<Vec<(Backup, Vec<Action>)>, Error> {
    let route = routes::list_backups().query([("service", &*service.name)]);
    let mut backups: Vec<Backup> = cx.api.optional(route.into()).await?;
    // An earlier service of this name may have had another role.
    backups.retain(|it| it.role == service.role);
    let mut actions = Vec::new();
    for action in [Action::Verify, Action::RestoreBackup] {
        actions.extend(action.is_available(cx, &service.role).await.then_some(action));
    }
    Ok(backups.into_iter().map(|it| (it, actions.clone())).collect())
}

pub(in crate::pages) async fn list(cx: &Context, name: &str) -> Result<Page, Error> {
    let service = cx.api.get(routes::get_service(name)).await?;
    let all = rows(cx, &service).await?;
    let about = "If an instance's agent or disk is lost, the service's page shows the steps.";
    let page = super::subpage(name, "Backups").subtitle(about);
    Ok(page.section("", BACKUPS.local(cx, all, |it| json!(it.0))?))
}

/// Reads the leader's steps. That examines the whole cluster, so it is done only for a fault.
async fn remedies(cx: &Context, has_fault: bool) -> Vec<Remedy> {
    if !has_fault {
        return Vec::new();
    }
    let report = cx
        .api
        .optional::<Diagnostics>(routes::get_diagnostics().flag("guarded", true).into())
        .await;
    report.ok().and_then(|it| it.remedies).unwrap_or_default()
}

/// Shows the leader's steps for each instance that is not healthy.
pub(super) async fn recovery(cx: &Context, service: &ServiceStatus) -> Option<Section> {
    let waiting = service.instances.iter().filter(|it| !it.healthy && it.reason.is_some());
    let names: Vec<&String> = waiting.filter(|it| !it.stopped).map(|it| &it.name).collect();
    let all = remedies(cx, !names.is_empty()).await.into_iter();
    let own = all.filter(|it| it.topic == RemedyTopic::Instance && names.contains(&&it.subject));
    let notices = own.map(|it| Notice { steps: it.steps, ..Notice::new("warn", &it.subject) });
    section_of("Recovery", notices)
}

fn section_of(title: &str, notices: impl Iterator<Item = Notice>) -> Option<Section> {
    let notices: Vec<_> = notices.take(NOTICES_MAX).collect();
    (!notices.is_empty()).then(|| Section::new(title, Body::Notices(notices)))
}

/// Returns the problems of a service's backups, and the sections on its jobs and backups.
pub(super) async fn of_service(
    cx: &Context,
    service: &ServiceStatus,
) -> (Option<Section>, Vec<Section>) {
    let (only, has_policy) = ([("service", &*service.name)], service.definition.backup.is_some());
    let read = futures::try_join!(
        cx.api.optional::<Vec<BackupHealth>>(routes::list_backup_health().query(only).into()),
        cx.api.optional::<Vec<BackupJob>>(routes::list_backup_jobs().query(only).into()),
        rows(cx, service),
    );
    let (health, jobs, backups) = match read {
        Ok(all) => all,
        Err(error) if has_policy => {
            return (None, vec![Section::new("Backups", Body::error(&error))]);
        }
        // A leader of an earlier release has no backups.
        Err(_) => return (None, Vec::new()),
    };
    let now = format::now();
    let has_fault = health.iter().any(|it| !doctor::examine_backups(it, &[], now).is_empty());
    let remedies = remedies(cx, has_fault).await;
    let findings = health.iter().flat_map(|it| doctor::examine_backups(it, &remedies, now));
    let (mut jobs, ended): (Vec<_>, Vec<_>) =
        jobs.into_iter().rev().partition(|it| it.ended_at.is_none());
    jobs.extend(ended.into_iter().take(ENDED_JOBS_MAX));
    let mut sections = Vec::new();
    sections.extend((!jobs.is_empty()).then(|| Section::new("Backup jobs", JOBS.plain(&jobs))));
    if has_policy || !backups.is_empty() {
        let recent: Vec<_> = backups.iter().rev().take(RECENT_BACKUPS).cloned().collect();
        let href = url::page(&["services", &service.name, "backups"]);
        sections
            .push(Section::new("Backups", BACKUPS.plain(&recent)).view_all(backups.len(), href));
        let proven = doctor::proven_backup(&health, now).map(cell::text);
        sections.extend(
            proven.map(|it| Section::new("", Body::facts(vec![("Newest proven backup", it)]))),
        );
    }
    (section_of("Backup problems", findings.map(|it| unlinked(&it))), sections)
}
