//! `/api/v1/drains`: starts, previews, shows and cancels drains.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use resources::format::parse;
use resources::types::id::AgentId;
use schema::{DrainList, DrainPreview, DrainState, DrainStatus, StartDrain};

use super::draft::try_on;
use crate::advice::faults::drains::{delay, is_visible, roles};
use crate::api::app::App;
use crate::api::moves::{self};
use crate::api::render::{respond, unversioned};
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::admin::{self, agent_not_found};
use crate::auth::{Action, Forbidden, Viewer};
use crate::jobs::targets::{Planner, check_intact};
use crate::leader::{Consistency, View};
use crate::state::command::moves::{CopyOptions, DrainAction, DrainRequest, MoveCommand};
use crate::state::jobs::drains::{DrainJob, DrainPhase};
use crate::state::{self, Activation, Agent, CommandKind, Rejection, State};

/// Maximum number of moves that are tried before a drain starts.
const PREVIEWED_MOVES_MAX: usize = 64;

fn command(agent_id: &AgentId, action: DrainAction) -> CommandKind {
    CommandKind::Move(MoveCommand::Drain(agent_id.clone(), action))
}

/// Handles `POST /api/v1/drains`. Returns 202 with the drain's status once it is committed.
pub(crate) async fn start(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body: StartDrain = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Invalid drain: {error}")))?;
    let request = &*request;
    let agent_id =
        AgentId::parse(&body.agent_id).map_err(|it| ApiError::invalid("agent_id", it))?;
    let wanted = parameters(&body, request.flag("force")?)?;
    let kind = command(&agent_id, DrainAction::Start(wanted.clone()));
    request.set_command(&kind);
    authorize(app, request, Action::DrainAgent, "drain")?;
    if wanted.mark_gone {
        authorize(app, request, Action::MarkAgentGone, "mark gone")?;
    }
    app.check_level(kind.required_level())?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let agent = view.state.agent(&agent_id).ok_or_else(agent_not_found)?;
    if wanted.copy.is_some() && roles(&view.state, agent, &wanted).next().is_some() {
        roles(&view.state, agent, &wanted)
            .try_for_each(|role| moves::authorize(app, request, role))?;
        moves::scheme(&view, &agent_id)?;
    }
    if let Some(target) = &wanted.target {
        let unknown = || ApiError::NotFound(format!("No agent {target} found for 'to'"));
        view.state.agent(target).ok_or_else(unknown)?;
    }
    // A running drain takes new parameters even while it has no target.
    if options.run_mode == RunMode::DryRun || !view.state.is_evacuating(agent) {
        let plan = preview(&view, request, agent, &wanted).map_err(|rejection| {
            ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
        })?;
        if options.run_mode == RunMode::DryRun {
            return respond::json(request, &plan);
        }
    }
    admin::execute_cluster(app, request, options, kind).await?;
    app.services.changed.notify_one();
    // A stale read suffices: the leader applies every write before it responds.
    let view = app.view(request, Consistency::Stale).await?;
    let mut response = show(app, &view, request, agent_id.as_str())?;
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Answers a repeated start. The record of a drain ends with its agent, or with its reactivation.
pub(crate) fn repeated(
    app: &App,
    view: &View,
    request: &ApiRequest,
    body: &[u8],
    age: Duration,
) -> Result<Response, ApiError> {
    let body: serde_json::Value = super::write::json(body)?;
    let id = body["agent_id"].as_str().unwrap_or_default();
    show(app, view, request, id).or_else(|_| {
        let is_back = AgentId::parse(id).is_ok_and(|id| view.state.agent(&id).is_some());
        let status = DrainStatus {
            agent_id: id.to_owned(),
            state: if is_back { DrainState::Cancelled } else { DrainState::Finished },
            reason: None,
            blocked: false,
            moves: Vec::new(),
            remaining: Vec::new(),
            started_at: unversioned::seconds(view.wall) - age.as_secs_f64(),
        };
        respond::json(request, &status)
    })
}

fn parameters(body: &StartDrain, is_forced: bool) -> Result<DrainRequest, ApiError> {
    let moves_reservations = body.move_reservations;
    let has_moves = body.move_volumes.unwrap_or(true);
    if !has_moves && moves_reservations {
        return Err(ApiError::bad_request("'move_reservations' applies only with 'move_volumes'"));
    }
    if !has_moves && (body.bytes_per_second.is_some() || body.grace.is_some()) {
        let text = "'bytes_per_second' and 'grace' apply only with 'move_volumes'";
        return Err(ApiError::bad_request(text));
    }
    if !has_moves && body.to.is_some() {
        return Err(ApiError::bad_request("'to' applies only with 'move_volumes'"));
    }
    if body.to.as_ref() == Some(&body.agent_id) {
        return Err(ApiError::bad_request("'to' names the agent to drain; choose another one"));
    }
    let target = body.to.as_ref().map(AgentId::parse).transpose();
    let bytes_per_second = moves::check_rate(body.bytes_per_second)?;
    let grace = moves::grace(body.grace.as_deref())?;
    let copy = CopyOptions { bytes_per_second, grace, moves_reservations };
    let max_grace = body.max_grace_period.as_deref().map(parse::duration).transpose();
    let malformed = |error| ApiError::bad_request(format!("Malformed 'max_grace_period': {error}"));
    Ok(DrainRequest {
        copy: has_moves.then_some(copy),
        max_grace: max_grace.map_err(malformed)?,
        mark_gone: body.mark_gone,
        overrides_budget: body.force || is_forced,
        target: target.map_err(|error| ApiError::invalid("to", error))?,
    })
}

/// Starts a drain and all its moves on a copy of the state, so that a drain without room is refused
/// before it moves anything.
fn preview(
    view: &View,
    request: &ApiRequest,
    agent: &Agent,
    wanted: &DrainRequest,
) -> Result<DrainPreview, Rejection> {
    let apply = |draft: &mut State, kind| match try_on(draft, view, request, kind) {
        state::Response::Rejected(rejection) => Err(rejection),
        _ => Ok(()),
    };
    let mut draft = State::clone(&view.state);
    let mut plan = DrainPreview { dry_run: true, targets: BTreeMap::new(), warnings: Vec::new() };
    apply(&mut draft, command(&agent.id, DrainAction::Start(wanted.clone())))?;
    let Some(copy) = wanted.copy else { return Ok(plan) };
    for subject in draft.subjects_on(agent).into_iter().take(PREVIEWED_MOVES_MAX) {
        let name = subject.name().to_owned();
        if let Some(job) = view.state.running_moves().find(|it| it.request.subject == subject) {
            plan.targets.insert(name, job.request.target.to_string());
            continue;
        }
        if let Err(reason) = check_intact(agent, &subject) {
            plan.warnings.push(reason);
            continue;
        }
        let planner = Planner {
            state: &draft,
            scheme: &|id| view.transfer_scheme(id),
            features: &|id| view.features(id),
            disks: &|agent| view.disks(agent),
        };
        let planned = planner.evacuate(&agent.id, subject, copy, wanted.target.as_ref(), &[])?;
        plan.warnings.extend(moves::warnings(&draft, &planned));
        plan.warnings.extend(moves::disk_warning(view, &draft, &planned));
        plan.targets.insert(name, planned.target.to_string());
        apply(&mut draft, CommandKind::Move(MoveCommand::Start(Box::new(planned))))?;
    }
    Ok(plan)
}

/// Handles `DELETE /api/v1/drains/{agent_id}` and returns the resulting status.
pub(crate) async fn cancel(
    app: &App,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let kind = command(&AgentId::parse(id).map_err(|_| agent_not_found())?, DrainAction::Cancel);
    request.set_command(&kind);
    authorize(app, request, Action::DrainAgent, "drain")?;
    let current = show(app, &app.view(request, Consistency::Linearizable).await?, request, id)?;
    if options.run_mode == RunMode::DryRun {
        return Ok(current);
    }
    admin::execute_cluster(app, request, options, kind).await?;
    show(app, &app.view(request, Consistency::Stale).await?, request, id)
}

fn authorize(
    app: &App,
    request: &ApiRequest,
    action: Action,
    verb: &'static str,
) -> Result<(), Forbidden> {
    let principal = request.principal.as_ref();
    let is_allowed = app.config.authorizer.may(principal, action, None);
    if is_allowed { Ok(()) } else { Err(Forbidden::of(principal, verb, "agents")) }
}

/// Handles `GET /api/v1/drains`.
pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let viewer = app.viewer(request);
    let drains = view.state.drains().map(|(agent, job)| entry(view, &viewer, agent, job));
    respond::json(request, &DrainList { drains: drains.collect() })
}

/// Handles `GET /api/v1/drains/{agent_id}`.
pub(crate) fn show(
    app: &App,
    view: &View,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let found = view.state.drains().find(|(agent, _)| agent.id.as_str() == id);
    let missing = || ApiError::NotFound("No drain found for the specified agent".to_owned());
    let (agent, job) = found.ok_or_else(missing)?;
    respond::json(request, &entry(view, &app.viewer(request), agent, job))
}

fn entry(view: &View, viewer: &Viewer<'_>, agent: &Agent, job: &DrainJob) -> DrainStatus {
    let spared = view.state.spared_instances(agent);
    let mut remaining: Vec<_> =
        spared.map(|(it, index)| it.definition.instance_name(index)).collect();
    let state = match &job.phase {
        DrainPhase::Moving => {
            remaining.extend(view.state.subjects_on(agent).iter().map(|it| it.name().to_owned()));
            DrainState::Moving
        }
        DrainPhase::Stopping if matches!(agent.activation, Activation::Draining(_)) => {
            DrainState::Stopping
        }
        DrainPhase::Stopping => DrainState::Finished,
        DrainPhase::Cancelled => DrainState::Cancelled,
        DrainPhase::Failed(_) => DrainState::Failed,
    };
    let (cause, mut reason) = delay(view, agent, job).unzip();
    let blocked = cause.flatten().is_some();
    if !is_visible(view, viewer, agent, job) {
        remaining.clear();
        reason = reason.map(|_| "the details concern a role that you may not view".to_owned());
    }
    let (agent_id, started_at) = (agent.id.to_string(), unversioned::seconds(job.started_at));
    let moves = job.moves.iter().map(|id| id.0).collect();
    DrainStatus { agent_id, state, reason, blocked, moves, remaining, started_at }
}
