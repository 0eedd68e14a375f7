//! `/api/v1/heal`: each call decides one step on the current state, and commits it. The masters run
//! no job, and a healer's principal needs no right on services.

use std::collections::BTreeMap;
use std::time::Duration;

use agent_protocol::account::Rights;
use axum::response::Response;
use raft::{Member, Role};
use schema::{HealPause, HealRequest, HealStatus, HealStep, build};
use serde::de::DeserializeOwned;

use crate::advice::healing::{Master, Plan, one_line, plan};
use crate::api::app::App;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::leader::Consistency;
use crate::state::CommandKind;
use crate::state::command::healing::HealCommand;
use crate::state::command::{Code, Rejection, level};

async fn admit<T: DeserializeOwned>(
    app: &App,
    request: &mut ApiRequest,
) -> Result<(Options, T), ApiError> {
    let (acls, principal) = (&app.config.authorizer, request.principal.as_ref());
    if acls.rights(principal) != Some(Rights::Healer) && !acls.may_replace(principal) {
        let text = "not authorized to heal; this needs 'manage_acls', or a principal from \
                    `holdfast principal create --heal`";
        return Err(ApiError::Forbidden(text.to_owned()));
    }
    app.check_level(level::HEALING)?;
    let options = Options::for_cluster(request)?;
    let body = negotiate::json_object(&request.bytes().await?);
    Ok((options, body.map_err(|error| ApiError::bad_request(format!("Malformed body: {error}")))?))
}

/// Handles `POST /api/v1/heal/pause`.
pub(crate) async fn pause(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let (options, HealPause { seconds, .. }) = admit(app, request).await?;
    if options.run_mode == RunMode::DryRun {
        return dry_run::verdict(request, None);
    }
    let time = Duration::from_secs(seconds.into());
    let command = if time.is_zero() { HealCommand::Resume } else { HealCommand::Pause(time) };
    admin::execute_cluster(app, request, options, CommandKind::Heal(Box::new(command))).await?;
    respond::json(request, &schema::Empty {})
}

/// Handles `POST /api/v1/heal`.
pub(crate) async fn step(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let (options, wanted): (_, HealRequest) = admit(app, request).await?;
    let is_real = options.run_mode == RunMode::Real;
    if wanted.cycle_timeout_seconds == 0 {
        return Err(ApiError::invalid("cycle_timeout_seconds", "expected at least 1"));
    }
    match &wanted.result {
        Some(it) if it.step == HealStep::Cycle && is_real => {
            let error = it.error.as_deref().map(one_line);
            commit(app, request, HealCommand::Finish { run: wanted.run, error }).await?;
        }
        Some(it) if it.step != HealStep::Probe => {
            return Err(ApiError::invalid("result", "expected 'probe', or 'cycle' in a real run"));
        }
        _ => {}
    }
    let view = app.view(request, Consistency::Linearizable).await?;
    let plan = plan(&app.facts(request, &view), &masters(app), &wanted);
    let mut plan = plan.ok_or_else(admin::agent_not_found)?;
    let (command, mut status) = (plan.command.take(), status(plan));
    if let Some(command) = command.filter(|_| is_real) {
        match commit(app, request, command).await {
            Ok(()) => app.services.changed.notify_one(),
            Err(ApiError::Rejected(it)) if is_outdated(&it.rejection) => {
                status.text = format!("not done, because the cluster has changed: {}", status.text);
                status.step = HealStep::Wait;
            }
            Err(error) => return Err(error),
        }
    }
    respond::json(request, &status)
}

/// Returns whether another run, an operator or the agent has come between decision and commit.
fn is_outdated(rejection: &Rejection) -> bool {
    let Rejection::Invalid { reason, .. } = rejection else { return false };
    matches!(reason.code(), Some(Code::HealingOutdated))
}

/// Proposes without a key, because a stored response would bypass the checks.
async fn commit(app: &App, request: &ApiRequest, command: HealCommand) -> Result<(), ApiError> {
    let kind = CommandKind::Heal(Box::new(command));
    admin::propose(app, request, None, BTreeMap::new(), kind).await.map(drop)
}

fn status(Plan { step, agent, text, .. }: Plan<'_>) -> HealStatus {
    let agent_id = agent.map(|it| it.id.to_string());
    let hostname = agent.map(|it| it.info.hostname.clone());
    let address = agent.map(|it| unversioned::authority(&it.info.host, it.info.port));
    build!(HealStatus { step, text, agent_id, hostname, address })
}

fn masters(app: &App) -> Vec<Master> {
    let fitness = app.fitness.result();
    let describe = |it: Member| Master {
        id: it.id,
        is_voter: it.role == Role::Voter,
        is_spare: fitness.is_spare(it.id.0),
        answers: it.id == app.config.id || it.is_responsive == Some(true),
        addresses: it.advertise.into_iter().chain([it.address]).collect(),
    };
    app.handle.members().into_iter().map(describe).collect()
}
