//! Reports the agents that do not serve, as the leader classifies them, and those that it refuses.

use std::collections::BTreeMap;

use schema::{
    Absence, AbsenceCause, AbsenceKind, Action, RefusedAgent, RemedyTopic, rounded_duration,
};

use super::{NAMED_MAX, listed, manual, short};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

/// The age in seconds up to which a refusal shows that the agent still runs and retries.
const REFUSAL_AGE_MAX: f64 = 60.0;

pub(super) fn all(survey: &Survey, now: f64) -> Vec<Finding> {
    // A host that has started as another agent has a finding of its own.
    let is_displaced =
        |id: &str| survey.absent_agents.iter().any(|it| it.id == id && it.displaced_by.is_some());
    let all = survey.diagnostics.absences.iter().flatten();
    let (refused, mut all): (Vec<_>, Vec<_>) =
        all.filter(|it| !is_displaced(&it.agent_id)).partition(|it| {
            refusal(survey, it).is_some_and(|it| !it.by_address && it.seconds <= REFUSAL_AGE_MAX)
        });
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
    refusals(survey, &refused).chain(findings).collect()
}

fn refusal<'a>(survey: &'a Survey, absence: &Absence) -> Option<&'a RefusedAgent> {
    survey.diagnostics.refused_agents.iter().find(|it| it.agent_id == absence.agent_id)
}

/// Returns one finding for each reason.
fn refusals(survey: &Survey, refused: &[&Absence]) -> impl Iterator<Item = Finding> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for (absence, found) in refused.iter().filter_map(|it| Some((it, refusal(survey, it)?))) {
        let name = format!("{} ({})", short(&absence.agent_id), absence.hostname);
        by_reason.entry(&found.reason).or_default().push(name);
    }
    by_reason.into_iter().take(NAMED_MAX).filter_map(|(reason, names)| {
        let names = listed(names.into_iter())?;
        let message = format!("agents that run, but that the leader refuses: {names}: {reason}");
        let step = manual(
            "remove that cause, on the agent or in the masters' settings (`holdfast settings \
             list`); start the agent again if it has exited",
        );
        Some(Finding::new(Severity::Problem, Kind::AgentRefused, Subject::Agents, message, step))
    })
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
        refusal(survey, absence).map(|it| {
            let who = if it.by_address { "a connection from its address" } else { "it" };
            format!("{who} was refused {} ago ({})", rounded_duration(it.seconds), it.reason)
        }),
    ];
    Vec::from_iter(clauses.into_iter().flatten()).join(", ")
}
