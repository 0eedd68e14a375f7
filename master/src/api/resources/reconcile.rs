//! Reports how an agent's disk differs from the log, and handles `POST
//! /api/v1/agents/{id}/reconcile`, with which an operator adopts, forgets or recreates each
//! differing object.
//!
//! A reconciliation sends one event for each resource that it forgets, then one for each that it
//! adopts, and last `AGENT_UPDATED`. These events have no `operation_id`, and include the
//! unreserved resources that make up the difference.

use axum::response::Response;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::AgentId;
use schema::{CheckFailure, DifferingObject, Discrepancy, ReconcileRequest, ReconcileResponse};

use crate::advice::reconcile::{choices, keep_recreates};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::typed;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run};
use crate::auth::Viewer;
use crate::leader::Consistency;
use crate::state::agents::Agent;
use crate::state::agents::reconcile::{Choice, DiskState, ReconcileRefusal};
use crate::state::command::rejection::Rejection;
use crate::state::command::{CommandKind, SyncStatus};

/// Only the round that settles the last difference can give orders. An object that an earlier round
/// was to recreate would be forgotten instead.
const TOO_MANY_TO_RECREATE: &str = "too many objects differ to recreate them: put back the newer \
    disk of the side that was restored; --accept would forget them, and leave their files in place";

/// Returns the differences on an agent that the caller may view.
pub(super) fn discrepancy(agent: &Agent, viewer: &Viewer<'_>) -> Option<Discrepancy> {
    let sync_status = agent.status.sync_status();
    if sync_status == SyncStatus::InSync {
        return None;
    }
    let difference = agent.status.difference();
    let is_truncated =
        difference.as_ref().is_some_and(|found| agent.is_difference_truncated(found));
    let next_step = match &difference {
        None => "wait until the agent is connected and reports its resources".to_owned(),
        Some(found)
            if is_truncated
                && found.missing.iter().any(|it| keep_recreates(found, sync_status, it, true)) =>
        {
            TOO_MANY_TO_RECREATE.to_owned()
        }
        Some(found) => {
            let drops_nothing =
                !found.missing.iter().any(|it| keep_recreates(found, sync_status, it, true));
            let flag = if drops_nothing { "--accept" } else { "--keep" };
            format!(
                "put back the newer disk of the side that was restored, or keep the volumes of \
                 both sides with their data: holdfast agent reconcile {} {flag}",
                agent.id
            )
        }
    };
    let (foreign, missing) = difference.as_ref().map(|d| (&*d.foreign, &*d.missing)).unzip();
    let (foreign, missing) = (foreign.unwrap_or_default(), missing.unwrap_or_default());
    let objects = |kind: &'static str,
                   list: &[Resource],
                   next_step: fn(&Resource) -> &'static str|
     -> Vec<DifferingObject> {
        let numbered = list.iter().zip(1..).filter(|(resource, _)| viewer.can_view(resource));
        let object = |(resource, number): (&Resource, usize)| {
            let next_step = next_step(resource).to_owned();
            let (name, resource) = (format!("{kind}-{number}"), typed::resource(resource));
            DifferingObject { name, next_step, resource }
        };
        numbered.map(object).collect()
    };
    Some(Discrepancy {
        sync_status: sync_status.to_string(),
        applied_seq: difference.as_ref().map(|found| found.disk_state.applied_seq.0),
        digest: difference.as_ref().map(|found| digest(found.disk_state)),
        foreign: objects("foreign", foreign, |_| "--adopt: the masters record it as it is"),
        missing: objects("missing", missing, missing_options),
        is_truncated,
        next_step: consequences(agent) + &next_step,
    })
}

/// Describes what reconciling an agent ends after a restore of the masters.
fn consequences(agent: &Agent) -> String {
    let (stops, orders) = (agent.spared_processes().count(), agent.pending.len());
    if !agent.is_unreconciled() || stops + orders == 0 {
        return String::new();
    }
    format!(
        "reconciling stops {stops} tasks and executors that the restored masters do not know, each \
         with its grace period, and cancels {orders} pending orders; "
    )
}

fn missing_options(resource: &Resource) -> &'static str {
    if resource.is_persistent_volume() {
        "--recreate: the volume is created again, with the files that are still in its directory; \
         --forget: the volume is dropped, and its files stay on the disk, out of reach of tasks"
    } else if resource.is_dynamically_reserved() {
        "--recreate: it is reserved again; --forget: the reservation is dropped"
    } else {
        "--forget: the masters stop counting it as unreserved; no data is affected"
    }
}

fn digest(disk_state: DiskState) -> String {
    format!("{:032x}", disk_state.digest)
}

/// Handles `POST /api/v1/agents/{id}/reconcile`.
pub(crate) async fn call(
    app: &App,
    request: &mut ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let options = Options::of(request)?;
    let body = request.bytes().await?;
    let body: ReconcileRequest = negotiate::json_object(&body).map_err(|error| {
        ApiError::bad_request(format!("Expecting {{\"accept\":true}} or choices: {error}"))
    })?;
    let view = app.view(request, Consistency::Linearizable).await?;
    let unknown = ApiError::unknown_agent;
    let agent_id = AgentId::parse(id).map_err(|_| unknown())?;
    let agent = view.state.agent(&agent_id).ok_or_else(unknown)?;
    let refuse = |refusal| {
        let rejection = Rejection::Reconcile { agent_id: agent_id.clone(), refusal };
        ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
    };
    let Some(difference) = agent.status.difference() else {
        return Err(refuse(match agent.status.sync_status() {
            SyncStatus::InSync => ReconcileRefusal::InSync,
            SyncStatus::Regressed | SyncStatus::Diverged => ReconcileRefusal::TotalUnknown,
        }));
    };
    if body.digest.as_ref().is_some_and(|seen| *seen != digest(difference.disk_state)) {
        return Err(refuse(ReconcileRefusal::Stale { found: difference.disk_state }));
    }
    let disk_state = difference.disk_state;
    let sync_status = agent.status.sync_status();
    let plan = |with_reservations| {
        choices(&body, &difference, |it| {
            body.keep && keep_recreates(&difference, sync_status, it, with_reservations)
        })
        .map_err(|error| ApiError::bad_request(error.to_string()))
    };
    let mut choices = plan(true)?;
    if body.keep && view.state.try_reconcile(&agent_id, disk_state, &choices).is_err() {
        // The reservations of both sides may not fit together. Volumes come first.
        choices = plan(false)?;
    }
    let kind = CommandKind::Reconcile {
        agent_id: agent_id.clone(),
        held: disk_state,
        choices: choices.clone(),
    };
    request.set_command(&kind);
    authorize(app, request, &choices)?;
    // This stops the tasks that the backup lacks, even if no object differs.
    if view.state.is_restore_open() {
        admin::authorize_restore(app, request)?;
    }
    let mut response = describe(&agent_id, &choices, &app.viewer(request));
    response.is_truncated = agent.is_difference_truncated(&difference);
    if response.is_truncated && choices.iter().any(|choice| matches!(choice, Choice::Recreate(_))) {
        return Err(ApiError::bad_request(TOO_MANY_TO_RECREATE));
    }
    if options.run_mode == RunMode::DryRun {
        response.dry_run = true;
        if let Err(rejection) = view.state.try_reconcile(&agent_id, disk_state, &choices) {
            let refused = Box::new(RejectionError::new(rejection, &app.viewer(request)));
            let failure = ApiError::Rejected(refused);
            response.failing.push(CheckFailure::from(&failure));
            return dry_run::with_reasons(request, &response, &[failure]);
        }
        return respond::json(request, &response);
    }
    let if_versions = options.if_versions(&agent_id);
    request.set_reply(&response);
    admin::propose(app, request, options.key, if_versions, kind).await?;
    respond::json(request, &response)
}

fn describe(agent_id: &AgentId, choices: &[Choice], viewer: &Viewer<'_>) -> ReconcileResponse {
    let (mut adopted, mut forgotten, mut recreated) = (Vec::new(), Vec::new(), Vec::new());
    for choice in choices {
        let (list, resource) = match choice {
            Choice::Adopt(resource) => (&mut adopted, resource),
            Choice::Forget(resource) => (&mut forgotten, resource),
            Choice::Recreate(resource) => (&mut recreated, resource),
        };
        if viewer.can_view(resource) {
            list.push(typed::resource(resource));
        }
    }
    let (agent_id, failing) = (agent_id.to_string(), Vec::new());
    ReconcileResponse {
        agent_id,
        dry_run: false,
        adopted,
        forgotten,
        recreated,
        is_truncated: false,
        failing,
    }
}

/// Authorizes the equivalent operations: RESERVE and CREATE for adopted or recreated objects,
/// UNRESERVE and DESTROY for forgotten ones.
fn authorize(app: &App, request: &ApiRequest, choices: &[Choice]) -> Result<(), ApiError> {
    // Even without choices, a reconciliation can stop the tasks of other roles.
    if app.config.authorizer.is_confined(request.principal.as_ref()) {
        return Err(ApiError::Forbidden("a team may not reconcile agents".to_owned()));
    }
    for choice in choices {
        let operations = match choice {
            Choice::Adopt(resource) | Choice::Recreate(resource) => [
                as_reservation(resource)
                    .map(|resources| Operation::Reserve { resources, source: vec![] }),
                as_volume(resource).map(|volumes| Operation::Create { volumes }),
            ],
            Choice::Forget(resource) => [
                as_reservation(resource).map(|resources| Operation::Unreserve { resources }),
                as_volume(resource).map(|volumes| Operation::Destroy { volumes }),
            ],
        };
        for operation in operations.iter().flatten() {
            let creator = |volume: &Resource| {
                Some(volume.disk.as_ref()?.persistence.as_ref()?.principal.clone())
            };
            let principal = request.principal.as_ref();
            app.config
                .authorizer
                .operation(principal, operation, creator)
                .map_err(ApiError::from)?;
        }
    }
    Ok(())
}

fn as_reservation(resource: &Resource) -> Option<Vec<Resource>> {
    resource.is_dynamically_reserved().then(|| vec![resource.to_plain_disk()])
}

fn as_volume(resource: &Resource) -> Option<Vec<Resource>> {
    resource.is_persistent_volume().then(|| vec![resource.clone()])
}
