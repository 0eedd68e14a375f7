//! Gives a repeated call its first result, although that call has changed the state.
//!
//! Some handlers build their command from the state, or check it there before they propose it. The
//! digest of such a request is stored with its key, so that a repeat is recognized without its
//! command. A client that builds its request from the state stores a note with the key instead.

use axum::response::Response;
use http::StatusCode;
use schema::StoredKey;
use schema::routes::Route;
use sha2::{Digest as _, Sha256};

use crate::api::app::App;
use crate::api::moves;
use crate::api::render::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::services::{self, backups, drains};
use crate::leader::{Consistency, View};
use crate::state;
use crate::state::command::{KeyDetails, level};

/// Returns whether a route's handler depends on the state. No body of these has a chosen secret,
/// which its digest would expose to guessing.
const fn is_planned(route: Route) -> bool {
    matches!(
        route,
        Route::StartMove
            | Route::StartDrain
            | Route::StartBackupJob
            | Route::ReconcileAgent
            | Route::KillTask
            | Route::SetTeam
            | Route::SetFrameworkPrincipal
            | Route::EditService
            | Route::RevertService
            | Route::ScaleService
            | Route::StopService
            | Route::RestartService
            | Route::ReplaceInstance
    )
}

/// Sets the details that the request's key is stored with.
pub(super) async fn prepare(
    app: &App,
    request: &mut ApiRequest,
    route: Route,
) -> Result<(), ApiError> {
    let note = Options::note(request)?;
    let digest = if is_planned(route) { Box::pin(digest(request)).await } else { None };
    if (note.is_some() || digest.is_some()) && app.handle.level() >= level::KEY_DETAILS {
        request.key_details = Some(Box::new(KeyDetails { request: digest, note, reply: None }));
    }
    Ok(())
}

/// Hashes a request that has a key, except for how long it waits. The handler reports a malformed
/// one.
async fn digest(request: &mut ApiRequest) -> Option<[u8; 32]> {
    let is_keyed = |it: &Options| it.key.is_some() && it.run_mode == RunMode::Real;
    let options = Options::of(request).ok().filter(is_keyed)?;
    let body = request.bytes().await.ok()?;
    let mut query = request.query().ok()?.clone();
    query.retain(|name, _| name != "wait" && name != "timeout");
    let (method, path) = (request.head.method.as_str(), request.head.uri.path());
    let head = serde_json::to_vec(&(method, path, query, options.if_version)).ok()?;
    Some(Sha256::new().chain_update(head).chain_update(body).finalize().into())
}

/// Replaces a handler's refusal by the first result, if the request is a repeat. Looking only
/// afterwards also finds a first call that was committed while the handler ran.
pub(super) async fn first_result(
    app: &App,
    request: &mut ApiRequest,
    route: Route,
    id: &str,
    failure: ApiError,
) -> Result<Response, ApiError> {
    let has_digest = request.key_details.as_ref().is_some_and(|it| it.request.is_some());
    let is_from_log = matches!(&failure, ApiError::Rejected(it) if it.is_from_leader);
    if !has_digest || is_from_log || !matches!(failure.status().as_u16(), 400 | 404 | 409) {
        return Err(failure);
    }
    let (key, body) = (Options::of(request)?.key, request.bytes().await?);
    // A stale read suffices: it is no older than the state that the handler has seen.
    let view = app.view(request, Consistency::Stale).await?;
    let entry = key.and_then(|key| view.state.keys().get(request.principal.clone(), key, view.now));
    let Some(entry) = entry.filter(|it| it.has_request(request.key_details.as_deref())) else {
        return Err(failure);
    };
    let accepted = |mut response: Response| {
        *response.status_mut() = StatusCode::ACCEPTED;
        response
    };
    match (route, entry.response.clone()) {
        (_, state::Response::Rejected(rejection)) => {
            Err(ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request)))))
        }
        (Route::StartMove, state::Response::MoveStarted { move_id }) => {
            moves::show(app, &view, request, &move_id.to_string()).map(accepted)
        }
        (Route::StartBackupJob, response) => {
            backups::started(app, request, &view, &view.state, &response, false)
        }
        (Route::StartDrain, _) => {
            drains::repeated(app, &view, request, &body, view.now.since(entry.clock)).map(accepted)
        }
        (Route::KillTask | Route::SetFrameworkPrincipal, _) => Ok(respond::done()),
        (_, response @ state::Response::Service(_)) => {
            respond::json(request, &services::write::result(app, request, id, response, false)?)
        }
        _ => {
            let reply = entry.details.as_ref().and_then(|it| it.reply.as_deref());
            let reply = reply.and_then(|it| serde_json::from_str::<serde_json::Value>(it).ok());
            respond::json(request, &reply.ok_or(failure)?)
        }
    }
}

/// Handles `GET /api/v1/keys`.
pub(super) fn show(view: &View, request: &ApiRequest) -> Result<Response, ApiError> {
    let key = request.query()?.get("key");
    let key = key.ok_or_else(|| ApiError::bad_request("Expecting the parameter 'key'"))?;
    let find = |key| view.state.keys().get(request.principal.clone(), key, view.now);
    let unknown = || ApiError::NotFound("No outcome is stored under this key".to_owned());
    let entry = Options::key(key).ok().and_then(find).ok_or_else(unknown)?;
    let mut stored = StoredKey::default();
    stored.note = entry.details.as_ref().and_then(|it| it.note.clone());
    respond::json(request, &stored)
}
