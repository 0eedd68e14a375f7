//! `/api/v1/drill`: the lease of a live drill, and the faults that the leader injects for it.
//!
//! - `results.rs`: the results of drills, and their schedule

pub(super) mod results;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::Response;
use edge::media::Media;
use raft::Role;
use resources::types::id::Term;
use schema::{DrillAction, DrillRequest, DrillStatus, RunningDrill};
use serde::de::DeserializeOwned;

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::auth::Action;
use crate::leader::{Consistency, View};
use crate::state::values::{DrillCommand, DrillRefusal, DrillStep};
use crate::state::{CommandKind, Rejection};

const VOTERS_MIN: usize = 3;
/// The time for the response to leave before the isolation begins.
const ISOLATION_DELAY: Duration = Duration::from_millis(100);

/// Responds with the running drill.
pub(crate) fn show(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let running = view.state.drill().map(|drill| RunningDrill {
        id: drill.id,
        principal: drill.principal.as_ref().map(ToString::to_string),
        steps: drill.steps,
        expires_in: drill.until.since(view.now).as_secs_f64(),
    });
    let (leader, term) = view.leader().map_or((0, 0), |it| (it.master_id.0, it.term.0));
    let isolation_seconds = app.handle.isolation_time().as_secs_f64();
    respond::json(request, &DrillStatus { running, leader, term, isolation_seconds })
}

/// Executes one step of a drill, or checks it in a dry run.
pub(crate) async fn step(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let run_mode = options(request)?.run_mode;
    let command = decode(&request.bytes().await?, app.handle.isolation_time())?;
    let kind = CommandKind::Drill(command);
    admit(app, request, &kind)?;
    let refusal = find_refusal(app, request, command).await?;
    let response = propose(app, request, run_mode, kind, refusal).await?;
    match command.step {
        _ if run_mode == RunMode::DryRun => {}
        DrillStep::Transfer(_) => {
            app.handle.transfer_as_planned(None).await.map_err(ApiError::Membership)?;
        }
        DrillStep::Isolate(_, time) => drop(tokio::spawn(isolate(command.id, time))),
        DrillStep::Start | DrillStep::Renew | DrillStep::End | DrillStep::Expire => {}
    }
    Ok(response)
}

fn options(request: &ApiRequest) -> Result<Options, ApiError> {
    match negotiate::request_media(request.headers())? {
        Media::Json => Options::for_cluster(request),
        Media::Protobuf => Err(ApiError::UnsupportedMediaType),
    }
}

fn admit(app: &App, request: &ApiRequest, kind: &CommandKind) -> Result<(), ApiError> {
    request.set_command(kind);
    authorize(app, request)?;
    app.check_level(kind.required_level())
}

/// Proposes a command, unless it is refused or this is a dry run.
async fn propose(
    app: &App,
    request: &ApiRequest,
    run_mode: RunMode,
    kind: CommandKind,
    refusal: Option<DrillRefusal>,
) -> Result<Response, ApiError> {
    let refusal = refusal.map(|refusal| {
        let rejection = Rejection::Drill { refusal };
        ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
    });
    if run_mode == RunMode::DryRun {
        return dry_run::verdict(request, refusal.as_ref());
    }
    refusal.map_or(Ok(()), Err)?;
    // Each command can be repeated without a key, and a stored response would bypass the checks.
    admin::propose(app, request, None, BTreeMap::new(), kind).await?;
    respond::json(request, &schema::Empty {})
}

fn authorize(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    if app.config.authorizer.may(request.principal.as_ref(), Action::RunDrill, None) {
        return Ok(());
    }
    let text = "not authorized to run drills; this needs a rule under 'run_drills' in the ACLs";
    Err(ApiError::Forbidden(text.to_owned()))
}

fn parse<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, ApiError> {
    negotiate::json_object(body)
        .map_err(|error| ApiError::bad_request(format!("Expecting {example}: {error}")))
}

fn decode(body: &[u8], isolation: Duration) -> Result<DrillCommand, ApiError> {
    let DrillRequest { id, action, term } = parse(body, r#"{"id":7,"action":"start"}"#)?;
    let step = match (action, term.map(Term)) {
        (DrillAction::Start, None) => DrillStep::Start,
        (DrillAction::Renew, None) => DrillStep::Renew,
        (DrillAction::End, None) => DrillStep::End,
        (DrillAction::Transfer, Some(term)) => DrillStep::Transfer(term),
        (DrillAction::Isolate, Some(term)) => DrillStep::Isolate(term, isolation),
        (_, None) => return Err(ApiError::invalid("term", format!("'{action}' needs it"))),
        (_, Some(_)) => return Err(ApiError::invalid("term", format!("'{action}' takes none"))),
    };
    Ok(DrillCommand { id, step })
}

async fn find_refusal(
    app: &App,
    request: &ApiRequest,
    command: DrillCommand,
) -> Result<Option<DrillRefusal>, ApiError> {
    // The state comes first, because a running drill explains why a master does not answer.
    let view = app.view(request, Consistency::Linearizable).await?;
    let refusal = view.state.check_drill(command).err();
    if refusal.is_some() || matches!(command.step, DrillStep::Renew | DrillStep::End) {
        return Ok(refusal);
    }
    let voters = app.handle.members().iter().filter(|it| it.role == Role::Voter).count();
    let is_settled = *app.settled_term.lock() == Some(view.term);
    let reason = if voters < VOTERS_MIN {
        format!("a drill needs {VOTERS_MIN} voting masters, and it has {voters}")
    } else if view.state.drill().is_some() && !is_settled {
        format!("master {} has only just taken over, or still awaits agents", view.identity.id)
    } else {
        let Err(objection) = app.check_fitness().await else { return Ok(None) };
        // Only a leader's verdict counts, and the check may have outlasted its term.
        app.view(request, Consistency::Linearizable).await?;
        objection
    };
    Ok(Some(DrillRefusal::Degraded(reason)))
}

async fn isolate(drill: u32, time: Duration) {
    tokio::time::sleep(ISOLATION_DELAY).await;
    tracing::warn!(drill, ?time, "isolating this master for a drill");
    tls::silence::begin(time);
    tls::silence::ended().await;
    tracing::info!(drill, "the isolation has ended");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_steps_are_refused_by_name() {
        for (body, expected) in [
            (r#"{"action":"start"}"#, "missing field `id`"),
            (r#"{"id":1,"action":"expire"}"#, "unknown variant `expire`"),
            (r#"{"id":1,"action":"isolate"}"#, "'isolate' needs it"),
            (r#"{"id":1,"action":"end","term":2}"#, "'end' takes none"),
            (r#"{"id":1,"action":"isolate","term":2,"seconds":999}"#, "unknown field `seconds`"),
        ] {
            let message = decode(body.as_bytes(), Duration::ZERO).unwrap_err().to_body().message;
            assert!(message.contains(expected), "{body}: {message}");
        }
    }
}
