//! Executes administrative commands for an agent or the whole cluster. The endpoint has already
//! authorized them, and only the state machine checks them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use axum::body::Body;
use axum::response::Response;
use resources::types::id::AgentId;

use super::dry_run;
use super::execute::call_leader;
use crate::api::app::App;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, RejectionError, UNKNOWN_AGENT};
use crate::api::request::options::{Options, RunMode};
use crate::auth;
use crate::leader::{Consistency, Mutation, Request};
use crate::state;
use crate::state::command::CommandKind;
use crate::state::command::rejection::Rejection;
use crate::state::operations::idempotency::IdempotencyKey;

/// Executes or dry-runs an agent command that is already authorized.
pub(crate) async fn execute(
    app: &App,
    request: &ApiRequest,
    options: Options,
    agent_id: AgentId,
    kind: CommandKind,
) -> Result<Response, ApiError> {
    app.check_level(kind.required_level())?;
    let if_versions = options.if_versions(&agent_id);
    if options.run_mode == RunMode::DryRun {
        let view = app.view(request, Consistency::Linearizable).await?;
        return dry_run::command(app, request, &view.state, &if_versions, &kind);
    }
    let result = propose(app, request, options.key, if_versions, kind.clone());
    result.await.map_err(|failure| to_mesos_error(&kind, failure))?;
    // An empty body has no content type.
    Ok(Response::new(Body::empty()))
}

/// Executes a cluster-wide command that is already authorized.
pub(crate) async fn execute_cluster(
    app: &App,
    request: &ApiRequest,
    options: Options,
    kind: CommandKind,
) -> Result<state::Response, ApiError> {
    app.check_level(kind.required_level())?;
    propose(app, request, options.key, BTreeMap::new(), kind).await
}

/// Proposes a command and waits for its result. A rejection is in the log, so it is already
/// audited.
pub(crate) async fn propose(
    app: &App,
    request: &ApiRequest,
    key: Option<IdempotencyKey>,
    if_versions: BTreeMap<AgentId, u64>,
    kind: CommandKind,
) -> Result<state::Response, ApiError> {
    let proposed =
        Request { caller: request.caller(key), if_versions, kind: Mutation::Admin(kind) };
    let result = call_leader(app, request, || app.handle.execute(proposed.clone()));
    result.await.inspect_err(|failure| {
        request.is_audited.store(matches!(failure, ApiError::Rejected(_)), Ordering::Relaxed);
    })
}

/// Maps an unknown agent to 404 for MARK_AGENT_GONE, as Mesos does. Other calls return 400.
pub(crate) fn to_mesos_error(kind: &CommandKind, failure: ApiError) -> ApiError {
    let is_unknown = matches!(
        &failure,
        ApiError::Rejected(refused) if matches!(
            **refused, RejectionError { rejection: Rejection::UnknownAgent { .. }, .. }
        )
    );
    match kind {
        CommandKind::MarkGone { .. } if is_unknown => agent_not_found(),
        _ => failure,
    }
}

/// Returns the 404 for an unknown agent.
pub(crate) fn agent_not_found() -> ApiError {
    ApiError::missing(schema::ErrorReason::AgentNotFound, UNKNOWN_AGENT.to_owned())
}

/// Checks that the caller may see and decide a restore of the masters.
pub(crate) fn authorize_restore(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    if app.config.authorizer.may(principal, auth::Action::ManageServers, None) {
        return Ok(());
    }
    Err(auth::Forbidden::of(principal, "manage", "a restore of the masters").into())
}
