//! `/api/v1/timers`: records what the package's timers have saved and when they have succeeded, and
//! lists those that are behind or have stopped. A timer reports what it has saved only over TLS.

use std::collections::BTreeSet;
use std::time::Duration;

use agent_protocol::account::Rights;
use axum::response::Response;
use resources::types::id::Principal;
use resources::types::time::Timestamp;
use schema::{ReportTimer, ReportTimerRun, RetireTimers, TimerChange, TimerStatus, build};

use super::clients::{addresses, propose, rotation};
use super::{body, refuse_options};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::auth::Forbidden;
use crate::leader::{Consistency, View};
use crate::state::State;
use crate::state::agents::tokens::RotationStep;
use crate::state::cluster::clients::{
    ClientCommand, ExpectedTimer, TimerLag, TimerReport, TimerRun,
};

/// The limit of Linux for a host's name.
const HOST_BYTES_MAX: usize = 64;
/// Maximum number of stopped timers that `doctor` gets.
const STOPPED_MAX: usize = 100;

/// Returns the unit and the file of the timer that runs as this principal. The unit of volume
/// backups has no rights of its own, but prescribes the principal's name.
fn timer_of(state: &State, name: &Principal) -> Option<(String, String)> {
    match state.accounts().get(name)?.rights {
        Rights::Healer => Some(("holdfast-heal".to_owned(), "heal.toml".to_owned())),
        Rights::Drill(_) => Some(("holdfast-drill".to_owned(), "drill.toml".to_owned())),
        Rights::Team(_) | Rights::Admin => {
            let role = name.as_str().strip_prefix("backup-")?;
            Some((format!("holdfast-volume-backup@{role}"), format!("{name}.toml")))
        }
        Rights::ReadOnly(_) | Rights::Deleted | Rights::Framework { .. } => None,
    }
}

pub(super) fn calling_timer<'a>(state: &State, request: &'a ApiRequest) -> Option<&'a Principal> {
    request.principal.as_ref().filter(|it| timer_of(state, it).is_some())
}

/// Returns the principal of a timer that reports from `host`.
fn reporter(state: &State, request: &ApiRequest, host: &str) -> Result<Principal, ApiError> {
    let what = "as a timer; that needs a principal from `--heal` or `--drill`, or one named \
                backup-ROLE";
    let Some(principal) = calling_timer(state, request) else {
        return Err(Forbidden::of(request.principal.as_ref(), "report", what).into());
    };
    if !(1..=HOST_BYTES_MAX).contains(&host.len()) || host.contains(char::is_control) {
        let expected = format!("expected a name of 1 to {HOST_BYTES_MAX} bytes");
        return Err(ApiError::invalid("host", expected));
    }
    Ok(principal.clone())
}

fn require_administrator(
    app: &App,
    request: &ApiRequest,
    verb: &'static str,
) -> Result<(), ApiError> {
    let caller = request.principal.as_ref();
    if app.config.authorizer.may_replace(caller) {
        return Ok(());
    }
    Err(Forbidden::of(caller, verb, "the timers; that needs 'manage_acls'").into())
}

/// Proposes a command if it changes anything, and returns whether it does.
async fn record(
    app: &App,
    request: &ApiRequest,
    state: &State,
    command: ClientCommand,
) -> Result<bool, ApiError> {
    let is_change = state.changes_clients(&command);
    if is_change {
        propose(app, request, command).await?;
    }
    Ok(is_change)
}

pub(crate) async fn report(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let ReportTimer { host, generation, masters, .. } = body(request).await?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let principal = reporter(&state, request, &host)?;
    // No other address leads to a master, so leaving those out only limits the record's size.
    let current = addresses(app);
    let useful = state.announced_addresses(&current).into_iter().chain(current.into_values());
    let masters = masters.map(|known| useful.filter(|it| known.contains(it)).collect());
    let report = TimerReport { principal, host, generation, masters };
    record(app, request, &state, ClientCommand::Report(report)).await?;
    respond::json(request, &schema::Empty {})
}

pub(crate) async fn report_run(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let ReportTimerRun { host, overdue_after_seconds, succeeded, .. } = body(request).await?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let principal = reporter(&state, request, &host)?;
    if overdue_after_seconds == 0 {
        return Err(ApiError::invalid("overdue_after_seconds", "expected at least 1"));
    }
    let overdue_after = Duration::from_secs(overdue_after_seconds.into());
    let run = TimerRun { principal, host, overdue_after, has_succeeded: succeeded };
    let changed = record(app, request, &state, ClientCommand::Run(run)).await?;
    respond::json(request, &build!(TimerChange { changed }))
}

pub(crate) async fn retire(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let RetireTimers { principal, host, .. } = body(request).await?;
    require_administrator(app, request, "retire")?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let principal = principal.as_deref().map(Principal::new);
    if principal.is_none() && host.is_none() {
        return Err(ApiError::invalid("principal", "expected a principal, a host or both"));
    }
    if let Some(name) = principal.as_ref().filter(|it| timer_of(&state, it).is_none()) {
        let reason = format!("no timer runs as '{name}'; see `holdfast context timers`");
        return Err(ApiError::invalid("principal", reason));
    }
    let changed = record(app, request, &state, ClientCommand::Retire { principal, host }).await?;
    respond::json(request, &build!(TimerChange { changed }))
}

pub(crate) async fn list(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    refuse_options(request)?;
    require_administrator(app, request, "list")?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let step = rotation(app).await?.map(|it| it.step);
    respond::json(request, &all(app, &view, step.unwrap_or_default()))
}

/// Returns the timers that `doctor` reports. One that is cut off need not be overdue yet.
pub(crate) fn stopped(app: &App, view: &View) -> Vec<TimerStatus> {
    let step = app.authorities.as_ref().and_then(|it| it.step());
    let all = all(app, view, step.unwrap_or_default()).into_iter();
    all.filter(|it| it.overdue || it.cut_off).take(STOPPED_MAX).collect()
}

/// Lists each timer once for each of its hosts, or once if none is known.
fn all(app: &App, view: &View, step: RotationStep) -> Vec<TimerStatus> {
    let (state, current) = (&view.state, addresses(app));
    let announced = state.announced_addresses(&current);
    let mut all = Vec::new();
    for (name, _) in state.accounts().current() {
        let Some((unit, file)) = timer_of(state, name) else { continue };
        let expected = state.expected_timers().filter(|it| it.principal == *name);
        let hosts = expected.map(|it| &it.host).chain(state.timer_reports(name).map(|it| &it.host));
        let mut hosts: BTreeSet<_> = hosts.map(Some).collect();
        if hosts.is_empty() {
            hosts.insert(None);
        }
        for host in hosts {
            let report = state.timer_reports(name).find(|it| Some(&it.host) == host);
            let problem = report.map_or(Some(("has not reported", false)), |it| {
                it.lag(step, &current, &announced).map(describe)
            });
            let expected = host.and_then(|it| state.expected_timer(name, it));
            let succeeded_at = expected.and_then(ExpectedTimer::succeeded_at);
            all.push(build!(TimerStatus {
                principal: name.to_string(),
                unit: unit.clone(),
                file: file.clone(),
                host: host.cloned(),
                problem: problem.map(|it| it.0.to_owned()),
                cut_off: problem.is_some_and(|it| it.1),
                succeeded_at: succeeded_at.map(|it| it.since(Timestamp::default()).as_secs_f64()),
                overdue: expected.is_some_and(|it| it.overdue_at() <= view.wall),
            }));
        }
    }
    all
}

/// Returns the problem, and whether the timer is cut off.
const fn describe(lag: TimerLag) -> (&'static str, bool) {
    match lag {
        TimerLag::RetiredAuthority => ("trusts only a retired authority", true),
        TimerLag::FormerAddresses => ("knows only former addresses", true),
        TimerLag::PreparedAuthority => ("has not learned the new authority", false),
        TimerLag::AnnouncedAddresses => ("has not learned the new addresses", false),
    }
}
