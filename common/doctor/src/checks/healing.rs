//! Reports the refusals, failures, losses, pause and repeated power cycles of `holdfast heal`.

use schema::rounded_duration;

use super::{listed, manual, with_host};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey, now: f64) -> Vec<Finding> {
    let found = &survey.diagnostics.healing;
    let pause = found.paused_until.map(|at| format!("{} remain", rounded_duration(at - now)));
    let rows = [
        (
            (Kind::HealingRefused, "is refused", found.refused.clone()),
            "remove the cause, or follow the other findings; the next run checks again",
        ),
        (
            (Kind::HealingFailed, "has failed", found.failed.clone()),
            "check the machine's power and controller, and follow the other findings; after a \
             failed power cycle, `holdfast heal --resume` allows another",
        ),
        (
            (Kind::HealingLostWrites, "has started a recovery", listed(found.losses.iter())),
            "unless it was cancelled, tell the service's owner, and keep the lost machine's disks, \
             which have the later writes; `holdfast heal --resume` dismisses this finding",
        ),
        ((Kind::HealingPaused, "is paused", pause), "`holdfast heal --resume` ends the pause"),
    ];
    let findings = rows.into_iter().filter_map(|((kind, state, detail), advice)| {
        let severity = if kind == Kind::HealingPaused { Severity::Note } else { Severity::Warning };
        let message = format!("healing {state}: {}", detail?);
        Some(Finding::new(severity, kind, Subject::Agents, message, manual(advice)))
    });
    let repeated = found.repeated_cycles.iter().map(|(id, count)| {
        let agent = with_host(&survey.diagnostics, id);
        let message = format!("agent {agent} has needed {count} power cycles within a week");
        let advice = "check the machine's memory, power supply and kernel log, or drain it; after \
                      the repair, `holdfast heal --resume` resets the count";
        let subject = Subject::Agent(id.clone());
        Finding::new(Severity::Warning, Kind::RepeatedPowerCycles, subject, message, manual(advice))
    });
    findings.chain(repeated).collect()
}
