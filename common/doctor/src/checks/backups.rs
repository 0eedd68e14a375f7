//! Checks backups, their jobs, and the volumes that recoveries have left.

use schema::{Action, BackupHealth, BackupJob, Remedy, RemedyTopic, Step, Steps};

use super::{listed, manual, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::{Survey, merged};

/// Maximum number of findings about single instances and jobs.
const FINDINGS_MAX: usize = 20;

pub(super) fn all(survey: &Survey, now: f64) -> Vec<Finding> {
    let remedies = survey.diagnostics.remedies.as_deref().unwrap_or_default();
    let mut findings: Vec<_> =
        survey.backups.iter().flat_map(|it| of_instance(it, remedies, now)).collect();
    findings.extend(survey.backup_jobs.iter().filter_map(|job| blocked(survey, job)));
    findings.extend(survey.remedies(RemedyTopic::Scan).map(|it| {
        let message =
            format!("the list of backups of {} may be outdated: {}", it.subject, it.detail);
        let (kind, subject) = (Kind::BackupsUnscanned, Subject::Service(it.subject.clone()));
        Finding::new(Severity::Warning, kind, subject, message, it.steps.clone())
    }));
    findings.sort_by_key(|finding| finding.severity);
    let rest = findings.split_off(findings.len().min(FINDINGS_MAX));
    findings.extend(rest.first().map(|worst| {
        let message = format!("{} further findings about backups", rest.len());
        let advice = Action::ListBackupJobs.step("see the errors");
        Finding::new(worst.severity, worst.kind, Subject::Services, message, advice)
    }));
    findings
}

fn age(seconds: f64) -> String {
    match seconds.max(0.0) {
        age @ ..120.0 => format!("{age:.0} seconds"),
        age @ ..7200.0 => format!("{:.0} minutes", age / 60.0),
        age => format!("{:.0} hours", age / 3600.0),
    }
}

/// Says at the Unix time `now` what the loss of a machine would cost a service's instances.
#[must_use]
pub fn summary(instances: &[BackupHealth], now: f64) -> Option<String> {
    let expected = || instances.iter().filter(|it| it.expects_proof);
    if let Some(names) =
        listed(expected().filter(|it| it.proven_captured_at.is_none()).map(|it| &it.instance))
    {
        return Some(format!("none for {names}"));
    }
    let oldest = expected().filter_map(|it| it.proven_captured_at).min_by(f64::total_cmp)?;
    Some(format!("{} old", age(now - oldest)))
}

/// Returns the findings about the backups of one instance at the Unix time `now`.
#[must_use]
pub fn of_instance(health: &BackupHealth, remedies: &[Remedy], now: f64) -> Vec<Finding> {
    let BackupHealth { service, instance, .. } = health;
    let mut findings = Vec::new();
    let mut add = |severity, kind, message, steps: Steps| {
        let subject = Subject::Service(service.clone());
        findings.push(Finding::new(severity, kind, subject, message, steps));
    };
    let steps = |topic: RemedyTopic, otherwise: Step| {
        let own = remedies.iter().filter(|it| it.topic == topic && it.subject == *instance);
        merged(own).unwrap_or_else(|| otherwise.into())
    };
    let newest = health.captured_at.map(|at| format!("its newest is {} old", age(now - at)));
    let newest = newest.unwrap_or_else(|| "it has no backup".to_owned());
    let create = || steps(RemedyTopic::Backup, Action::ListBackupJobs.step("see its jobs"));
    if let Some(error) = &health.target_error {
        let message = format!("{instance} cannot use its backup target, and {newest}: {error}");
        let step = manual("remove the cause; the probe is repeated within minutes");
        add(Severity::Problem, Kind::BackupTarget, message, step.into());
    }
    if let Some(error) = &health.error {
        let message = format!("the last backup of {instance} failed, and {newest}: {error}");
        add(Severity::Problem, Kind::BackupFailed, message, create());
    } else if health.overdue {
        let message = format!("the backup of {instance} is overdue, and {newest}");
        add(Severity::Problem, Kind::BackupOverdue, message, create());
    } else if health.paused {
        let message = format!("{instance} comes from another cluster, so its backups are off");
        // An operator's script must not start them in a rehearsal.
        let text = format!("if the original is gone, run `holdfast backup create {service}`");
        add(Severity::Warning, Kind::BackupMissing, message, manual(text).into());
    } else if health.lacks_backup() && health.target_error.is_none() {
        let message = format!("{instance} has no backup yet");
        add(Severity::Warning, Kind::BackupMissing, message, create());
    }
    if let Some(message) = unproven(health, now) {
        let see = Action::ListBackups { instance: instance.clone() }.step("see its backups");
        let severity = if health.unreadable { Severity::Problem } else { Severity::Warning };
        add(severity, Kind::BackupUnproven, message, steps(RemedyTopic::UnprovenBackup, see));
    }
    if let Some(ids) = listed(health.rivals.iter()) {
        let message = format!("several clusters have backed up {instance}; their newest are {ids}");
        let step = manual("stop the wrong cluster's backups, and use `holdfast backup delete`");
        add(Severity::Warning, Kind::BackupsDiverged, message, step.giving_up_data(true).into());
    }
    if let Some(ids) = listed(health.unverifiable.iter()) {
        let message = format!(
            "backups of {instance} that could not be read back: {ids}; `keep` removes nothing \
             until they or a later one are verified"
        );
        let see = Action::ListBackups { instance: instance.clone() }.step("see the error");
        let advice = steps(RemedyTopic::DamagedBackup, see);
        add(Severity::Problem, Kind::BackupDamaged, message, advice);
    }
    if let Some(error) = &health.prune_error {
        let message = format!("expired backups of {instance} could not be removed: {error}");
        add(Severity::Warning, Kind::BackupPruneFailed, message, create());
    }
    if let Some(agents) = listed(health.returned_agents.iter().map(|id| short(id))) {
        let message = format!(
            "agent {agents} has volumes of {instance} from before its recovery, which may be newer \
             than the backup"
        );
        let choose = format!("choose a copy with `holdfast service recover {instance} --keep`");
        let advice = steps(RemedyTopic::Superseded, manual(choose).giving_up_data(true));
        add(Severity::Warning, Kind::VolumeSuperseded, message, advice);
    }
    findings
}

fn unproven(health: &BackupHealth, now: f64) -> Option<String> {
    let reason = health.unproven.as_ref().filter(|_| !health.paused)?;
    let proven = match health.proven_captured_at {
        Some(at) => format!("the last proven one is {} old", age(now - at)),
        None => "it has no proven one".to_owned(),
    };
    Some(format!("the newest backup of {} is unproven, and {proven}: {reason}", health.instance))
}

fn blocked(survey: &Survey, job: &BackupJob) -> Option<Finding> {
    let BackupJob { job_id, kind, service, .. } = job;
    let reason = job.reason.as_ref().filter(|_| job.blocked)?;
    let name = job.instance.as_ref().unwrap_or(service);
    // Not every such job waits: a recovery continues when its lost machine returns.
    let message = format!("job {job_id} ({kind} {name}) needs attention: {reason}");
    let advice = survey.steps(RemedyTopic::Job, &[&job_id.to_string()]).unwrap_or_else(|| {
        vec![manual("remove the cause"), Action::CancelJob { id: *job_id }.step("cancel it")].into()
    });
    let subject = Subject::Service(service.clone());
    Some(Finding::new(Severity::Warning, Kind::BackupJobBlocked, subject, message, advice))
}
