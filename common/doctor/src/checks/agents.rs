//! Checks agents, their disks and their drains.

use std::collections::BTreeMap;

use schema::{Action, AgentRow, Diagnostics, DrainState, DrainStatus, RemedyTopic, Steps};

use super::{NAMED_MAX, fullness, listed, manual, short, volumes, with_host};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::{Survey, merged};

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let mut findings = states(survey);
    findings.extend(disks(&survey.diagnostics));
    findings.extend(failed_disks(&survey.diagnostics));
    findings.extend(read_only_disks(&survey.diagnostics));
    findings.extend(deactivated(&survey.diagnostics));
    findings.extend(hung_disks(survey));
    findings.extend(clocks(survey));
    findings.extend(survey.drains.iter().filter_map(|it| drain(survey, it)));
    findings
}

fn problem(kind: Kind, message: String, steps: impl Into<Steps>) -> Finding {
    Finding::new(Severity::Problem, kind, Subject::Agents, message, steps)
}

fn states(survey: &Survey) -> Vec<Finding> {
    let absent = survey.absent_agents.iter();
    let displaced: BTreeMap<_, _> =
        absent.filter_map(|it| Some((it.id.as_str(), it.displaced_by.as_ref()?))).collect();
    let pairs = displaced.iter().map(|(old, new)| format!("{} (now {})", short(old), short(new)));
    let named = |matches: fn(&AgentRow) -> bool| {
        let ids = survey.agents.iter().filter(|it| matches(it)).map(|it| it.id.as_str());
        let mut ids: Vec<&str> = ids.filter(|id| !displaced.contains_key(id)).collect();
        let more = ids.split_off(ids.len().min(NAMED_MAX)).len();
        let names = listed(ids.iter().map(|id| with_host(&survey.diagnostics, id)))?;
        Some((if more > 0 { format!("{names} and {more} more") } else { names }, ids))
    };
    // Without the leader's knowledge, only the step that cannot lose data is advised.
    let each = |ids: &[&str], action: fn(String) -> Action, text: &str| -> Steps {
        ids.iter()
            .map(|id| action((*id).to_owned()).step(format!("{text} {}", short(id))))
            .collect()
    };
    let mount = |ids: &[&str]| each(ids, |agent| Action::MountDisk { agent }, "mount the disk of");
    // Masters of earlier releases do not classify absences.
    let unclassified = named(|it| !it.connected && it.state != "unregistered")
        .filter(|_| survey.diagnostics.absences.is_none());
    let found = [
        listed(pairs).map(|names| {
            let message =
                format!("agents whose host started with an empty work directory: {names}");
            let ids: Vec<&str> = displaced.keys().copied().take(NAMED_MAX).collect();
            let steps = survey.steps(RemedyTopic::AbsentAgent, &ids);
            problem(Kind::AgentAbsent, message, steps.unwrap_or_else(|| mount(&ids)))
        }),
        unclassified.map(|(names, ids)| {
            let start = || each(&ids, |agent| Action::StartAgent { agent }, "start agent");
            let steps = survey.steps(RemedyTopic::AbsentAgent, &ids).unwrap_or_else(start);
            problem(Kind::AgentAbsent, format!("agents that are not connected: {names}"), steps)
        }),
        named(|it| it.state == "inconsistent").map(|(names, ids)| {
            let message = format!("agents whose disks differ from the masters' state: {names}");
            let see = || each(&ids, |agent| Action::InspectAgent { agent }, "see the choices for");
            let steps = survey.steps(RemedyTopic::DifferingAgent, &ids).unwrap_or_else(see);
            problem(Kind::AgentInconsistent, message, steps)
        }),
        named(|it| it.unavailable_volumes > 0).map(|(names, ids)| {
            let lost = || survey.remedies(RemedyTopic::LostVolume);
            let which = lost().filter_map(|it| it.subject.split_once('/'));
            let which = which.map(|(agent, volume)| format!("{}/{volume}", short(agent)));
            let which = listed(which.chain(survey.unavailable_volumes.iter().map(volumes::name)));
            let which = which.map(|it| format!(" ({it})")).unwrap_or_default();
            let message = format!("agents that cannot use some of their volumes: {names}{which}");
            let steps = merged(lost().take(NAMED_MAX)).unwrap_or_else(|| mount(&ids));
            problem(Kind::VolumeUnavailable, message, steps)
        }),
        (survey.agents_omitted > 0).then(|| {
            let message = format!("{} further agents need attention", survey.agents_omitted);
            problem(Kind::Unchecked, message, Action::ListAgents.step("see all"))
        }),
    ];
    found.into_iter().flatten().collect()
}

fn clocks(survey: &Survey) -> Option<Finding> {
    let all = || survey.remedies(RemedyTopic::AgentClock);
    let names =
        listed(all().map(|it| {
            format!("{} is {}", with_host(&survey.diagnostics, &it.subject), it.detail)
        }))?;
    let message = format!("agents whose clock differs from the leader's: {names}");
    let finding = problem(Kind::AgentClock, message, merged(all().take(1))?);
    Some(Finding { severity: Severity::Warning, ..finding })
}

fn failed_disks(found: &Diagnostics) -> Option<Finding> {
    let all = &found.failed_disks;
    let names = all
        .iter()
        .map(|it| format!("{} {}: {}", with_host(found, &it.agent_id), it.path, it.error));
    let message = format!("disks that have failed: {}", listed(names)?);
    let steps: Steps = all.iter().take(NAMED_MAX).flat_map(|it| it.steps.clone()).collect();
    Some(problem(Kind::AgentDiskFailed, message, steps))
}

fn read_only_disks(found: &Diagnostics) -> Option<Finding> {
    let all = &found.read_only_disks;
    let names =
        listed(all.iter().map(|it| format!("{} {}", with_host(found, &it.subject), it.detail)))?;
    let message = format!("disks on which tasks cannot write: {names}");
    let steps = merged(all.iter().take(NAMED_MAX))?;
    Some(Finding::new(Severity::Note, Kind::AgentDiskReadOnly, Subject::Agents, message, steps))
}

fn deactivated(found: &Diagnostics) -> Option<Finding> {
    // The finding about an instance on the agent has the same advice, and more weight.
    let advised = || found.remedies.iter().flatten().flat_map(|it| it.steps.iter());
    let is_advised = |id: &String| {
        advised().any(|it| matches!(&it.action, Action::ReactivateAgent { agent } if agent == id))
    };
    let all = Vec::from_iter(found.deactivated_agents.iter().filter(|it| !is_advised(&it.subject)));
    let names = listed(all.iter().map(|it| format!("{} ({})", short(&it.subject), it.detail)))?;
    let message = format!("agents that are deactivated, and get no new tasks or volumes: {names}");
    let steps = merged(all.into_iter().take(NAMED_MAX))?;
    Some(Finding::new(Severity::Note, Kind::AgentDeactivated, Subject::Agents, message, steps))
}

fn hung_disks(survey: &Survey) -> Option<Finding> {
    let all = || survey.remedies(RemedyTopic::HungDisk);
    let names = listed(
        all().map(|it| format!("{} {}", with_host(&survey.diagnostics, &it.subject), it.detail)),
    )?;
    let message =
        format!("disks that did not complete writes at their agent's last report: {names}");
    Some(problem(Kind::AgentDiskHung, message, merged(all().take(NAMED_MAX))?))
}

fn disks(found: &Diagnostics) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (severity, state) in [(Severity::Problem, "full"), (Severity::Warning, "nearly full")] {
        let names = found.disks.iter().filter_map(|disk| {
            let percent = disk.used_percent.filter(|it| fullness(*it) == Some(severity))?;
            Some(format!("{} {} ({percent}%)", with_host(found, &disk.agent_id), disk.path))
        });
        findings.extend(listed(names).map(|names| {
            let message = format!("agents whose disks are {state}: {names}");
            let advice = "a full disk fails writes and new tasks: enlarge it, or look for large \
                          sandboxes and for volumes over their size";
            Finding::new(severity, Kind::AgentDiskFull, Subject::Agents, message, manual(advice))
        }));
    }
    let unchecked = |what: String, advice: &str| {
        let message = format!("could not check {what}");
        Finding::new(Severity::Warning, Kind::Unchecked, Subject::Agents, message, manual(advice))
    };
    let unmeasured = found.disks.iter().filter(|disk| disk.used_percent.is_none());
    let unmeasured =
        listed(unmeasured.map(|it| format!("{} {}", with_host(found, &it.agent_id), it.path)));
    findings.extend(unmeasured.map(|names| {
        unchecked(format!("these disks: {names}"), "check that they are mounted and readable")
    }));
    findings.extend(listed(found.unreported_agents.iter().map(|id| with_host(found, id))).map(
        |names| {
            let advice = "upgrade them; if they are current, look for a disk that hangs";
            unchecked(format!("the disks and certificates of these agents: {names}"), advice)
        },
    ));
    findings
}

fn drain(survey: &Survey, drain: &DrainStatus) -> Option<Finding> {
    let (state, steps) = match drain.state {
        DrainState::Moving | DrainState::Stopping if drain.blocked => {
            let text = "keep the agent running; the drain continues once the cause is removed";
            let steps = survey.steps(RemedyTopic::Drain, &[&drain.agent_id]);
            ("is blocked", steps.unwrap_or_else(|| manual(text).into()))
        }
        DrainState::Failed => {
            let again = manual("keep the agent running, remove the cause and drain it again");
            let dismiss = Action::CancelDrain { agent: drain.agent_id.clone() }.step("dismiss it");
            // Earlier releases keep a failed drain.
            let dismiss = survey.diagnostics.remedies.is_some().then_some(dismiss);
            ("has failed", [again].into_iter().chain(dismiss).collect())
        }
        _ => return None,
    };
    let reason = drain.reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
    let message = format!(
        "the drain of agent {} {state}{reason}",
        with_host(&survey.diagnostics, &drain.agent_id)
    );
    let subject = Subject::Agent(drain.agent_id.clone());
    Some(Finding::new(Severity::Warning, Kind::DrainBlocked, subject, message, steps))
}
