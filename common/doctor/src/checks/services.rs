//! Checks services and their instances.

use schema::{InstanceState, InstanceStatus, ServiceState, ServiceStatus, UnauthorizedService};

use super::listed;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// Maximum number of findings about single services.
const FINDINGS_MAX: usize = 20;
/// The number of failures in a row that make a crash loop.
const FAILURES_MIN: u32 = 3;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let (services, found) = (survey.services.as_deref().unwrap_or_default(), &survey.diagnostics);
    let mut findings: Vec<Finding> = services.iter().filter_map(availability).collect();
    findings.extend(services.iter().filter_map(|it| crash_loop(it, &found.crashing_instances)));
    findings.extend(found.unauthorized_services.iter().map(unauthorized));
    findings.sort_by_key(|finding| (finding.severity, finding.kind != Kind::ServiceDown));
    let rest = findings.split_off(findings.len().min(FINDINGS_MAX));
    findings.extend(rest.first().map(|worst| {
        let message = format!("{} further findings about services", rest.len());
        let advice = "see all: holdfast service list";
        Finding::new(worst.severity, worst.kind, Subject::Services, message, advice)
    }));
    findings.extend(listed(found.undefined_services.iter()).map(|names| {
        let message = format!("services that have reservations but no definition: {names}");
        let advice =
            "they may be newer than a restored backup; apply their files: holdfast service apply";
        Finding::new(Severity::Problem, Kind::ServiceUndefined, Subject::Services, message, advice)
    }));
    // During a restore, `restore status` lists the copies.
    let ambiguous = listed(found.ambiguous_instances.iter()).filter(|_| !found.restore_open);
    findings.extend(ambiguous.map(|names| {
        let message = format!("instances with two copies of a volume: {names}");
        let advice = "put the outdated copy in the trash: holdfast volume destroy --grace 24h";
        Finding::new(Severity::Warning, Kind::VolumeAmbiguous, Subject::Volumes, message, advice)
    }));
    findings.extend(hidden(survey));
    findings
}

const fn is_down(service: &ServiceStatus) -> bool {
    service.desired > 0 && service.ready == 0 && !service.stopped
}

/// A new leader does not know the health of an instance until its agent has registered.
fn is_reconnecting(instance: &InstanceStatus) -> bool {
    instance.state == InstanceState::Running
        && instance.reason.as_ref().is_some_and(|it| it.ends_with(InstanceStatus::RECONNECTING))
}

fn availability(service: &ServiceStatus) -> Option<Finding> {
    let ServiceStatus { name, ready, desired, instances, .. } = service;
    let (severity, kind, state) = match service.state {
        _ if service.stopped => (Severity::Note, Kind::ServiceNotReady, "is stopped"),
        ServiceState::Ready => return None,
        ServiceState::Degraded if service.settled && ready * 2 > *desired as usize => {
            (Severity::Warning, Kind::ServiceNotReady, "has stopped instances")
        }
        ServiceState::Deploying | ServiceState::Updating
            if instances.iter().any(is_reconnecting) =>
        {
            (Severity::Warning, Kind::Unchecked, "cannot be checked yet")
        }
        _ if is_down(service) => (Severity::Problem, Kind::ServiceDown, "is down"),
        ServiceState::Degraded => (Severity::Problem, Kind::ServiceNotReady, "is degraded"),
        ServiceState::Halted => (Severity::Problem, Kind::ServiceNotReady, "has a halted update"),
        // Without a majority, a replicated database takes no writes.
        _ if ready * 2 < *desired as usize => {
            (Severity::Problem, Kind::ServiceNotReady, "lacks most of its instances")
        }
        ServiceState::Deploying => (Severity::Warning, Kind::ServiceNotReady, "is not ready"),
        ServiceState::Updating => (Severity::Warning, Kind::ServiceNotReady, "is updating"),
        ServiceState::Deleting => (Severity::Note, Kind::ServiceNotReady, "is being deleted"),
    };
    let reason = service.reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
    let message = format!("service {name} {state} ({ready} of {desired} healthy){reason}");
    let mut advice = format!("see each instance: holdfast service inspect {name}");
    // Masters of earlier releases suggest this command without a warning.
    if reason.contains("service replace") && !service.definition.volumes.is_empty() {
        advice.push_str("; replacing an instance loses its data, as it starts with empty volumes");
    }
    Some(Finding::new(severity, kind, Subject::Service(name.clone()), message, advice))
}

fn crash_loop(service: &ServiceStatus, known: &[String]) -> Option<Finding> {
    let is_crashing =
        |it: &&InstanceStatus| it.failures >= FAILURES_MIN || known.contains(&it.name);
    let crashing: Vec<&InstanceStatus> = service.instances.iter().filter(is_crashing).collect();
    let (first, names) = (crashing.first()?, listed(crashing.iter().map(|it| &it.name))?);
    let exit = first.last_exit.as_ref();
    let cause = exit.map(|it| format!(" ({})", it.message)).unwrap_or_default();
    let message =
        format!("service {} has instances that keep exiting: {names}{cause}", service.name);
    let task = exit.map_or(&first.name, |it| &it.task_id);
    let advice = format!("read the output of the last run: holdfast task logs {task}");
    let subject = Subject::Service(service.name.clone());
    Some(Finding::new(Severity::Problem, Kind::CrashLoop, subject, message, advice))
}

fn unauthorized(UnauthorizedService { name, reason }: &UnauthorizedService) -> Finding {
    let message = format!("service {name} cannot restart its instances: {reason}");
    let advice = "restore that rule, or apply the service's file as a principal who may run it: \
                  holdfast service apply";
    let subject = Subject::Service(name.clone());
    Finding::new(Severity::Problem, Kind::ServiceUnauthorized, subject, message, advice)
}

/// Reports on the services that the caller cannot read, of which the leader gives only counts.
fn hidden(survey: &Survey) -> Option<Finding> {
    let (count, all_down) = (survey.diagnostics.services_hidden, survey.diagnostics.services_down);
    let seen_down = survey.services.iter().flatten().filter(|it| is_down(it)).count();
    let down = all_down.saturating_sub(seen_down);
    let (severity, kind, message) = if down > 0 && (count > 0 || survey.services.is_none()) {
        let message = format!("services that are down, and that you cannot view: {down}");
        (Severity::Problem, Kind::ServiceDown, message)
    } else if count > 0 {
        let message = format!("could not check the services that you may not view: {count}");
        (Severity::Warning, Kind::Unchecked, message)
    } else {
        return None;
    };
    let advice = "use a principal who may view them";
    Some(Finding::new(severity, kind, Subject::Services, message, advice))
}
