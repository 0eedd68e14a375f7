//! Checks agents, their disks and their drains.

use std::collections::BTreeMap;

use schema::{AgentRow, Diagnostics, DrainState, DrainStatus};

use super::{NAMED_MAX, fullness, listed, short, volumes};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let mut findings = states(survey);
    findings.extend(disks(&survey.diagnostics));
    findings.extend(survey.drains.iter().filter_map(drain));
    findings
}

fn states(survey: &Survey) -> Vec<Finding> {
    let absent = survey.absent_agents.iter();
    let displaced: BTreeMap<_, _> =
        absent.filter_map(|it| Some((&it.id, it.displaced_by.as_ref()?))).collect();
    let pairs = displaced.iter().map(|(old, new)| format!("{} (now {})", short(old), short(new)));
    let named = |matches: fn(&AgentRow) -> bool| {
        let matching =
            survey.agents.iter().filter(|it| matches(it) && !displaced.contains_key(&it.id));
        let ids: Vec<&str> = matching.map(|agent| short(&agent.id)).collect();
        let names = listed(ids.iter().take(NAMED_MAX))?;
        let more = ids.len().saturating_sub(NAMED_MAX);
        Some(if more > 0 { format!("{names} and {more} more") } else { names })
    };
    let problem = |kind, message, advice: &str| {
        Finding::new(Severity::Problem, kind, Subject::Agents, message, advice)
    };
    let found = [
        listed(pairs).map(|names| {
            let message =
                format!("agents whose host started with an empty work directory: {names}");
            let advice = "its data disk may not be mounted: stop the agent there, mount the disk \
                          of its --work-dir, and start it again; if that disk is lost, see \"An \
                          empty work directory\" in docs/agents.md";
            problem(Kind::AgentAbsent, message, advice)
        }),
        named(|it| !it.connected && it.state != "unregistered").map(|names| {
            let advice = "start them; to remove one permanently, which loses the data of all its \
                          volumes: holdfast agent gone";
            problem(Kind::AgentAbsent, format!("agents that are not connected: {names}"), advice)
        }),
        named(|it| it.state == "inconsistent").map(|names| {
            let message = format!("agents whose disks differ from the masters' state: {names}");
            let advice = "inspect and resolve the differences: holdfast agent reconcile; \
                          forgetting or recreating a missing volume gives up its data";
            problem(Kind::AgentInconsistent, message, advice)
        }),
        named(|it| it.unavailable_volumes > 0).map(|names| {
            let which = listed(survey.unavailable_volumes.iter().map(volumes::name));
            let which = which.map(|it| format!(" ({it})")).unwrap_or_default();
            let message = format!("agents that cannot use some of their volumes: {names}{which}");
            let advice = "mount the missing disk or repair the damaged image; the agent's log has \
                          the cause; see which volumes: holdfast agent inspect";
            problem(Kind::VolumeUnavailable, message, advice)
        }),
        (survey.agents_omitted > 0).then(|| {
            let message = format!("{} further agents need attention", survey.agents_omitted);
            problem(Kind::Unchecked, message, "see all: holdfast agent list")
        }),
    ];
    found.into_iter().flatten().collect()
}

fn disks(found: &Diagnostics) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (severity, state) in [(Severity::Problem, "full"), (Severity::Warning, "nearly full")] {
        let names = found.disks.iter().filter_map(|disk| {
            let percent = disk.used_percent.filter(|it| fullness(*it) == Some(severity))?;
            Some(format!("{} {} ({percent}%)", short(&disk.agent_id), disk.path))
        });
        findings.extend(listed(names).map(|names| {
            let message = format!("agents whose disks are {state}: {names}");
            let advice = "a full disk fails writes and new tasks: enlarge it, or look for large \
                          sandboxes and for volumes over their size";
            Finding::new(severity, Kind::AgentDiskFull, Subject::Agents, message, advice)
        }));
    }
    let unchecked = |what: String, advice: &str| {
        let message = format!("could not check {what}");
        Finding::new(Severity::Warning, Kind::Unchecked, Subject::Agents, message, advice)
    };
    let unmeasured = found.disks.iter().filter(|disk| disk.used_percent.is_none());
    let unmeasured = listed(unmeasured.map(|it| format!("{} {}", short(&it.agent_id), it.path)));
    findings.extend(unmeasured.map(|names| {
        unchecked(format!("these disks: {names}"), "check that they are mounted and readable")
    }));
    findings.extend(listed(found.unreported_agents.iter().map(|id| short(id))).map(|names| {
        let advice = "upgrade them; if they are current, look for a disk that hangs";
        unchecked(format!("the disks and certificates of these agents: {names}"), advice)
    }));
    findings
}

fn drain(drain: &DrainStatus) -> Option<Finding> {
    let (state, advice) = match drain.state {
        DrainState::Moving | DrainState::Stopping if drain.blocked => {
            ("is blocked", "keep the agent running; the drain continues once the cause is removed")
        }
        DrainState::Failed => {
            ("has failed", "keep the agent running; remove the cause and drain it again")
        }
        _ => return None,
    };
    let reason = drain.reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
    let message = format!("the drain of agent {} {state}{reason}", short(&drain.agent_id));
    let subject = Subject::Agent(drain.agent_id.clone());
    Some(Finding::new(Severity::Warning, Kind::DrainBlocked, subject, message, advice))
}
