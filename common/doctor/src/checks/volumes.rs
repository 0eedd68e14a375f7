//! Checks volumes, their copies, their resizes and their moves.

use std::collections::BTreeMap;

use schema::{Action, FailedResize, MoveStatus, RemedyTopic, VolumeRow};

use super::{NAMED_MAX, fullness, listed, manual, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::{Survey, merged};

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let mut findings = full(&survey.volumes);
    findings.extend(survey.diagnostics.failed_resizes.iter().map(failed_resize));
    // A blocked drain has a finding of its own.
    let is_reported = |id| survey.drains.iter().any(|it| it.blocked && it.moves.contains(&id));
    let moves = survey.moves.iter().filter(|job| !is_reported(job.move_id));
    findings.extend(moves.filter_map(|job| blocked_move(survey, job)));
    findings.extend(survey.remedies(RemedyTopic::Doubt).take(NAMED_MAX).map(|it| {
        let message = format!("the current copy of {} is in doubt: {}", it.subject, it.detail);
        let steps = it.steps.clone();
        Finding::new(Severity::Problem, Kind::VolumeInDoubt, Subject::Volumes, message, steps)
    }));
    findings.extend(survey.diagnostics.last_copies.iter().map(|it| {
        let (name, detail, steps) = (&it.subject, &it.detail, it.steps.clone());
        let message = format!("{name} is the last copy of a volume that is lost; {detail}");
        Finding::new(Severity::Problem, Kind::LastCopyTrashed, Subject::Volumes, message, steps)
    }));
    findings.extend(survey.diagnostics.kept_copies.iter().map(|it| {
        let message = format!("the trash keeps the old copy {}: {}", it.subject, it.detail);
        let steps = it.steps.clone();
        Finding::new(Severity::Warning, Kind::OldCopyKept, Subject::Volumes, message, steps)
    }));
    let diagnostics = &survey.diagnostics;
    let lists = [
        (Kind::VolumeLost, &diagnostics.lost_volumes),
        (Kind::DeclaredTwice, &diagnostics.declared_twice),
    ];
    for (kind, remedies) in lists {
        findings.extend(remedies.iter().map(|it| {
            Finding::new(
                Severity::Warning,
                kind,
                Subject::Volumes,
                it.detail.clone(),
                it.steps.clone(),
            )
        }));
    }
    findings.extend(duplicates(survey));
    findings.extend(awaited_imports(survey));
    findings
}

fn awaited_imports(survey: &Survey) -> Option<Finding> {
    // Moves and the jobs of services fill their incoming copies themselves.
    let has_job = |volume: &VolumeRow| {
        service_of(volume).is_some()
            || survey.moves.iter().any(|it| it.ended_at.is_none() && it.to == volume.agent_id)
    };
    let waiting =
        survey.incoming_volumes.iter().filter(|it| it.state == "incoming" && !has_job(it));
    let message = format!("volumes that wait for an import: {}", listed(waiting.map(name))?);
    let advice = manual("no task can use them until you fill them: holdfast volume import");
    Some(Finding::new(Severity::Note, Kind::ImportAwaited, Subject::Volumes, message, advice))
}

fn service_of(volume: &VolumeRow) -> Option<&str> {
    volume.labels.iter().find_map(|it| it.strip_prefix("holdfast.service="))
}

fn duplicates(survey: &Survey) -> Option<Finding> {
    // During a restore, the copies are in doubt instead.
    let found = Some(&survey.diagnostics).filter(|it| !it.restore_open)?;
    let names = listed(found.ambiguous_instances.iter())?;
    let remedies = || survey.remedies(RemedyTopic::Duplicate).take(NAMED_MAX);
    let message = format!("instances with two copies of a volume: {names}");
    let message = remedies().fold(message, |text, it| format!("{text}; {}", it.detail));
    let text = "find the outdated copy, and use `holdfast volume destroy --grace 24h` on it";
    let steps = merged(remedies()).unwrap_or_else(|| manual(text).giving_up_data(true).into());
    Some(Finding::new(Severity::Warning, Kind::VolumeAmbiguous, Subject::Volumes, message, steps))
}

pub(super) fn name(volume: &VolumeRow) -> String {
    format!("{}/{}/{}", short(&volume.agent_id), volume.role, volume.id)
}

/// The volumes of each service get their own finding, because they grow through its file.
fn full(volumes: &[VolumeRow]) -> Vec<Finding> {
    let mut groups: BTreeMap<(Severity, Option<&str>), Vec<String>> = BTreeMap::new();
    // A volume in the trash is neither written nor grown.
    for volume in volumes.iter().filter(|volume| volume.state != "trash") {
        let percent = volume.used_percent.unwrap_or_default();
        let Some(severity) = fullness(percent) else { continue };
        let text = format!("{} ({percent}% of {} MiB)", name(volume), volume.size);
        groups.entry((severity, service_of(volume))).or_default().push(text);
    }
    let findings = groups.into_iter().filter_map(|((severity, service), names)| {
        let state =
            if severity == Severity::Problem { "full or over their size" } else { "nearly full" };
        let message = format!("volumes that are {state}: {}", listed(names.iter())?);
        let advice = match service {
            Some(name) => format!(
                "raise the volume's size in the file of service {name} and apply it, which \
                 restarts the instances in turn and keeps their data: holdfast service apply"
            ),
            None => "delete data that you no longer need, or stop their tasks and grow them: \
                     holdfast volume grow --reserve"
                .to_owned(),
        };
        let subject = service.map_or(Subject::Volumes, |name| Subject::Service(name.to_owned()));
        let steps = vec![manual(advice), Action::ListVolumes.step("see all")];
        Some(Finding::new(severity, Kind::VolumeFull, subject, message, steps))
    });
    findings.collect()
}

fn failed_resize(FailedResize { agent_id, role, id, reason }: &FailedResize) -> Finding {
    let message = format!("the resize of volume {}/{role}/{id} failed: {reason}", short(agent_id));
    let advice =
        "it keeps its size and data; remove the cause on the agent, or choose another size";
    let subject = Subject::Agent(agent_id.clone());
    Finding::new(Severity::Warning, Kind::ResizeFailed, subject, message, manual(advice))
}

fn blocked_move(survey: &Survey, job: &MoveStatus) -> Option<Finding> {
    let reason = job.reason.as_ref().filter(|_| job.ended_at.is_none())?;
    let name = job.instance.clone().or_else(|| job.reservation_id.clone());
    let (id, what) = (job.move_id, name.unwrap_or_else(|| job.volumes.join(", ")));
    let message = format!("move {id} of {what} to agent {} is blocked: {reason}", short(&job.to));
    let steps = survey.steps(RemedyTopic::Job, &[&id.to_string()]).unwrap_or_else(|| {
        vec![manual("remove the cause"), Action::CancelMove { id }.step("cancel it")].into()
    });
    // A stopped instance stays down until the move ends.
    let severity = if job.stopped_at.is_some() { Severity::Problem } else { Severity::Warning };
    let subject = Subject::Agent(job.from.clone());
    Some(Finding::new(severity, Kind::MoveBlocked, subject, message, steps))
}
