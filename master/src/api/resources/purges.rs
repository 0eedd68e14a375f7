//! `/api/v1/purges`: starts, previews, lists and cancels purges. The state machine decides which
//! resources a purge releases.

use std::collections::BTreeMap;

use axum::response::Response;
use http::StatusCode;
use resources::operation::Operation;
use resources::operation::validate::LABELS_MAX;
use resources::resource::{Label, Resource};
use resources::types::id::FrameworkId;
use schema::{
    LabelSelector, PurgeAction, PurgeItem, PurgePreview, PurgeRequest, PurgeStarted, PurgeState,
    PurgeStatus, filters,
};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::selection::{Selection, too_many_labels};
use crate::api::render::{typed, unversioned};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::write::{admin, rules};
use crate::auth::{Action, Forbidden, Viewer};
use crate::leader::Consistency;
use crate::state;
use crate::state::reservations::ownership::purges::{Purge, PurgeId, Scope};
use crate::state::{Agent, CommandKind, State, SyncStatus};

/// Handles `POST /api/v1/purges`. Returns 202 with the purge id once it is committed and applied.
pub(crate) async fn start(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let scope = scope(&request.bytes().await?)?;
    let kind = CommandKind::Purge { scope: scope.clone() };
    request.set_command(&kind);
    authorize(app, request)?;
    let state = app.view(request, Consistency::Linearizable).await?.state;
    let in_scope =
        || state.agents().flat_map(|agent| agent.in_scope(&scope).map(move |it| (agent, it)));
    if !in_scope().all(|(agent, resource)| may_purge(app, request, agent, &scope, resource)) {
        let all = format!("all resources of {scope}");
        return Err(Forbidden::of(request.principal.as_ref(), "purge", &all).into());
    }
    if options.run_mode == RunMode::DryRun {
        let objects: Vec<PurgeItem> = in_scope().map(|(agent, it)| item(agent, it)).collect();
        return respond::json(request, &PurgePreview { dry_run: true, objects });
    }
    let state::Response::PurgeStarted { purge_id: id } =
        admin::execute_cluster(app, request, options, kind).await?
    else {
        unreachable!("a purge command replies with a purge id");
    };
    let mut response = respond::json(request, &PurgeStarted { purge_id: id.0 })?;
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Handles `POST /api/v1/purges/{id}/cancel` and returns the resulting status.
pub(crate) async fn cancel(
    app: &App,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    authorize(app, request)?;
    let mut state = app.view(request, Consistency::Linearizable).await?.state;
    let kind = CommandKind::CancelPurge { purge_id: find(&state, id)?.id };
    request.set_command(&kind);
    if options.run_mode == RunMode::Real {
        admin::execute_cluster(app, request, options, kind).await?;
        // A stale read suffices: the leader applies every write before it responds.
        state = app.view(request, Consistency::Stale).await?.state;
    }
    show(app, &state, request, id)
}

/// GET /api/v1/purges.
pub(crate) fn list(app: &App, state: &State, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let selection = Selection::of(request, filters::PURGES)?;
    let entries = entries(state, state.purges(), &app.viewer(request)).into_iter();
    let keyed = entries.map(|entry| ([format!("{:020}", entry.purge_id), String::new()], entry));
    selection.respond(request, keyed)
}

/// GET /api/v1/purges/{id}.
pub(crate) fn show(
    app: &App,
    state: &State,
    request: &ApiRequest,
    id: &str,
) -> Result<Response, ApiError> {
    authorize(app, request)?;
    respond::json(request, &entries(state, [find(state, id)?], &app.viewer(request))[0])
}

fn scope(body: &[u8]) -> Result<Scope, ApiError> {
    let parsed = serde_json::from_slice(body).map_err(|error| {
        ApiError::bad_request(format!("Expecting one of 'role', 'framework_id', 'labels': {error}"))
    })?;
    match parsed {
        PurgeRequest::Role(name) => rules::owner_role(&name).map(Scope::Role),
        PurgeRequest::FrameworkId(id) => FrameworkId::parse(id)
            .map(Scope::Framework)
            .map_err(|error| ApiError::invalid("framework_id", error)),
        PurgeRequest::Labels(labels) if labels.is_empty() => {
            Err(ApiError::bad_request("Expecting a label: without any, everything would be purged"))
        }
        PurgeRequest::Labels(labels) if labels.len() > LABELS_MAX => {
            Err(too_many_labels(labels.len()))
        }
        PurgeRequest::Labels(labels) => {
            let label = |LabelSelector { key, value }| Label {
                key: key.into(),
                value: value.map(Into::into),
            };
            Ok(Scope::Labels(labels.into_iter().map(label).collect()))
        }
    }
}

/// Requires the permission to destroy and unreserve any principal's resources, because the affected
/// set is known only at commit time.
fn authorize(app: &App, request: &ApiRequest) -> Result<(), Forbidden> {
    let principal = request.principal.as_ref();
    let may = |action| app.config.authorizer.may(principal, action, None);
    if may(Action::DestroyVolume) && may(Action::UnreserveResources) {
        Ok(())
    } else {
        Err(Forbidden::of(principal, "destroy and unreserve", "resources of any principal"))
    }
}

/// Returns whether the caller may view a resource and the ACLs on its owner allow releasing it.
fn may_purge(
    app: &App,
    request: &ApiRequest,
    agent: &Agent,
    scope: &Scope,
    resource: &Resource,
) -> bool {
    let may = |operation| {
        let creator = |volume: &Resource| Some(volume.creator().cloned());
        app.config.authorizer.operation(request.principal.as_ref(), &operation, creator).is_ok()
    };
    let is_volume = resource.is_persistent_volume();
    let is_unreserved = !is_volume || agent.is_in_scope(scope, &resource.to_plain_disk());
    app.viewer(request).can_view(resource)
        && (!is_volume || may(Operation::Destroy { volumes: vec![resource.clone()] }))
        && (!is_unreserved || may(Operation::Unreserve { resources: vec![resource.clone()] }))
}

fn find<'a>(state: &'a State, id: &str) -> Result<&'a Purge, ApiError> {
    let purge = id.parse().ok().and_then(|number| state.purge(PurgeId(number)));
    purge.ok_or_else(|| ApiError::NotFound("No purge found with specified ID".to_owned()))
}

/// Builds the status of these purges in one pass over the agents.
fn entries<'a>(
    state: &'a State,
    purges: impl IntoIterator<Item = &'a Purge>,
    viewer: &Viewer<'_>,
) -> Vec<PurgeStatus> {
    let mut entries: BTreeMap<PurgeId, PurgeStatus> =
        purges.into_iter().map(|purge| (purge.id, ended_status(purge, viewer))).collect();
    for agent in state.agents() {
        for (id, remaining) in agent.claims() {
            let Some(entry) = entries.get_mut(&id) else { continue };
            entry.state = PurgeState::Running;
            entry.agents.push(agent.id.to_string());
            let visible = remaining.iter().filter(|resource| viewer.can_view(resource));
            entry.objects.extend(visible.map(|resource| item(agent, resource)));
        }
    }
    entries.into_values().collect()
}

fn ended_status(purge: &Purge, viewer: &Viewer<'_>) -> PurgeStatus {
    PurgeStatus {
        purge_id: purge.id.0,
        scope: match &purge.scope {
            Scope::Role(role) if !viewer.can_view_role(role.as_str()) => "role".to_owned(),
            scope => scope.to_string(),
        },
        state: if purge.is_cancelled { PurgeState::Cancelled } else { PurgeState::Finished },
        principal: purge.principal.as_ref().map(ToString::to_string),
        started_at: unversioned::seconds(purge.started_at),
        destroyed: purge.destroyed,
        unreserved: purge.unreserved,
        kept: purge.kept,
        agents: Vec::new(),
        objects: Vec::new(),
    }
}

fn item(agent: &Agent, resource: &Resource) -> PurgeItem {
    let wait = if !agent.presence.is_present() {
        Some("once the agent is back")
    } else if agent.status.sync_status() != SyncStatus::InSync {
        Some("once the agent is reconciled")
    } else {
        agent.used.counterpart(resource).map(|_| "once its tasks have ended")
    };
    let (action, reason) = match agent.skip_reason(resource) {
        Some(skip_reason) => (PurgeAction::Keep, Some(skip_reason.to_string())),
        None if resource.is_persistent_volume() => (PurgeAction::Destroy, wait.map(str::to_owned)),
        None => (PurgeAction::Unreserve, wait.map(str::to_owned)),
    };
    PurgeItem {
        agent_id: agent.id.to_string(),
        action,
        reason,
        resource: typed::resource(resource),
    }
}
