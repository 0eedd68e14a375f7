//! Checks the results of live drills. The findings are warnings, so that a script which runs a
//! drill only after `doctor` has succeeded can still end them. No step is a command for scripts,
//! because a drill interrupts the cluster.

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let (drills, mut findings) = (&survey.drills, Vec::new());
    let mut warn = |kind, message: String, advice: &str| {
        let step = manual(advice);
        findings.push(Finding::new(Severity::Warning, kind, Subject::Masters, message, step));
    };
    if let Some(failed) = &drills.failing {
        let reason = failed.reason.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
        let message = format!("a drill failed, and none has passed since{reason}");
        let advice = "remove the cause that `holdfast drill results` shows, and run `holdfast \
                      drill live` again";
        warn(Kind::DrillFailed, message, advice);
    }
    if drills.overdue {
        let last = drills.results.first().filter(|it| it.outcome == schema::DrillOutcome::Skipped);
        let reason = last.and_then(|it| it.reason.as_ref());
        let reason = reason.map(|it| format!("; the last was skipped: {it}")).unwrap_or_default();
        let message = format!("a drill is overdue: none has passed on schedule{reason}");
        let advice = "run `holdfast drill live`, and read `journalctl -u holdfast-drill` on the \
                      host of the timer; if drills were stopped on purpose, run `holdfast drill \
                      schedule off`";
        warn(Kind::DrillOverdue, message, advice);
    }
    findings
}

#[cfg(test)]
mod tests {
    use schema::{DrillOutcome, DrillResult, build};

    use super::*;

    #[test]
    fn failed_and_overdue_drills_are_warnings() {
        let mut survey = Survey::default();
        let result = |outcome| build!(DrillResult { outcome, reason: Some("why".to_owned()) });
        survey.drills.results = vec![result(DrillOutcome::Skipped)];
        assert_eq!(all(&survey), []);
        (survey.drills.failing, survey.drills.overdue) = (Some(result(DrillOutcome::Failed)), true);
        let found = all(&survey);
        assert!(found.iter().map(|it| it.kind).eq([Kind::DrillFailed, Kind::DrillOverdue]));
        for Finding { severity, message, steps, .. } in found {
            assert!(severity == Severity::Warning && message.ends_with(": why"), "{message}");
            assert!(steps.iter().all(|it| it.argv.is_empty()));
        }
    }
}
