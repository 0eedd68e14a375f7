//! Lists backups and jobs for those who may view their role.

use std::time::Duration;

use agent_protocol::backup::WorkStatus;
use agent_protocol::transfer::JobId;
use axum::response::Response;
use schema::{BackupJob, BackupJobState, build, filters};

use super::warnings::warnings;
use crate::advice::faults::{self, obstacles};
use crate::api::app::App;
use crate::api::render::selection::Selection;
use crate::api::render::{respond, unversioned};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::leader::View;
use crate::state::State;
use crate::state::jobs::backups::{Backup, Job, JobPhase, Proof};

/// Handles `GET /api/v1/backups`.
pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let (mut selection, viewer) = (Selection::of(request, filters::BACKUPS)?, app.viewer(request));
    let service = selection.take("service");
    let catalogs = view.state.catalogs().filter(|it| {
        service.as_ref().is_none_or(|name| it.definition.name == *name)
            && viewer.can_view_role(it.definition.role.as_str())
    });
    let mut all: Vec<_> = catalogs.flat_map(|it| it.backups()).collect();
    all.sort_by_key(|it| it.recency());
    let key = |it: &Backup| [it.recency().0, it.id.0].map(|it| format!("{it:020}"));
    selection
        .respond(request, all.into_iter().map(|it| (key(it), describe_backup(&view.state, it))))
}

/// Handles `GET /api/v1/backup-health`.
pub(crate) fn health(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let selection = Selection::of(request, filters::BACKUP_HEALTH)?;
    let all = faults::backups(view, Some(&app.viewer(request)));
    selection.respond(request, all.into_iter().map(|it| ([it.instance.clone(), String::new()], it)))
}

/// Handles `GET /api/v1/backup-jobs`.
pub(crate) fn jobs(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let (selection, viewer) = (Selection::of(request, filters::BACKUP_JOBS)?, app.viewer(request));
    let mut all: Vec<&Job> =
        view.state.jobs().filter(|job| viewer.can_view_role(job.role.as_str())).collect();
    all.sort_by_key(|job| job.id);
    let key = |job: &Job| [format!("{:020}", job.id.0), String::new()];
    selection
        .respond(request, all.into_iter().map(|job| (key(job), describe(view, &view.state, job))))
}

/// Handles `GET /api/v1/backup-jobs/{id}`.
pub(crate) fn job(
    app: &App,
    view: &View,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    respond::json(request, &describe(view, &view.state, find(app, &view.state, request, id)?))
}

pub(super) fn find<'a>(
    app: &App,
    state: &'a State,
    request: &ApiRequest,
    id: &str,
) -> Result<&'a Job, ApiError> {
    let job = id.parse().ok().and_then(|number| state.find_job(JobId(number)));
    let job = job.filter(|job| app.viewer(request).can_view_role(job.role.as_str()));
    job.ok_or_else(|| ApiError::NotFound("No such job; see `holdfast backup jobs`".to_owned()))
}

fn captured_at(backup: &Backup) -> f64 {
    Duration::from_millis(backup.snapshot.captured_at_ms).as_secs_f64()
}

fn describe_backup(state: &State, backup: &Backup) -> schema::Backup {
    let mut record = build!(schema::Backup {
        backup_id: backup.id.0,
        service: backup.service.clone(),
        instance: backup.instance(),
        role: backup.role.to_string(),
        volumes: backup.volumes.iter().cloned().collect(),
        captured_at: captured_at(backup),
        method: backup.snapshot.method.as_str().to_owned(),
        pause_ms: backup.snapshot.pause_ms,
        bytes: backup.snapshot.bytes,
        added_bytes: backup.snapshot.added_bytes,
        repository: backup.repository.to_string(),
        snapshot: backup.snapshot.id.clone(),
        verified_at: backup.verified_at.map(unversioned::seconds),
        abandoned: backup.abandoned_by.is_some(),
        verify_error: backup.verify_error.as_ref().map(ToString::to_string),
    });
    record.proven_at = backup.proven_at().map(unversioned::seconds);
    if let Some(Proof::Unreadable(error)) = &backup.proof {
        record.proof_error = Some(error.to_string());
    }
    record.health = Some(backup.health().as_str().to_owned());
    record.cluster_id = backup.origin().map(|it| it.cluster.clone());
    record.round = backup.round().map(|it| it.id);
    record.foreign = record.cluster_id.is_some() && !state.has_stored(backup);
    record
}

/// Describes a job of `state`, which after a request is newer than that of the view.
pub(super) fn describe(view: &View, state: &State, job: &Job) -> BackupJob {
    let (report, backup) = (view.job_progress(job), job.backup.as_deref());
    let size = backup.map(|it| it.snapshot.bytes);
    let is_capturing = report.is_some_and(|it| it.status == WorkStatus::Capturing);
    let copied = report.map(|it| it.bytes);
    let (phase, bytes) = match job.phase {
        JobPhase::Preparing => (BackupJobState::Preparing, None),
        JobPhase::Running if is_capturing => (BackupJobState::Capturing, copied),
        JobPhase::Running => (BackupJobState::Running, copied),
        JobPhase::Checking | JobPhase::Filled => (BackupJobState::Running, size),
        JobPhase::Uploading => (BackupJobState::Uploading, None),
        JobPhase::Pruning => (BackupJobState::Pruning, size),
        JobPhase::Stopping => (BackupJobState::Stopping, size),
        JobPhase::Finished => (BackupJobState::Finished, size),
        JobPhase::Cancelled => (BackupJobState::Cancelled, None),
        JobPhase::Failed(_) => (BackupJobState::Failed, None),
    };
    let obstacle = obstacles::of_backup_job(view, job);
    let reason = match &job.phase {
        JobPhase::Failed(error) => Some(error.to_string()),
        JobPhase::Preparing => {
            view.state.job_awaited_by(job).map(|other| format!("waiting for job {}", other.id))
        }
        _ if report.is_some_and(|it| it.is_queued) => {
            Some("waiting for other backup jobs on its agent".to_owned())
        }
        JobPhase::Checking => Some("checking that it can be restored".to_owned()),
        JobPhase::Filled => Some("waiting for the volumes of the other instances".to_owned()),
        _ => None,
    };
    BackupJob {
        job_id: job.id.0,
        kind: job.kind.name().to_owned(),
        state: phase,
        service: job.service.clone(),
        instance: job.kind.has_instance().then(|| job.instance()),
        role: job.role.to_string(),
        agent_id: view.state.agent_by_checkpoint(&job.agent).map(|agent| agent.id.to_string()),
        volumes: job.volumes.iter().map(|(name, id)| (name.clone(), id.to_string())).collect(),
        backup_id: backup.map(|it| it.id.0),
        captured_at: backup.map(captured_at),
        warnings: warnings(view, state, job),
        bytes: bytes.unwrap_or_default(),
        total_bytes: report.map(|it| it.total_bytes).filter(|total| *total > 0).or(size),
        blocked: obstacle.is_some(),
        reason: obstacle.map(|(_, reason)| reason).or(reason),
        principal: job.principal.as_ref().map(ToString::to_string),
        started_at: unversioned::seconds(job.started_at),
        ended_at: job.ended_at.map(unversioned::seconds),
    }
}
