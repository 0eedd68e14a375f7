//! `/api/v1/moves`: starts, previews, lists and cancels moves. The state machine checks a move;
//! this file adds what only the leader knows, which is the agents' sessions.

use std::time::Duration;

use agent_protocol::transfer::{JobId, Scheme};
use axum::response::Response;
use http::StatusCode;
use resources::format::parse;
use resources::resource::Resource;
use resources::resource::stable_id::{ReservationId, reservation_id};
use resources::types::id::{AgentId, CheckpointId, VolumeId};
use resources::types::role::Role;
use schema::{MovePreview, MoveState, MoveStatus, StartMove, VolumeName, build, filters};

use crate::advice::faults::obstacles;
use crate::api::app::App;
use crate::api::render::selection::Selection;
use crate::api::render::{respond, unversioned};
use crate::api::request::error::{ApiError, RejectionError, capitalize};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, fresh_secret, rules};
use crate::auth::{Action, Forbidden};
use crate::jobs::targets::{Planner, try_move};
use crate::leader::{Consistency, View};
use crate::state::command::level;
use crate::state::command::moves::{MoveCommand, MoveRequest, MoveSubject};
use crate::state::jobs::{Move, Phase};
use crate::state::placement::disks::Disks;
use crate::state::services::holdings::owner;
use crate::state::{self, Agent, CommandKind, State};

/// How long the source's copy stays in the trash, unless the request says otherwise.
const GRACE_DEFAULT: Duration = Duration::from_secs(24 * 3_600);
/// The lowest rate limit. Below it, a block would take longer than the agents wait for data.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// Resources that a warning names.
const NAMED_MAX: usize = 8;

/// Handles `POST /api/v1/moves`. Returns 202 with the move's status once it is committed.
pub(crate) async fn start(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let body: StartMove = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Invalid move: {error}")))?;
    let reservation = body.reservation_id.as_deref();
    let to = body.to.as_ref().map(AgentId::parse).transpose();
    let to = to.map_err(|error| ApiError::invalid("to", error))?;
    app.check_level(if reservation.is_some() { level::WHOLE_RESERVATIONS } else { level::MOVES })?;
    let request = &*request;
    let view = app.view(request, Consistency::Linearizable).await?;
    let (subject, source) = subject(app, request, &view.state, &body, reservation)?;
    let mut wanted = MoveRequest {
        subject,
        target: to.unwrap_or_else(|| source.clone()),
        bytes_per_second: check_rate(body.bytes_per_second)?,
        grace: grace(body.grace.as_deref())?,
        scheme: scheme(&view, &source)?,
        secret: fresh_secret(),
        overrides_budget: request.flag("force")?,
        target_disks: Disks::default(),
        source,
    };
    let rejected = |rejection| {
        ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
    };
    let running = match reservation {
        Some(_) => earlier_move(&view.state, &wanted),
        None => body.instance.as_ref().and_then(|name| view.state.move_of_instance(name)),
    };
    wanted = {
        let planner = Planner {
            state: &view.state,
            scheme: &|id| view.transfer_scheme(id),
            features: &|id| view.features(id),
            disks: &|agent| view.disks(agent),
        };
        let target = if body.to.is_some() {
            scheme(&view, &wanted.target)?;
            planner.check_release(&wanted.subject, &wanted.target).map_err(rejected)?;
            wanted.target.clone()
        } else if let Some(job) = running {
            // A retry repeats the first request, and `force` applies to the running move.
            job.request.target.clone()
        } else {
            planner.choose_target(&wanted, None, &[]).map_err(rejected)?
        };
        let placed = planner.with_target(&wanted, target);
        planner.check_move_back(&placed).map_err(ApiError::bad_request)?;
        placed
    };
    let kind = CommandKind::Move(MoveCommand::Start(Box::new(wanted.clone())));
    request.set_command(&kind);
    if options.run_mode == RunMode::DryRun {
        try_move(&view.state, wanted.clone()).map_err(rejected)?;
        let (from, to) = (wanted.source.to_string(), wanted.target.to_string());
        let mut warnings = warnings(&view.state, &wanted);
        warnings.extend(disk_warning(&view, &view.state, &wanted));
        return respond::json(request, &MovePreview { dry_run: true, from, to, warnings });
    }
    let state::Response::MoveStarted { move_id } =
        admin::execute_cluster(app, request, options, kind).await?
    else {
        unreachable!("the start of a move replies with its id");
    };
    // A stale read suffices: the leader applies every write before it responds.
    let view = app.view(request, Consistency::Stale).await?;
    let mut response = show(app, &view, request, &move_id.to_string())?;
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Returns the move that is taking or has taken a reservation off its source.
fn earlier_move<'a>(state: &'a State, wanted: &MoveRequest) -> Option<&'a Move> {
    let has_left = state.agent(&wanted.source)?.resources_to_move(&wanted.subject).is_empty();
    let moves = state.moves().filter(|job| job.request.subject == wanted.subject);
    moves.max_by_key(|job| job.id).filter(|job| job.is_running() || has_left)
}

/// Describes the rest of a labelled reservation whose volume moves alone.
fn describe_rest(source: &Agent, volume: &Resource, target: &AgentId) -> Option<String> {
    let rest = Some(source.reserved_with(volume)).filter(|rest| !rest.is_empty())?;
    let more = if rest.len() > NAMED_MAX { ", …" } else { "" };
    let names = rest.iter().take(NAMED_MAX).map(|it| it.to_unreserved().human().mib().to_string());
    let (names, id) = (Vec::from_iter(names), reservation_id(&source.id, &volume.reservations));
    Some(format!(
        "the rest of the reservation of volume {} stays on agent {} ({}{more}), and a framework \
         that needs all of it cannot start; move it with `holdfast reservation move {id} --to \
         {target}`",
        volume.volume_id()?,
        source.id,
        names.join(", ")
    ))
}

/// Describes the ports that a move would renumber, and the resources or placement it would leave.
pub(super) fn warnings(state: &State, wanted: &MoveRequest) -> Vec<String> {
    let (instance, target) = (wanted.subject.name(), &wanted.target);
    let drift = state.check_declared_placement(wanted).err().map(|unmet| {
        format!("{} would leave its declared placement: agent {target} {unmet}", wanted.subject)
    });
    if let MoveSubject::Volume(role, id) = &wanted.subject {
        let rest = |it: &Agent| describe_rest(it, it.total.find_volume(role, id)?, target);
        return state.agent(&wanted.source).and_then(rest).into_iter().chain(drift).collect();
    }
    let describe = |(number, name)| {
        format!(
            "port '{name}' of {instance} would get another number, because {number} is not free \
             on agent {target}"
        )
    };
    state.renumbered_ports(wanted, target).into_iter().map(describe).chain(drift).collect()
}

/// Describes what speaks against the disks that a move would take.
pub(super) fn disk_warning(view: &View, state: &State, wanted: &MoveRequest) -> Option<String> {
    let target = state.agent(&wanted.target)?;
    let warning = state.fit_of_move(wanted, target, &view.disks(target))?.1.risk.warning()?;
    Some(format!("{} would go to agent {}, {warning}", wanted.subject, target.id))
}

/// Handles `POST /api/v1/moves/{id}/cancel` and returns the resulting status, which is `FINISHED`
/// if the switch came first.
pub(crate) async fn cancel(
    app: &App,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let mut view = app.view(request, Consistency::Linearizable).await?;
    let job = find(app, &view.state, request, id)?;
    let kind = CommandKind::Move(MoveCommand::Cancel(job.id));
    request.set_command(&kind);
    authorize(app, request, &job.role)?;
    if options.run_mode == RunMode::Real {
        admin::execute_cluster(app, request, options, kind).await?;
        view = app.view(request, Consistency::Stale).await?;
    }
    show(app, &view, request, id)
}

/// Handles `GET /api/v1/moves`.
pub(crate) fn list(app: &App, view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let (selection, viewer) = (Selection::of(request, filters::MOVES)?, app.viewer(request));
    let visible = view.state.moves().filter(|job| viewer.can_view_role(job.role.as_str()));
    let mut jobs: Vec<&Move> = visible.collect();
    jobs.sort_by_key(|job| job.id);
    let key = |job: &Move| [format!("{:020}", job.id.0), String::new()];
    selection.respond(request, jobs.into_iter().map(|job| (key(job), entry(view, job))))
}

/// Handles `GET /api/v1/moves/{id}`.
pub(crate) fn show(
    app: &App,
    view: &View,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    respond::json(request, &entry(view, find(app, &view.state, request, id)?))
}

fn find<'a>(
    app: &App,
    state: &'a State,
    request: &ApiRequest,
    id: &str,
) -> Result<&'a Move, ApiError> {
    let job = id.parse().ok().and_then(|number| state.find_move(JobId(number)));
    let job = job.filter(|job| app.viewer(request).can_view_role(job.role.as_str()));
    job.ok_or_else(|| ApiError::NotFound("No move found with specified ID".to_owned()))
}

pub(super) fn authorize(app: &App, request: &ApiRequest, role: &Role) -> Result<(), Forbidden> {
    let viewer = app.viewer(request);
    // The response and the errors describe the role's resources.
    if viewer.may(Action::MoveVolume, Some(role.as_str())) && viewer.can_view_role(role.as_str()) {
        return Ok(());
    }
    Err(Forbidden::of(request.principal.as_ref(), "move", &format!("volumes of role '{role}'")))
}

pub(super) fn check_rate(rate: Option<u64>) -> Result<Option<u64>, ApiError> {
    match rate {
        Some(rate @ ..BYTES_PER_SECOND_MIN) => Err(ApiError::bad_request(format!(
            "The rate limit is {rate} bytes per second; the minimum is {BYTES_PER_SECOND_MIN}"
        ))),
        rate => Ok(rate),
    }
}

pub(super) fn grace(text: Option<&str>) -> Result<Duration, ApiError> {
    let parsed = text.map_or(Ok(GRACE_DEFAULT), parse::duration);
    parsed.map_err(|error| ApiError::bad_request(format!("Malformed 'grace': {error}")))
}

/// Authorizes a request, and returns what it moves and the agent that has it.
fn subject(
    app: &App,
    request: &ApiRequest,
    state: &State,
    body: &StartMove,
    reservation: Option<&str>,
) -> Result<(MoveSubject, AgentId), ApiError> {
    match (&body.volume, &body.instance, reservation) {
        (Some(VolumeName { agent_id, role, id }), None, None) => {
            let agent_id =
                AgentId::parse(agent_id).map_err(|error| ApiError::invalid("agent_id", error))?;
            let id = VolumeId::parse(id).map_err(|error| ApiError::invalid("id", error))?;
            let role = rules::owner_role(role)?;
            authorize(app, request, &role)?;
            let volume = state.agent(&agent_id).and_then(|it| it.total.find_volume(&role, &id));
            if let Some(owner) =
                volume.and_then(owner).filter(|it| state.service(it.service).is_some())
            {
                let instance = format!("{}-{}", owner.service, owner.index);
                return Err(ApiError::bad_request(format!(
                    "Volume '{id}' belongs to instance '{instance}' of a service; use \
                     `holdfast service move {instance}`"
                )));
            }
            Ok((MoveSubject::Volume(role, id), agent_id))
        }
        (None, Some(name), None) => find_instance(app, request, state, name),
        (None, None, Some(id)) => find_reservation(app, request, state, id),
        _ => {
            Err(ApiError::bad_request("Expecting one of 'volume', 'instance' and 'reservation_id'"))
        }
    }
}

/// Visits every reservation, because the id is a hash.
fn find_reservation(
    app: &App,
    request: &ApiRequest,
    state: &State,
    id: &str,
) -> Result<(MoveSubject, AgentId), ApiError> {
    let id = ReservationId::parse(id).map_err(|it| ApiError::invalid("reservation_id", it))?;
    let held = state.agents().flat_map(|agent| {
        agent
            .total
            .iter()
            .filter(|it| it.is_reserved())
            .map(move |it| (&agent.id, &it.reservations))
    });
    // The retry of a request may arrive after its move has finished.
    let moved =
        state.moves().filter_map(|it| Some((&it.request.source, it.request.subject.stack()?)));
    let found = held.chain(moved).find(|(agent_id, stack)| reservation_id(agent_id, stack) == id);
    let unknown = || ApiError::NotFound(format!("No agent has a reservation '{id}'"));
    let (agent_id, stack) = found.ok_or_else(unknown)?;
    let top = stack.last().filter(|top| app.viewer(request).can_view_role(top.role.as_str()));
    authorize(app, request, &top.ok_or_else(unknown)?.role)?;
    Ok((MoveSubject::reservation(agent_id, stack), agent_id.clone()))
}

fn find_instance(
    app: &App,
    request: &ApiRequest,
    state: &State,
    name: &str,
) -> Result<(MoveSubject, AgentId), ApiError> {
    let unknown = || {
        let text = format!("No agent has an instance '{name}'; instances are named like 'cache-0'");
        ApiError::NotFound(text)
    };
    let (subject, agent_id) = state.locate_instance(name).ok_or_else(unknown)?;
    let held = state.agent(&agent_id).ok_or_else(unknown)?.resources_to_move(&subject);
    if !held.iter().all(|resource| app.viewer(request).can_view(resource)) {
        return Err(unknown());
    }
    for role in held.iter().filter_map(Resource::reservation_role) {
        authorize(app, request, role)?;
    }
    Ok((subject, agent_id))
}

/// Returns the protocol of an agent's port. Fails if the agent cannot take part in a move now.
pub(super) fn scheme(view: &View, agent_id: &AgentId) -> Result<Scheme, ApiError> {
    let text = match view.sessions.get(agent_id).map(|session| session.transfer_scheme) {
        Some(Some(scheme)) => return Ok(scheme),
        Some(None) => capitalize(&crate::jobs::outdated(agent_id)),
        None => match view.state.agent(agent_id) {
            None => return Err(ApiError::unknown_agent()),
            Some(agent) if agent.presence.is_present() && !view.has_registered(agent_id) => {
                let reason = "an agent of the move has not yet registered with the new leader";
                return Err(ApiError::Overloaded { reason, retry_after: Duration::from_secs(1) });
            }
            Some(_) => format!("Agent {agent_id} is not connected; wait until it is back"),
        },
    };
    Err(ApiError::bad_request(text))
}

fn entry<'a>(view: &'a View, job: &'a Move) -> MoveStatus {
    let current_id = |checkpoint_id: &CheckpointId, former: &'a AgentId| {
        view.state.agent_by_checkpoint(checkpoint_id).map_or(former, |agent| &agent.id)
    };
    let from = current_id(&job.source, &job.request.source);
    let to = current_id(&job.target, &job.request.target);
    let (report, subject) = (obstacles::progress(view, job), &job.request.subject);
    let stops_tasks = !matches!(subject, MoveSubject::Volume(..));
    let mut status = build!(MoveStatus {
        move_id: job.id.0,
        state: match job.phase {
            Phase::Preparing => MoveState::Preparing,
            Phase::Copying => MoveState::Copying,
            Phase::Stopping => MoveState::Stopping,
            Phase::Syncing => MoveState::Syncing,
            Phase::Finished => MoveState::Finished,
            Phase::Cancelled => MoveState::Cancelled,
            Phase::Failed(_) => MoveState::Failed,
        },
        role: job.role.to_string(),
        instance: job.instance().map(str::to_owned),
        volumes: job
            .volumes
            .iter()
            .filter_map(Resource::volume_id)
            .map(ToString::to_string)
            .collect(),
        from: from.to_string(),
        to: to.to_string(),
        principal: job.principal.as_ref().map(ToString::to_string),
        bytes_per_second: job.request.bytes_per_second,
        copied_bytes: job.copied_bytes.saturating_add(report.map_or(0, |report| report.bytes)),
        reason: match &job.phase {
            Phase::Failed(reason) => Some(reason.to_string()),
            _ => obstacles::of_move(view, job).map(|(_, reason)| reason),
        },
        started_at: unversioned::seconds(job.started_at),
        stopped_at: job.stopped_at.filter(|_| stops_tasks).map(unversioned::seconds),
        ended_at: job.ended_at.map(unversioned::seconds),
    });
    status.reservation_id = subject.stack().map(|_| subject.name().to_owned());
    if job.is_running() && job.instance().is_none() {
        status.warnings = warnings(&view.state, &job.request);
    }
    if let Some(target) = view.state.agent_by_checkpoint(&job.target).filter(|_| job.is_running()) {
        status.warnings.extend(view.disk_warning(target, target.volumes_of_job(job.id).iter()));
    }
    status
}
