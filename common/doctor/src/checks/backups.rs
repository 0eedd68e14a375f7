//! Checks backups, their jobs, and the volumes that recoveries have left.

use schema::{BackupHealth, BackupJob};

use super::{listed, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// Maximum number of findings about single instances and jobs.
const FINDINGS_MAX: usize = 20;

pub(super) fn all(survey: &Survey, now: f64) -> Vec<Finding> {
    let mut findings: Vec<_> = survey.backups.iter().flat_map(|it| of_instance(it, now)).collect();
    findings.extend(survey.backup_jobs.iter().filter_map(blocked));
    findings.sort_by_key(|finding| finding.severity);
    let rest = findings.split_off(findings.len().min(FINDINGS_MAX));
    findings.extend(rest.first().map(|worst| {
        let message = format!("{} further findings about backups", rest.len());
        let advice = "see the errors: holdfast backup jobs";
        Finding::new(worst.severity, worst.kind, Subject::Services, message, advice)
    }));
    findings
}

/// Returns the findings about the backups of one instance at the Unix time `now`.
#[must_use]
pub fn of_instance(health: &BackupHealth, now: f64) -> Vec<Finding> {
    let BackupHealth { service, instance, .. } = health;
    let mut findings = Vec::new();
    let mut add = |severity, kind, message, advice: String| {
        findings.push(Finding::new(
            severity,
            kind,
            Subject::Service(service.clone()),
            message,
            advice,
        ));
    };
    let newest = match health.captured_at.map(|at| (now - at).max(0.0)) {
        None => "it has no backup".to_owned(),
        Some(age @ ..120.0) => format!("its newest is {age:.0} seconds old"),
        Some(age @ ..7200.0) => format!("its newest is {:.0} minutes old", age / 60.0),
        Some(age) => format!("its newest is {:.0} hours old", age / 3600.0),
    };
    let create = format!("holdfast backup create {instance} --wait");
    if let Some(error) = &health.error {
        let message = format!("the last backup of {instance} failed, and {newest}: {error}");
        add(
            Severity::Problem,
            Kind::BackupFailed,
            message,
            format!("remove the cause, then: {create}"),
        );
    } else if health.overdue {
        let message = format!("the backup of {instance} is overdue, and {newest}");
        let advice = format!("see `holdfast backup jobs {instance}`, or start one: {create}");
        add(Severity::Problem, Kind::BackupOverdue, message, advice);
    }
    if let Some(ids) = listed(health.unverifiable.iter()) {
        let message = format!("backups of {instance} that could not be read back: {ids}");
        let advice = format!(
            "see the error in `holdfast backup list {instance} -o yaml`, repair the repository, \
             and verify them or a later backup; until then, `keep` removes nothing"
        );
        add(Severity::Problem, Kind::BackupDamaged, message, advice);
    }
    if let Some(error) = &health.prune_error {
        let message = format!("expired backups of {instance} could not be removed: {error}");
        let advice = "remove the cause; the next backup tries again".to_owned();
        add(Severity::Warning, Kind::BackupPruneFailed, message, advice);
    }
    if let Some(agents) = listed(health.returned_agents.iter().map(|id| short(id))) {
        let message = format!(
            "agent {agents} has volumes of {instance} from before its recovery, which may be newer \
             than the backup"
        );
        let advice = format!(
            "give them up with `holdfast service recover {instance} --keep recovered`, or go back \
             to them and lose the writes since the recovery with `holdfast service recover \
             {instance} --keep returned`; `holdfast volume export` reads them"
        );
        add(Severity::Warning, Kind::VolumeSuperseded, message, advice);
    }
    findings
}

fn blocked(job: &BackupJob) -> Option<Finding> {
    let BackupJob { job_id, kind, service, .. } = job;
    let reason = job.reason.as_ref().filter(|_| job.blocked)?;
    let name = job.instance.as_ref().unwrap_or(service);
    let message = format!("job {job_id} ({kind} {name}) is blocked: {reason}");
    let advice = format!("remove the cause, or cancel it: holdfast backup cancel {job_id}");
    let subject = Subject::Service(service.clone());
    Some(Finding::new(Severity::Warning, Kind::BackupJobBlocked, subject, message, advice))
}
