//! The checks: pure functions from a survey to findings.
//!
//! - `reach.rs`: masters that give no status, and a missing leader
//! - `masters.rs`: consensus, and the masters' disks and clocks
//! - `damage.rs`: damaged files of running masters
//! - `space.rs`: full disks that stop the calls that add data
//! - `rivals.rs`: the masters of another incarnation
//! - `upgrades.rs`: an unfinished upgrade, and agents on an earlier release
//! - `progress.rs`: stalled masters, and a leader that does not commit
//! - `fitness.rs`: whether each master could lead
//! - `certificates.rs`: the certificates of masters and agents
//! - `credentials.rs`: hosts that accept retired secrets or authorities
//! - `secrets.rs`: the masters' keys for secrets
//! - `settings.rs`: settings that differ between masters, or that hosts do not use yet
//! - `alarms.rs`: the masters' alarms, unfinished restores, and masters that went back in time
//! - `drills.rs`: failed and overdue drills
//! - `absences.rs`: agents that do not serve, or that the leader refuses
//! - `healing.rs`: the refusals, failures, losses and repeated cycles of `holdfast heal`
//! - `timers.rs`: timers that have stopped succeeding
//! - `agents.rs`: agents, their disks and their drains
//! - `hardware.rs`: machines that have less than is reserved
//! - `returns.rs`: gone agents that have started again
//! - `volumes.rs`: volumes, their resizes and their moves
//! - `services.rs`: services and their instances
//! - `frameworks.rs`: frameworks that are stuck
//! - `backups.rs`: the backups of instances
//! - `teams.rs`: the confinement of teams, and quota

mod absences;
mod agents;
mod alarms;
pub(crate) mod backups;
mod certificates;
mod credentials;
mod damage;
mod drills;
mod fitness;
pub(crate) mod frameworks;
mod hardware;
mod healing;
mod masters;
mod progress;
pub(crate) mod reach;
mod returns;
mod rivals;
mod secrets;
mod services;
mod settings;
mod space;
mod teams;
mod timers;
mod upgrades;
mod volumes;

use schema::{Action, Step};

use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::{ReadError, Survey};

/// Maximum number of agents, volumes or instances named in a finding.
const NAMED_MAX: usize = 5;

/// Runs all checks at the Unix time `now`. The most urgent findings come first.
#[must_use]
pub fn examine(survey: &Survey, now: f64) -> Vec<Finding> {
    let mut findings = rivals::all(survey);
    if rivals::has_conceded(survey) {
        return findings;
    }
    findings.extend(space::exhausted(survey));
    findings.extend(progress::all(survey));
    findings.extend(damage::all(survey));
    findings.extend(reach::all(survey));
    findings.extend(masters::all(survey));
    findings.extend(upgrades::unfinished(survey));
    findings.extend(upgrades::outdated(&survey.diagnostics.outdated_agents));
    findings.extend(certificates::all(survey, now));
    findings.extend(fitness::all(survey));
    findings.extend(secrets::all(survey));
    findings.extend(credentials::all(&survey.diagnostics.credentials));
    findings.extend(settings::all(survey));
    findings.extend(drills::all(survey));
    findings.extend(absences::all(survey, now));
    findings.extend(healing::all(survey, now));
    findings.extend(survey.diagnostics.stopped_timers.iter().map(|it| timers::stopped(it, now)));
    findings.extend(agents::all(survey));
    findings.extend(survey.diagnostics.shortfalls.iter().map(hardware::shortfall));
    findings.extend(survey.diagnostics.returned_agents.iter().map(returns::finding));
    findings.extend(volumes::all(survey));
    findings.extend(services::all(survey));
    findings.extend(survey.diagnostics.frameworks.iter().map(frameworks::finding));
    findings.extend(backups::all(survey, now));
    findings.extend(teams::all(survey));
    findings.extend(alarms::all(survey));
    findings.extend(survey.gaps.iter().map(gap));
    findings.sort_by_key(|finding| finding.severity);
    findings
}

/// Returns a step that has no exact command.
fn manual(text: impl Into<String>) -> Step {
    Action::Manual.step(text)
}

fn gap((subject, what, error): &(Subject, String, ReadError)) -> Finding {
    let (severity, reason, advice) = match error {
        ReadError::Unsupported => {
            (Severity::Warning, "the master runs an earlier release", "upgrade the masters")
        }
        ReadError::Denied => {
            (Severity::Warning, "access is denied", "use a principal who may view them")
        }
        ReadError::Failed(reason) => {
            (Severity::Problem, reason.as_str(), "retry, then check the master's log")
        }
    };
    let message = format!("could not check {what}: {reason}");
    Finding::new(severity, Kind::Unchecked, subject.clone(), message, manual(advice))
}

/// Rates the usage of a volume or disk. ext4 refuses large writes a few percent before 100.
const fn fullness(percent: u64) -> Option<Severity> {
    match percent {
        95.. => Some(Severity::Problem),
        90.. => Some(Severity::Warning),
        _ => None,
    }
}

/// Returns the id suffix that commands accept.
fn short(id: &str) -> &str {
    id.rsplit('-').next().unwrap_or(id)
}

/// Returns an agent's short id, with its host if the leader has sent that.
fn with_host(found: &schema::Diagnostics, id: &str) -> String {
    let host = found.hostnames.get(id).map(|it| format!(" ({it})"));
    format!("{}{}", short(id), host.unwrap_or_default())
}

/// Joins the first names, if there are any. The rest is not counted, since the input may be cut.
fn listed(mut names: impl Iterator<Item = impl ToString>) -> Option<String> {
    let first: Vec<String> = names.by_ref().take(NAMED_MAX).map(|it| it.to_string()).collect();
    let more = if names.next().is_some() { " and more" } else { "" };
    (!first.is_empty()).then(|| format!("{}{more}", first.join(", ")))
}
