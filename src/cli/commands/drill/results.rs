//! The results of live drills that the cluster keeps, and the interval at which it expects them.

use std::time::Duration;

use client::{Reply, Request};
use master::state::command::level;
use schema::{DrillOutcome, DrillResult, DrillResults, DrillSchedule, RecordDrill, build, routes};
use serde_json::json;

use super::progress;
use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::duration;
use crate::cli::output::{Output, cell, print_result, row, time};
use crate::exit::Failure;

/// Fails at once where a write would be repeated until its deadline.
async fn check_level(client: &mut Client) -> Result<(), Failure> {
    if client.get(routes::get_server()).await?.level >= level::DRILL_RESULTS {
        return Ok(());
    }
    let text = "the cluster keeps no results of drills until `holdfast upgrade finish`";
    Err(Failure::Refused(text.to_owned()))
}

pub(crate) async fn read(client: &mut Client) -> Result<Reply<DrillResults>, Failure> {
    check_level(client).await?;
    client.get(routes::list_drill_results()).await
}

async fn write(client: &mut Client, request: Request) -> Result<(), Failure> {
    check_level(client).await?;
    client.execute(request).await.map(drop)
}

/// Records a result. A failure is only a warning, so that the exit code stays the drill's own.
pub(super) async fn record(client: &mut Client, result: &RecordDrill) {
    if let Err(failure) = Box::pin(write(client, routes::record_drill(result).into())).await {
        progress(&format!("warning: the result was not recorded: {}", first_line(&failure)));
    }
}

/// Records why a drill has injected nothing.
pub(super) async fn record_skipped(client: &mut Client, id: u32, reason: &str) {
    let (outcome, reason) = (DrillOutcome::Skipped, Some(reason.to_owned()));
    record(client, &build!(RecordDrill { id, outcome, reason })).await;
}

pub(super) fn first_line(failure: &Failure) -> &str {
    failure.text().lines().next().unwrap_or_default()
}

/// Describes a drill that has caused a failover within `interval`, if there is one.
pub(super) async fn recent(client: &mut Client, interval: Duration) -> Option<String> {
    let all = read(client).await.inspect_err(|failure| {
        progress(&format!("warning: --min-interval is not checked: {}", first_line(failure)));
    });
    let last = all.ok()?.value.results.into_iter().find(|it| it.elections > 0)?;
    (time::now() - last.time < interval.as_secs_f64())
        .then(|| format!("drill {} caused failovers {} ago", last.id, time::age(last.time)))
}

pub(super) async fn list(
    client: &mut Client,
    output: Output,
    view: &ListFlags,
) -> Result<(), Failure> {
    let cells = |it: &DrillResult| {
        let (date, gap) = (time::date(it.time), cell(&it.failover_seconds.map(time::millis)));
        row![date, it.outcome, gap, cell(&it.principal), cell(&it.reason), it.id, it.elections]
    };
    let fetch = async |client: &mut Client| {
        let all = read(client).await?;
        let columns = "TIME, OUTCOME, FAILOVER, PRINCIPAL, REASON | ID, ELECTIONS";
        Ok(Listing::new(columns, all.results.iter().map(cells), all.json()["results"].clone()))
    };
    view.show(client, output, fetch).await
}

/// Parses the argument of `drill schedule`.
pub(super) fn schedule(text: &str) -> Result<DrillSchedule, String> {
    let interval = (text != "off").then(|| duration(text)).transpose()?;
    Ok(build!(DrillSchedule { interval_seconds: interval.map(|it| it.as_secs()) }))
}

pub(super) async fn set_schedule(
    client: &mut Client,
    output: Output,
    schedule: &DrillSchedule,
) -> Result<(), Failure> {
    write(client, routes::set_drill_schedule(schedule).into()).await?;
    let DrillResults { interval_seconds, overdue_at, .. } = read(client).await?.value;
    let line = match overdue_at {
        Some(at) => format!("drills are overdue unless one passes by {}", time::date(at)),
        None => "no drills are expected".to_owned(),
    };
    let result = json!({"interval_seconds": interval_seconds, "overdue_at": overdue_at});
    print_result(output, &result, &line)
}

/// Returns the lines of `holdfast status`.
pub(crate) fn summary(all: &DrillResults) -> String {
    let passed = match &all.last_passed {
        Some(it) => format!(
            "failover was last shown to work at {}, and took {}\n",
            time::date(it.time),
            cell(&it.failover_seconds.map(time::millis))
        ),
        None => "no drill has shown that failover works (see: holdfast drill live --help)\n".into(),
    };
    let failed = all.failing.iter().map(|it| format!("a drill failed at {}", time::date(it.time)));
    let overdue = all.overdue.then(|| "the scheduled drill is overdue".to_owned());
    failed.chain(overdue).fold(passed, |text, it| text + &it + " (see: holdfast drill results)\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_pass_does_not_hide_a_failure_or_a_missed_drill() {
        assert!(summary(&DrillResults::default()).starts_with("no drill has shown"));
        let at = |time: f64| Some(build!(DrillResult { time, failover_seconds: Some(0.444) }));
        let all = build!(DrillResults { last_passed: at(1.0), failing: at(2.0), overdue: true });
        assert_eq!(
            summary(&all),
            "failover was last shown to work at 1970-01-01T00:00:01Z, and took 444ms\n\
             a drill failed at 1970-01-01T00:00:02Z (see: holdfast drill results)\n\
             the scheduled drill is overdue (see: holdfast drill results)\n"
        );
    }
}
