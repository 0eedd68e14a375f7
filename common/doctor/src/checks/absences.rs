//! Reports the agents that do not serve, as the leader classifies them.

use schema::{Absence, AbsenceCause, AbsenceKind, Action, RemedyTopic, rounded_duration};

use super::{NAMED_MAX, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey, now: f64) -> Vec<Finding> {
    // A host that has started as another agent has a finding of its own.
    let is_displaced =
        |id: &str| survey.absent_agents.iter().any(|it| it.id == id && it.displaced_by.is_some());
    let all = survey.diagnostics.absences.iter().flatten();
    let mut all = Vec::from_iter(all.filter(|it| !is_displaced(&it.agent_id)));
    all.sort_by_key(|it| it.kind != AbsenceKind::Lost);
    let groups = [
        (Severity::Problem, Kind::AgentAbsent, "are not connected"),
        (Severity::Warning, Kind::AgentOutOfService, "are shut down"),
        (Severity::Note, Kind::AgentOutOfService, "are out of service"),
    ];
    let findings = groups.into_iter().filter_map(|(severity, kind, state)| {
        let mut own = Vec::from_iter(all.iter().filter(|it| severity_of(survey, it) == severity));
        own.first()?;
        let has_more = !own.split_off(own.len().min(NAMED_MAX)).is_empty();
        let names = Vec::from_iter(own.iter().map(|it| describe(survey, it, now))).join("; ");
        let more = if has_more { "; and more" } else { "" };
        let ids = Vec::from_iter(own.iter().map(|it| it.agent_id.as_str()));
        let steps = survey.steps(RemedyTopic::AbsentAgent, &ids);
        let steps = steps.unwrap_or_else(|| Action::ListAgents.step("see all").into());
        let message = format!("agents that {state}: {names}{more}");
        Some(Finding::new(severity, kind, Subject::Agents, message, steps))
    });
    findings.collect()
}

fn only_copies<'a>(survey: &'a Survey, absence: &Absence) -> Option<&'a str> {
    let own = survey.remedies(RemedyTopic::AbsentAgent).find(|it| it.subject == absence.agent_id);
    own.map(|it| it.detail.as_str()).filter(|it| !it.is_empty())
}

fn severity_of(survey: &Survey, absence: &Absence) -> Severity {
    match absence.cause {
        AbsenceCause::Disconnected => Severity::Problem,
        // A drain does not say that the machine will be off, as a maintenance does.
        AbsenceCause::Drain if !absence.connected && only_copies(survey, absence).is_some() => {
            Severity::Problem
        }
        AbsenceCause::Shutdown if only_copies(survey, absence).is_some() => Severity::Warning,
        AbsenceCause::Shutdown | AbsenceCause::Maintenance | AbsenceCause::Drain => Severity::Note,
    }
}

fn describe(survey: &Survey, absence: &Absence, now: f64) -> String {
    let is_cut_off = absence.cause == AbsenceCause::Drain && !absence.connected;
    let clauses = [
        Some(format!("{} ({})", short(&absence.agent_id), absence.hostname)),
        Some(absence.describe(now)),
        is_cut_off.then(|| "not connected".to_owned()),
        absence.lost_in.map(|it| format!("awaited for another {}", rounded_duration(it))),
        only_copies(survey, absence).map(|it| format!("with the only copy of {it}")),
    ];
    Vec::from_iter(clauses.into_iter().flatten()).join(", ")
}
