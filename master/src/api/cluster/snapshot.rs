//! `GET /api/v1/snapshot`: exports the committed state as one checksummed file. It is serialized
//! in memory, and needs no disk space. `/api/v1/restore` shows and lifts the holds that follow a
//! restore.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use resources::types::id::{AgentId, VolumeId};
use schema::{ClaimAgents, RestoreDecision, SecretKeys};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::advice::restore::report;
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::{ApiError, RejectionError};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, rules};
use crate::auth::Action;
use crate::leader::Consistency;
use crate::state::RivalStatus;
use crate::state::command::restore::RestoreCommand;
use crate::state::{CommandKind, State};

/// The number of parts buffered ahead of the socket, each at most 1 MiB.
const PARTS_AHEAD: usize = 4;

/// Streams the snapshot file.
pub(crate) async fn save(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    if !app.config.authorizer.may(request.principal.as_ref(), Action::ManageServers, None) {
        return Err(ApiError::Forbidden("not authorized to export a snapshot".to_owned()));
    }
    // The read barrier ensures that the snapshot includes every write acknowledged before this
    // call.
    authorize_contents(app, request, &app.view(request, Consistency::Linearizable).await?.state)?;
    let export = app.handle.export().await.map_err(|_| ApiError::NoLeader)?;
    // The export may include later writes.
    authorize_contents(app, request, &app.view(request, Consistency::Stale).await?.state)?;
    tracing::info!(index = export.index().0, "exporting a snapshot");
    let (parts, body) = mpsc::channel::<std::io::Result<Bytes>>(PARTS_AHEAD);
    tokio::task::spawn_blocking(move || {
        for part in export {
            if let Err(error) = &part {
                tracing::warn!(%error, "snapshot export failed");
            }
            if parts.blocking_send(part).is_err() {
                // The client disconnected.
                return;
            }
        }
    });
    let mut response = Response::new(Body::from_stream(ReceiverStream::new(body)));
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, binary);
    Ok(response)
}

/// Requires the unrestricted right to view each kind of object in the state, because a backup
/// cannot be filtered.
fn authorize_contents(app: &App, request: &ApiRequest, state: &State) -> Result<(), ApiError> {
    let has_workloads = state.services().next().is_some()
        || state.frameworks().chain(state.completed_frameworks()).next().is_some();
    let has_maintenance = state.maintenance().machines().next().is_some();
    let needed = [
        (Action::ViewRole, true),
        (Action::ViewFramework, has_workloads),
        (Action::ViewTask, has_workloads),
        (Action::ViewExecutor, has_workloads),
        (Action::ViewSecret, state.secrets().current().next().is_some()),
        (Action::GetQuota, state.quotas().next().is_some()),
        (Action::GetMaintenanceSchedule, has_maintenance),
        (Action::GetMaintenanceStatus, has_maintenance),
        (Action::ViewFlags, state.acls().is_some()),
    ];
    let may = |action| app.config.authorizer.may_on_all_objects(request.principal.as_ref(), action);
    let missing = needed.into_iter().filter(|(action, is_needed)| *is_needed && !may(*action));
    let missing = missing.map(|(action, _)| action.key()).collect::<Vec<_>>().join(", ");
    if missing.is_empty() {
        return Ok(());
    }
    Err(ApiError::Forbidden(format!(
        "not authorized to export a snapshot: its contents need {missing} on all objects"
    )))
}

/// Handles `GET /api/v1/restore`.
pub(crate) fn restore_status(
    app: &App,
    view: &crate::leader::View,
    request: &ApiRequest,
    keys: &SecretKeys,
) -> Result<Response, ApiError> {
    admin::authorize_restore(app, request)?;
    let mut status = report(view);
    let has_secrets = view.state.encrypted_values().next().is_some();
    if let Some(error) = keys.error.as_ref().filter(|_| status.open && has_secrets) {
        // Every other step could stop an instance that cannot start again without its secrets.
        let text = format!(
            "before anything else, give the master the key for its secrets (see \"Keys\" in \
             docs/backups/restoring.md), because stopped instances cannot start: {error}"
        );
        status.steps = schema::Action::Manual.step(text).into();
    }
    if let Some(RivalStatus::Yielding(side) | RivalStatus::LeftBehind(side)) =
        view.state.rival_status()
    {
        let text = format!(
            "these masters are not the cluster, because the agents follow the masters at {}; \
             `holdfast doctor` has the steps",
            side.address
        );
        status.steps = schema::Action::Manual.step(text).into();
    }
    respond::json(request, &status)
}

/// Handles `POST /api/v1/restore`, and returns the resulting status.
pub(crate) async fn decide_restore(
    app: &App,
    request: &mut ApiRequest,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let decision = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Expecting 'keep' or 'finish': {error}")))?;
    let command = match decision {
        RestoreDecision::Finish { force } => RestoreCommand::Finish { is_forced: force },
        RestoreDecision::Keep { agent_id, role, volume_id } => {
            let invalid = |error| ApiError::bad_request(format!("{error}"));
            let volume = (rules::owner_role(&role)?, VolumeId::parse(volume_id).map_err(invalid)?);
            RestoreCommand::Keep { agent_id: AgentId::parse(agent_id).map_err(invalid)?, volume }
        }
    };
    execute(app, request, options, command).await
}

/// Handles `POST /api/v1/restore/claim`, and returns the resulting status.
pub(crate) async fn claim_agents(
    app: &App,
    request: &mut ApiRequest,
) -> Result<Response, ApiError> {
    let options = Options::for_cluster(request)?;
    let _: ClaimAgents = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Expecting {{}}: {error}")))?;
    let rivals = app.view(request, Consistency::Stale).await?.rivals;
    let followed = rivals.iter().filter(|it| !it.agents.is_empty());
    let rival = followed.map(|it| it.side.incarnation).max();
    execute(app, request, options, RestoreCommand::Claim { rival }).await
}

async fn execute(
    app: &App,
    request: &mut ApiRequest,
    options: Options,
    command: RestoreCommand,
) -> Result<Response, ApiError> {
    let kind = CommandKind::Restore(command.clone());
    request.set_command(&kind);
    admin::authorize_restore(app, request)?;
    let keys = app.secret_keys().await;
    if options.run_mode == RunMode::DryRun {
        let mut view = app.view(request, Consistency::Linearizable).await?;
        let draft = view.state.try_restore(&command).map_err(|rejection| {
            ApiError::Rejected(Box::new(RejectionError::new(rejection, &app.viewer(request))))
        })?;
        view.state = draft.snapshot().into();
        return restore_status(app, &view, request, &keys);
    }
    admin::execute_cluster(app, request, options, kind).await?;
    // A stale read suffices: the leader applies every write before it responds.
    restore_status(app, &app.view(request, Consistency::Stale).await?, request, &keys)
}
