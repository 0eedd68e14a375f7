//! `/api/v1/drill/results` and `/api/v1/drill/schedule`. Neither needs a drill's lease or a healthy
//! cluster, so a drill that was refused can record why.
//!
//! Any principal may read the results, but their reasons and principals need `run_drills` or
//! `manage_servers`. The masters accept a pass only if they saw that drill cause an election.

use std::time::Duration;

use axum::response::Response;
use schema::{DrillResult, DrillResults, DrillSchedule, RecordDrill, build};

use super::{admit, options, parse, propose};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::unversioned::seconds;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::auth::Action;
use crate::leader::{Consistency, View};
use crate::state::CommandKind;
use crate::state::cluster::drill_log::DrillRecord;
use crate::state::values::{DrillLogCommand, DrillOutcome};

/// A longer reason is cut and not refused, so that the failure is still recorded.
const REASON_BYTES_MAX: usize = 1_000;
const INTERVAL_SECONDS_MAX: u64 = 10 * 366 * 86_400;

/// Responds with the recent drills.
pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    // A reason may name the services of any team.
    let may = |action| app.config.authorizer.may(request.principal.as_ref(), action, None);
    let has_details = may(Action::RunDrill) || may(Action::ManageServers);
    let (log, render) = (view.state.drill_log(), |it: &DrillRecord| render(it, has_details));
    let results = build!(DrillResults {
        results: log.recent().map(render).collect(),
        last_passed: log.last_passed().map(render),
        failing: log.failing().map(render),
        interval_seconds: log.interval().map(|it| it.as_secs()),
        overdue_at: log.overdue_at().map(seconds),
        overdue: log.overdue_at().is_some_and(|at| at <= view.wall),
        unplanned_elections: view.state.elections().unplanned(),
    });
    respond::json(request, &results)
}

fn render(record: &DrillRecord, has_details: bool) -> DrillResult {
    use schema::DrillOutcome::{Failed, Passed, Running, Skipped, Unknown};
    let (outcome, reason) = match &record.outcome {
        DrillOutcome::Running => (Running, None),
        DrillOutcome::Unreported => (Unknown, Some("the drill's command recorded no result")),
        DrillOutcome::Expired => {
            (Failed, Some("the drill's command was killed, or lost contact with the masters"))
        }
        DrillOutcome::Passed => (Passed, None),
        DrillOutcome::Failed(reason) => (Failed, Some(reason.as_str())),
        DrillOutcome::Skipped(reason) => (Skipped, Some(reason.as_str())),
    };
    build!(DrillResult {
        id: record.id,
        outcome,
        time: seconds(record.at),
        principal: record.principal.as_ref().filter(|_| has_details).map(ToString::to_string),
        reason: reason.filter(|_| has_details).map(str::to_owned),
        failover_seconds: record.failover.map(|it| it.as_secs_f64()),
        elections: record.elections,
    })
}

/// Records the result of a drill.
pub(crate) async fn record(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    change(app, request, decode_result).await
}

/// Sets or removes the expected interval.
pub(crate) async fn schedule(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    change(app, request, decode_schedule).await
}

async fn change(
    app: &App,
    request: &mut ApiRequest,
    decode: fn(&[u8]) -> Result<DrillLogCommand, ApiError>,
) -> Result<Response, ApiError> {
    let run_mode = options(request)?.run_mode;
    let body = request.bytes().await?;
    let command = decode(&body)?;
    let kind = CommandKind::DrillLog(command.clone());
    admit(app, request, &kind)?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let refusal = view.state.drill_log().check(&command).err();
    propose(app, request, run_mode, kind, refusal).await
}

fn decode_result(body: &[u8]) -> Result<DrillLogCommand, ApiError> {
    use schema::DrillOutcome::{Failed, Passed, Running, Skipped, Unknown};
    let RecordDrill { id, outcome, reason, failover_seconds, .. } =
        parse(body, r#"{"id":7,"outcome":"passed","failover_seconds":0.4}"#)?;
    let failover = failover_seconds.map(Duration::try_from_secs_f64).transpose();
    let failover = failover.map_err(|error| ApiError::invalid("failover_seconds", error))?;
    // The reason is printed in other operators' terminals, on one line.
    let reason = reason.unwrap_or_default().replace(char::is_control, " ");
    let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].trim().to_owned();
    let missing = |field| ApiError::invalid(field, format!("'{outcome}' needs it"));
    let outcome = match outcome {
        Passed if failover.is_none() => Err(missing("failover_seconds")),
        Passed if !reason.is_empty() => Err(ApiError::invalid("reason", "'passed' takes none")),
        Passed => Ok(DrillOutcome::Passed),
        Failed | Skipped if reason.is_empty() => Err(missing("reason")),
        Failed => Ok(DrillOutcome::Failed(reason)),
        Skipped => Ok(DrillOutcome::Skipped(reason)),
        Running | Unknown => Err(ApiError::invalid("outcome", "use passed, failed or skipped")),
    }?;
    Ok(DrillLogCommand::Report { id, outcome, failover })
}

fn decode_schedule(body: &[u8]) -> Result<DrillLogCommand, ApiError> {
    let DrillSchedule { interval_seconds, .. } = parse(body, r#"{"interval_seconds":604800}"#)?;
    if let Some(bad) = interval_seconds.filter(|it| !(1..=INTERVAL_SECONDS_MAX).contains(it)) {
        let text = format!("{bad} is not from 1 to {INTERVAL_SECONDS_MAX}; null ends the schedule");
        return Err(ApiError::invalid("interval_seconds", text));
    }
    Ok(DrillLogCommand::Schedule(interval_seconds.map(Duration::from_secs)))
}
