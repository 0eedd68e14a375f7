//! Reports an unfinished restore and the masters' alarms. An alarm records an event, so it is a
//! note. Whatever still needs an operator has a finding of its own.
//!
//! The masters list an alarm about an agent's differences until that agent is in sync. Alarms from
//! before they recorded times stay listed until the upgrade is finished.

use std::collections::BTreeSet;

use schema::{Action, RemedyTopic};

use super::{NAMED_MAX, manual};
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

const WENT_BACK: &str = "an agent is ahead of the masters, which seem to have gone back in time";

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let (found, mut seen) = (&survey.diagnostics, BTreeSet::new());
    let mut all = Vec::from_iter(found.restore_open.then(|| unfinished_restore(survey)));
    all.extend(found.deletions_paused.then(paused_deletions));
    all.extend(found.alarms.iter().filter(|it| seen.insert(*it)).take(NAMED_MAX).map(|text| {
        let step = manual("check that its cause is resolved; the masters' logs have all alarms");
        Finding::new(Severity::Note, Kind::Alarm, Subject::Masters, format!("alarm: {text}"), step)
    }));
    all
}

fn unfinished_restore(survey: &Survey) -> Finding {
    let message = if survey.diagnostics.rollback_claimed {
        format!("{WENT_BACK}; they have opened a restore, so deletions wait")
    } else {
        "the restore of the masters is not finished, so deletions and some starts wait".to_owned()
    };
    let steps = survey.steps(RemedyTopic::Restore, &[""]);
    let steps = steps.unwrap_or_else(|| Action::RestoreStatus.step("see what waits").into());
    Finding::new(Severity::Warning, Kind::RestoreUnfinished, Subject::Masters, message, steps)
}

fn paused_deletions() -> Finding {
    let message = format!("{WENT_BACK}; deletions wait, but only until the next election");
    let step = manual(
        "take the volumes that you need out of the trash, and check purges and leases; then run \
         `holdfast upgrade finish`, and restart the leader",
    );
    Finding::new(Severity::Warning, Kind::DeletionsPaused, Subject::Masters, message, step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_notes_and_held_deletions_are_warnings() {
        let mut survey = Survey::default();
        survey.diagnostics.alarms = "a a b c d e f".split(' ').map(str::to_owned).collect();
        let notes = all(&survey);
        assert!(notes.iter().all(|it| it.severity == Severity::Note));
        assert_eq!((notes.len(), notes[1].message.as_str()), (NAMED_MAX, "alarm: b"));
        let found = &mut survey.diagnostics;
        (found.restore_open, found.rollback_claimed, found.deletions_paused) = (true, true, true);
        for finding in &all(&survey)[..2] {
            assert!(finding.severity == Severity::Warning && finding.message.contains(WENT_BACK));
        }
    }
}
