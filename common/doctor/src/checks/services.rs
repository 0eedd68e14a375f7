//! Checks services and their instances.

use schema::{
    Action, InstanceCause, InstanceState, InstanceStatus, RemedyTopic, ServiceState, ServiceStatus,
    Steps, UnauthorizedService,
};

use super::{listed, manual};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// Maximum number of findings about single services.
const FINDINGS_MAX: usize = 20;
/// The number of failures in a row that make a crash loop.
const FAILURES_MIN: u32 = 3;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let (services, found) = (survey.services.as_deref().unwrap_or_default(), &survey.diagnostics);
    let mut findings: Vec<Finding> =
        services.iter().filter_map(|it| availability(survey, it)).collect();
    findings.extend(services.iter().filter_map(primary));
    findings.extend(services.iter().filter_map(|it| at_risk(survey, it)));
    findings.extend(services.iter().filter_map(|it| failing_sidecar(survey, it)));
    findings.extend(services.iter().filter_map(|it| crash_loop(it, &found.crashing_instances)));
    findings.extend(found.unauthorized_services.iter().map(unauthorized));
    findings.sort_by_key(|finding| (finding.severity, finding.kind != Kind::ServiceDown));
    let rest = findings.split_off(findings.len().min(FINDINGS_MAX));
    findings.extend(rest.first().map(|worst| {
        let message = format!("{} further findings about services", rest.len());
        let advice = Action::ListServices.step("see all");
        Finding::new(worst.severity, worst.kind, Subject::Services, message, advice)
    }));
    findings.extend(listed(found.undefined_services.iter()).map(|names| {
        let message = format!("services that have reservations but no definition: {names}");
        let advice =
            "they may be newer than a restored backup; apply their files: holdfast service apply";
        Finding::new(
            Severity::Problem,
            Kind::ServiceUndefined,
            Subject::Services,
            message,
            manual(advice),
        )
    }));
    findings.extend(hidden(survey));
    findings
}

const fn is_down(service: &ServiceStatus) -> bool {
    service.desired > 0 && service.ready == 0 && !service.stopped
}

fn cause(survey: &Survey, instance: &InstanceStatus) -> Option<InstanceCause> {
    if survey.diagnostics.remedies.is_some() {
        return survey.diagnostics.causes.get(&instance.name).copied();
    }
    // Masters up to release 0.3.0 give the cause only in words.
    let is_reconnecting = instance.reason.as_ref()?.ends_with(InstanceStatus::RECONNECTING);
    is_reconnecting.then_some(InstanceCause::AgentReconnecting)
}

/// Returns the leader's steps for some instances of a service, and the command that shows them.
fn steps(survey: &Survey, service: &ServiceStatus, instances: &[&str]) -> Steps {
    let see = Action::InspectService { service: service.name.clone() }.step("see each instance");
    let known = survey.steps(RemedyTopic::Instance, instances).unwrap_or_default();
    known.iter().cloned().chain([see]).collect()
}

fn primary(service: &ServiceStatus) -> Option<Finding> {
    let name = &service.name;
    let (severity, cause, advice) = match &service.primaries.as_ref()?[..] {
        [] if service.ready > 0 => (
            Severity::Warning,
            "no instance passes the `primary` check".to_owned(),
            "if no election is under way, try the check with `holdfast task exec`, and read \
             the database's log",
        ),
        [] | [_] => return None,
        all => (
            Severity::Problem,
            format!("{} pass the `primary` check together", listed(all.iter())?),
            "with the database's own tools, find the one that has the writes to keep, and demote \
             the others",
        ),
    };
    let message = format!("primary.{name}.holdfast has no address: {cause}");
    let subject = Subject::Service(name.clone());
    Some(Finding::new(severity, Kind::NoPrimary, subject, message, manual(advice)))
}

fn at_risk(survey: &Survey, service: &ServiceStatus) -> Option<Finding> {
    let all = service.instances.iter();
    let all = all.filter(|it| cause(survey, it) == Some(InstanceCause::CannotRestart));
    let all: Vec<&str> = all.map(|it| it.name.as_str()).collect();
    let names = listed(all.iter())?;
    let message =
        format!("instances that would not restart, because their agent is deactivated: {names}");
    let (subject, steps) = (Subject::Service(service.name.clone()), steps(survey, service, &all));
    Some(Finding::new(Severity::Warning, Kind::InstanceAtRisk, subject, message, steps))
}

fn failing_sidecar(survey: &Survey, service: &ServiceStatus) -> Option<Finding> {
    let all = service.instances.iter();
    let all: Vec<_> =
        all.filter(|it| cause(survey, it) == Some(InstanceCause::SidecarFailing)).collect();
    let (first, names) = (all.first()?, listed(all.iter().map(|it| &it.name))?);
    let reason = first.reason.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
    let message = format!("instances with a sidecar that keeps failing: {names}{reason}");
    let advice =
        format!("read its output with `holdfast task logs {} --sidecar NAME --both`", first.name);
    let subject = Subject::Service(service.name.clone());
    Some(Finding::new(Severity::Warning, Kind::CrashLoop, subject, message, manual(&advice)))
}

fn availability(survey: &Survey, service: &ServiceStatus) -> Option<Finding> {
    let ServiceStatus { name, ready, desired, instances, .. } = service;
    // A new leader does not know the health of an instance until its agent has registered.
    let is_reconnecting = |it: &InstanceStatus| {
        it.state == InstanceState::Running
            && cause(survey, it) == Some(InstanceCause::AgentReconnecting)
    };
    let unhealthy: Vec<&InstanceStatus> = instances.iter().filter(|it| !it.healthy).collect();
    let is_restarting = !unhealthy.is_empty()
        && unhealthy.iter().all(|it| cause(survey, it) == Some(InstanceCause::Restarting));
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
        ServiceState::Deploying | ServiceState::Updating if is_restarting => {
            (Severity::Warning, Kind::ServiceNotReady, "is restarting")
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
    let names: Vec<&str> = unhealthy.iter().map(|it| it.name.as_str()).collect();
    let mut advice = steps(survey, service, &names).to_vec();
    // Masters of earlier releases suggest this command without a warning.
    if survey.diagnostics.remedies.is_none() && reason.contains("service replace") {
        let has_volumes = !service.definition.volumes.is_empty();
        advice.push(manual("replace the instance as a last resort").giving_up_data(has_volumes));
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
    // A dropped task has never started, so it has no log.
    let advice = match exit.filter(|it| it.state == "TASK_DROPPED") {
        Some(it) => {
            manual(format!("its task cannot start: remove the cause on agent {}", it.agent_id))
        }
        None => Action::TaskLogs { task: task.clone() }.step("read the output of the last run"),
    };
    let subject = Subject::Service(service.name.clone());
    Some(Finding::new(Severity::Problem, Kind::CrashLoop, subject, message, advice))
}

fn unauthorized(UnauthorizedService { name, reason }: &UnauthorizedService) -> Finding {
    let message = format!("service {name} cannot restart its instances: {reason}");
    let advice = "restore that rule or the team's user (holdfast team set), or apply the service's \
                  file as a principal who may run it: holdfast service apply";
    let subject = Subject::Service(name.clone());
    Finding::new(Severity::Problem, Kind::ServiceUnauthorized, subject, message, manual(advice))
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
    let advice = manual("use a principal who may view them");
    Some(Finding::new(severity, kind, Subject::Services, message, advice))
}
