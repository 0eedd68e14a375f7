//! Reports a timer that has stopped succeeding. No step is a command for scripts, because only an
//! operator knows whether it should still run.

use schema::{TimerStatus, rounded_duration};

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};

pub(super) fn stopped(timer: &TimerStatus, now: f64) -> Finding {
    let TimerStatus { principal, unit, file, .. } = timer;
    let host = timer.host.as_deref().unwrap_or_default();
    let (state, repair) = if let Some(problem) = timer.problem.as_ref().filter(|_| timer.cut_off) {
        let repair = format!(
            "run `holdfast principal rotate {principal} --file {file}`, and copy that file to \
             /etc/holdfast on every host that has this timer"
        );
        (format!("cannot connect: it {problem}"), repair)
    } else {
        let age = timer.succeeded_at.map(|at| rounded_duration(now - at));
        let state = age.map(|it| format!("has not succeeded for {it}"));
        let repair = format!(
            "read `journalctl -u {unit}` there, or raise the unit's OVERDUE_AFTER if it runs less \
             often"
        );
        (state.unwrap_or_else(|| "has never succeeded".to_owned()), repair)
    };
    let advice = format!(
        "{repair}; if it was stopped on purpose, run `holdfast timer retire {principal} --host \
         {host}`"
    );
    let message = format!("the timer {unit} on {host} {state}");
    Finding::new(Severity::Warning, Kind::TimerStopped, Subject::Masters, message, manual(advice))
}
