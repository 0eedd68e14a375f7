//! The backups and their jobs on a service's page.

use schema::{Backup, BackupHealth, BackupJob, BackupJobState, routes};

use super::list::List;
use crate::context::Context;
use crate::view::cell::{self, Cell, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Section};

const BACKUPS_MAX: usize = 50;
const NOTICES_MAX: usize = 10;
const ENDED_JOBS_MAX: usize = 5;

static BACKUPS: List<Backup> = List {
    columns: &[
        ("Backup", "", |it| cell::text(it.backup_id)),
        ("Instance", "", |it| field(&it.instance)),
        ("Captured", "", |it| cell::age(it.captured_at)),
        ("Size", "", |it| cell::text(format::bytes(it.bytes as f64))),
        ("Method", "", |it| field(&it.method)),
        ("Pause", "", |it| cell::text(format!("{} ms", it.pause_ms))),
        ("Verified", "", |it| match &it.verify_error {
            Some(error) => cell::state("failed").note(error),
            None => it.verified_at.map(cell::age).unwrap_or_default(),
        }),
    ],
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

/// Returns the sections on a service's backups. `has_policy` shows their list even if it is empty.
pub(super) async fn of_service(cx: &Context, name: &str, has_policy: bool) -> Vec<Section> {
    let only = [("service", name)];
    let read = futures::try_join!(
        cx.api.optional::<Vec<BackupHealth>>(routes::list_backup_health().query(only).into()),
        cx.api.optional::<Vec<BackupJob>>(routes::list_backup_jobs().query(only).into()),
        cx.api.optional::<Vec<Backup>>(routes::list_backups().query(only).into()),
    );
    let (health, jobs, backups) = match read {
        Ok(all) => all,
        Err(error) if has_policy => return vec![Section::new("Backups", Body::error(&error))],
        // A leader of an earlier release has no backups.
        Err(_) => return Vec::new(),
    };
    let findings = health.iter().flat_map(|it| doctor::examine_backups(it, format::now()));
    let notices: Vec<_> =
        findings.take(NOTICES_MAX).map(|it| super::doctor::unlinked(&it)).collect();
    let (mut jobs, ended): (Vec<_>, Vec<_>) =
        jobs.into_iter().rev().partition(|it| it.ended_at.is_none());
    jobs.extend(ended.into_iter().take(ENDED_JOBS_MAX));
    let title = match backups.len() {
        ..=BACKUPS_MAX => "Backups".to_owned(),
        count => format!("Backups (the newest {BACKUPS_MAX} of {count})"),
    };
    let backups: Vec<_> = backups.into_iter().rev().take(BACKUPS_MAX).collect();
    let sections = [
        (!notices.is_empty()).then(|| Section::new("Backup problems", Body::Notices(notices))),
        (!jobs.is_empty()).then(|| Section::new("Backup jobs", JOBS.plain(&jobs))),
        (has_policy || !backups.is_empty()).then(|| Section::new(&title, BACKUPS.plain(&backups))),
    ];
    sections.into_iter().flatten().collect()
}
