//! Checks volumes, their resizes and their moves.

use std::collections::BTreeMap;

use schema::{FailedResize, MoveStatus, VolumeRow};

use super::{fullness, listed, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let mut findings = full(&survey.volumes);
    findings.extend(survey.diagnostics.failed_resizes.iter().map(failed_resize));
    // A blocked drain has a finding of its own.
    let is_reported = |id| survey.drains.iter().any(|it| it.blocked && it.moves.contains(&id));
    let moves = survey.moves.iter().filter(|job| !is_reported(job.move_id));
    findings.extend(moves.filter_map(blocked_move));
    findings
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
        let service = volume.labels.iter().find_map(|it| it.strip_prefix("holdfast.service="));
        let text = format!("{} ({percent}% of {} MiB)", name(volume), volume.size);
        groups.entry((severity, service)).or_default().push(text);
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
            None => "delete data that you no longer need, or stop their tasks, add disk to their \
                     reservations and grow them: holdfast volume grow; see all: holdfast volume \
                     list --sort-by use%"
                .to_owned(),
        };
        let subject = service.map_or(Subject::Volumes, |name| Subject::Service(name.to_owned()));
        Some(Finding::new(severity, Kind::VolumeFull, subject, message, advice))
    });
    findings.collect()
}

fn failed_resize(FailedResize { agent_id, role, id, reason }: &FailedResize) -> Finding {
    let message = format!("the resize of volume {}/{role}/{id} failed: {reason}", short(agent_id));
    let advice =
        "it keeps its size and data; remove the cause on the agent, or choose another size";
    let subject = Subject::Agent(agent_id.clone());
    Finding::new(Severity::Warning, Kind::ResizeFailed, subject, message, advice)
}

fn blocked_move(job: &MoveStatus) -> Option<Finding> {
    let reason = job.reason.as_ref().filter(|_| job.ended_at.is_none())?;
    let (id, what) = (job.move_id, job.instance.clone().unwrap_or_else(|| job.volumes.join(", ")));
    let message = format!("move {id} of {what} to agent {} is blocked: {reason}", short(&job.to));
    let advice =
        format!("remove the cause, or cancel it, which keeps the data: holdfast move cancel {id}");
    // A stopped instance stays down until the move ends.
    let severity = if job.stopped_at.is_some() { Severity::Problem } else { Severity::Warning };
    let subject = Subject::Agent(job.from.clone());
    Some(Finding::new(severity, Kind::MoveBlocked, subject, message, advice))
}
