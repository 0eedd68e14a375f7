//! Parses the commands of drills and elections.
//!
//! ```text
//! drill NUMBER start|renew|end|expire · drill NUMBER isolate|transfer TERM
//! result NUMBER passed MILLISECONDS · result NUMBER failed|skipped REASON
//! drill-every SECONDS|off · plan TERM stop|none
//! drills · elections         a summary, and the last three
//! ```

use std::time::Duration;

use master_state::cluster::drill_log::DrillRecord;
use master_state::values::{DrillCommand, DrillLogCommand, DrillOutcome, DrillStep, ElectionCause};
use master_state::{CommandKind, State};
use resources::types::id::Term;

use super::Line;

pub(crate) fn kind(line: &Line<'_>) -> Option<CommandKind> {
    let id = || line.words[1].parse::<u32>().unwrap();
    let term = |word: &str| Term(word.parse().unwrap());
    let step = |step| CommandKind::Drill(DrillCommand { id: id(), step });
    let report = |outcome, failover| {
        CommandKind::DrillLog(DrillLogCommand::Report { id: id(), outcome, failover })
    };
    let plan = |cause| CommandKind::PlanElection { term: term(line.words[1]), cause };
    Some(match line.words[..] {
        ["drill", _, "start"] => step(DrillStep::Start),
        ["drill", _, "renew"] => step(DrillStep::Renew),
        ["drill", _, "end"] => step(DrillStep::End),
        ["drill", _, "expire"] => step(DrillStep::Expire),
        ["drill", _, "transfer", it] => step(DrillStep::Transfer(term(it))),
        ["drill", _, "isolate", it] => step(DrillStep::Isolate(term(it), Duration::from_secs(5))),
        ["result", _, "passed", ms] => {
            report(DrillOutcome::Passed, Some(Duration::from_millis(ms.parse().unwrap())))
        }
        ["result", _, "failed", reason] => report(DrillOutcome::Failed(reason.into()), None),
        ["result", _, "skipped", reason] => report(DrillOutcome::Skipped(reason.into()), None),
        ["drill-every", seconds] => {
            let interval = seconds.parse().ok().map(Duration::from_secs);
            CommandKind::DrillLog(DrillLogCommand::Schedule(interval))
        }
        ["plan", _, "stop"] => plan(ElectionCause::Stop),
        ["plan", _, "none"] => plan(ElectionCause::Unplanned),
        _ => return None,
    })
}

pub(crate) fn list_drills(state: &State) -> Vec<String> {
    let log = state.drill_log();
    let [passed, failing] = [log.last_passed(), log.failing()].map(|it| it.map(|it| it.id));
    let overdue = log.overdue_at().map_or("never".to_owned(), |at| at.to_string());
    let kept = log.recent().count();
    let summary = format!("{kept} kept, passed {passed:?}, failing {failing:?}, overdue {overdue}");
    let last = log.recent().take(3).map(|record| {
        let DrillRecord { id, at, outcome, failover, elections, .. } = record;
        format!("drill {id}: {outcome:?} at {at}, {elections} elections, failover {failover:?}")
    });
    std::iter::once(summary).chain(last).collect()
}

pub(crate) fn list_elections(state: &State) -> Vec<String> {
    let log = state.elections();
    let summary = format!("{} kept, {} unplanned", log.recent().count(), log.unplanned());
    let last = log.recent().take(3).map(|it| format!("term {}: {:?}", it.term, it.cause));
    std::iter::once(summary).chain(last).collect()
}
