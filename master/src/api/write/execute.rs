//! Executes operations and transactions for every endpoint: waits briefly for a leader, admits the
//! call, proposes it, and optionally waits for the agent's checkpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures::future;
use http::header::ETAG;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use raft::Stage;
use resources::types::id::{AgentId, OperationId};
use schema::TransactionResponse;
use tokio::time::Instant;

use super::admission::AgentOperation;
use super::{admission, dry_run, force_destroy};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::unversioned::stored_info;
use crate::api::request::ApiRequest;
use crate::api::request::audit_buffer::{AuditMode, TRANSACTION};
use crate::api::request::error::{ApiError, OPERATION_ID, RejectionError};
use crate::api::request::options::{Options, RunMode, Wait};
use crate::api::request::redirect::{LEADER_WAIT_MAX, LeaderLocation};
use crate::leader::{Consistency, Mutation, ProposeFailure, Request, RequestError, WaitError};
use crate::state;
use crate::state::codec::encoded_bytes;
use crate::state::command::limits::COMMAND_BYTES_MAX;
use crate::state::operations::{OperationState, name};

/// The response header with the transaction id.
const TRANSACTION_ID: HeaderName = HeaderName::from_static("holdfast-transaction-id");

/// Admits a mutating call if this master leads, waiting briefly if there is no leader.
pub(crate) async fn require_leader(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    let location = match app.leader_watch.leader_location() {
        LeaderLocation::Unknown => {
            app.leader_watch.wait_for_leader(None, Instant::now() + LEADER_WAIT_MAX).await?
        }
        known => known,
    };
    match location {
        LeaderLocation::Local(_) => Ok(()),
        LeaderLocation::Remote(_) | LeaderLocation::Unknown => Err(app.not_leader_error(request)),
    }
}

/// The outcome of a mutating call.
pub(crate) enum Outcome {
    /// The call is committed and applied, and checkpointed if the caller asked to wait for that.
    Applied(state::Response),
    /// The response of a dry run.
    DryRun(Response),
}

/// Executes an operation and returns 202 with an empty body.
pub(crate) async fn operation(
    app: &App,
    request: &ApiRequest,
    options: Options,
    target: AgentOperation,
) -> Result<Response, ApiError> {
    respond(request, operate(app, request, options, target).await?)
}

/// Authorizes, executes and audits one operation.
pub(crate) async fn operate(
    app: &App,
    request: &ApiRequest,
    options: Options,
    target: AgentOperation,
) -> Result<Outcome, ApiError> {
    let audit_mode = AuditMode::of(&options);
    let mut outcome = execute_operation(app, request, options, &target).await;
    if let Err(ApiError::Rejected(rejected)) = &mut outcome {
        rejected.name_operation([&target.1]);
    }
    let (operations, failure) = (std::slice::from_ref(&target), outcome.as_ref().err());
    app.audit_buffer.record_operations(request, audit_mode, name(&target.1), operations, failure);
    outcome
}

async fn execute_operation(
    app: &App,
    request: &ApiRequest,
    options: Options,
    target: &AgentOperation,
) -> Result<Outcome, ApiError> {
    // Rare futures are boxed to keep this one small.
    admission::operation(app, request, options.run_mode, target).await?;
    force_destroy::check(app, request, std::slice::from_ref(target)).await?;
    let (agent_id, operation) = target;
    let proposed = || Request {
        caller: request.caller(options.key.clone()),
        if_versions: options.if_versions(agent_id),
        kind: Mutation::Operate(agent_id.clone(), operation.clone()),
    };
    if options.run_mode == RunMode::DryRun {
        let response = Box::pin(dry_run::answer(app, request, &proposed())).await?;
        return Ok(Outcome::DryRun(response));
    }
    let applied = call_leader(app, request, || app.handle.execute(proposed())).await?;
    app.counters.accepted(operation);
    if let Wait::Checkpointed { timeout } = options.wait
        && let state::Response::Accepted { operation_id, .. } = &applied
    {
        Box::pin(wait_for_checkpoint(app, operation_id, Some(agent_id), timeout)).await?;
    }
    Ok(Outcome::Applied(applied))
}

/// Builds the HTTP response for an operation or a transaction.
fn respond(request: &ApiRequest, outcome: Outcome) -> Result<Response, ApiError> {
    let mut response = match outcome {
        Outcome::DryRun(response) => return Ok(response),
        Outcome::Applied(state::Response::Accepted { operation_id, resource_version, .. }) => {
            let mut response = Response::new(Body::empty());
            set_header(response.headers_mut(), OPERATION_ID, operation_id.as_str());
            set_header(response.headers_mut(), ETAG, &format!("\"{resource_version}\""));
            response
        }
        Outcome::Applied(state::Response::Transacted {
            transaction_id,
            operation_ids,
            versions,
        }) => {
            let body = TransactionResponse {
                transaction_id: transaction_id.to_string(),
                operation_ids: operation_ids.iter().map(ToString::to_string).collect(),
                resource_versions: versions.iter().map(|(id, it)| (id.to_string(), *it)).collect(),
            };
            let mut response = respond::json(request, &body)?;
            set_header(response.headers_mut(), TRANSACTION_ID, transaction_id.as_str());
            response
        }
        Outcome::Applied(other) => unreachable!("not a response to operations: {other}"),
    };
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Executes a transaction and returns 202 with its operation ids.
pub(crate) async fn transaction(
    app: &App,
    request: &ApiRequest,
    options: Options,
    if_versions: BTreeMap<AgentId, u64>,
    operations: Vec<AgentOperation>,
) -> Result<Response, ApiError> {
    respond(request, transact(app, request, options, if_versions, operations).await?)
}

/// Authorizes, executes and audits a transaction.
pub(crate) async fn transact(
    app: &App,
    request: &ApiRequest,
    options: Options,
    if_versions: BTreeMap<AgentId, u64>,
    operations: Vec<AgentOperation>,
) -> Result<Outcome, ApiError> {
    let audit_mode = AuditMode::of(&options);
    let mut outcome = execute_transaction(app, request, options, if_versions, &operations).await;
    if let Err(ApiError::Rejected(rejected)) = &mut outcome {
        rejected.name_operation(operations.iter().map(|(_, operation)| operation));
    }
    let failure = outcome.as_ref().err();
    app.audit_buffer.record_operations(request, audit_mode, TRANSACTION, &operations, failure);
    outcome
}

/// Makes the checks of a transaction that the state does not. `rest` completes its command.
pub(crate) async fn admit_transaction(
    app: &App,
    request: &ApiRequest,
    run_mode: RunMode,
    operations: &[AgentOperation],
    rest: &(impl serde::Serialize + Sync),
) -> Result<(), ApiError> {
    admission::transaction(app, request, run_mode, operations).await?;
    check_limits(app, request, operations, rest).await
}

/// Like [`admit_transaction`], for the plan of a desired state.
pub(crate) async fn admit_declaration(
    app: &App,
    request: &ApiRequest,
    operations: &[AgentOperation],
    declaration: &state::desired::Declaration,
) -> Result<(), ApiError> {
    admission::declaration(app, request, operations, declaration).await?;
    check_limits(app, request, operations, declaration).await?;
    // The plan is also a dry run, and a file should fail before its first batch.
    Ok(app.handle.preview_space(|| Mutation::Transact(operations.to_vec()))?)
}

async fn check_limits(
    app: &App,
    request: &ApiRequest,
    operations: &[AgentOperation],
    rest: &(impl serde::Serialize + Sync),
) -> Result<(), ApiError> {
    // The leader would find this out only after trying every operation on its own thread.
    let bytes = encoded_bytes(&(operations, rest));
    if bytes > COMMAND_BYTES_MAX {
        return Err(ApiError::OverLimit(format!(
            "The transaction takes {bytes} bytes in the log; the limit is {COMMAND_BYTES_MAX}. \
             Split it"
        )));
    }
    force_destroy::check(app, request, operations).await
}

async fn execute_transaction(
    app: &App,
    request: &ApiRequest,
    options: Options,
    if_versions: BTreeMap<AgentId, u64>,
    operations: &[AgentOperation],
) -> Result<Outcome, ApiError> {
    admit_transaction(app, request, options.run_mode, operations, &if_versions).await?;
    let proposed = || Request {
        caller: request.caller(options.key.clone()),
        if_versions: if_versions.clone(),
        kind: Mutation::Transact(operations.to_vec()),
    };
    if options.run_mode == RunMode::DryRun {
        return Ok(Outcome::DryRun(dry_run::answer(app, request, &proposed()).await?));
    }
    let applied = call_leader(app, request, || app.handle.execute(proposed())).await?;
    operations.iter().for_each(|(_, done)| app.counters.accepted(done));
    if let Wait::Checkpointed { timeout } = options.wait
        && let state::Response::Transacted { operation_ids, .. } = &applied
    {
        let waits = operation_ids.iter().map(|id| wait_for_checkpoint(app, id, None, timeout));
        future::try_join_all(waits).await?;
    }
    Ok(Outcome::Applied(applied))
}

/// Wraps a rejection. Its tasks are looked up, because the caller may view only some tasks.
pub(crate) async fn redact(
    app: &App,
    request: &ApiRequest,
    rejection: state::Rejection,
) -> RejectionError {
    let viewer = app.viewer(request);
    if rejection.tasks().is_empty() || viewer.can_view_all_tasks() {
        return RejectionError::new(rejection, &viewer);
    }
    let view = app.view(request, Consistency::Stale).await.ok();
    let can_view = |name: &state::TaskName| {
        let state = &view.as_ref()?.state;
        let task = stored_info::task(state.task(&name.framework_id, &name.task_id)?);
        Some(viewer.can_view_task(&state.framework(&name.framework_id)?.info, task.user()))
    };
    RejectionError::with_tasks(rejection, &viewer, &|name| can_view(name) == Some(true))
}

pub(crate) fn set_header(headers: &mut HeaderMap, name: HeaderName, text: &str) {
    if let Ok(value) = HeaderValue::from_str(text) {
        headers.insert(name, value);
    }
}

/// Runs a call on the leader. Retries after a leadership change only if the call was certainly not
/// executed.
pub(crate) async fn call_leader<T, F: Future<Output = Result<T, RequestError>>>(
    app: &App,
    request: &ApiRequest,
    execute: impl Fn() -> F,
) -> Result<T, ApiError> {
    /// A new call would only queue behind those that these stages already hold.
    const WRITE_STAGES: [Stage; 3] = [Stage::Apply, Stage::Loop, Stage::Quorum];
    let deadline = Instant::now() + LEADER_WAIT_MAX;
    let mut failed_term = None;
    let mut location = app.leader_watch.leader_location();
    loop {
        let LeaderLocation::Local(term) = location else {
            return Err(app.not_leader_error(request));
        };
        if let Some(stage) = app.handle.node().progress().stuck(&WRITE_STAGES) {
            return Err(ApiError::Stalled(stage));
        }
        match execute().await {
            Ok(done) => return Ok(done),
            Err(RequestError::Rejected(rejection)) => {
                let rejected = Box::pin(redact(app, request, rejection)).await;
                return Err(ApiError::Rejected(Box::new(RejectionError {
                    is_from_leader: true,
                    ..rejected
                })));
            }
            Err(RequestError::Propose(ProposeFailure::NotLeader | ProposeFailure::NoLeader)) => {
                failed_term = failed_term.max(Some(term));
                location =
                    Box::pin(app.leader_watch.wait_for_leader(failed_term, deadline)).await?;
            }
            Err(RequestError::Propose(failure)) => return Err(failure.into()),
        }
    }
}

pub(crate) async fn wait_for_checkpoint(
    app: &App,
    operation_id: &OperationId,
    agent_id: Option<&AgentId>,
    timeout: Duration,
) -> Result<(), ApiError> {
    match app.handle.wait_for_operation(operation_id, timeout).await {
        Ok(record) => match record.state {
            OperationState::Failed | OperationState::GoneByOperator => Err(ApiError::AgentFailed {
                operation_id: record.operation_id.clone(),
                agent_id: record.agent_id.clone(),
                reason: record.failure().to_string(),
            }),
            OperationState::Pending | OperationState::Finished => Ok(()),
        },
        Err(WaitError::Timeout | WaitError::LeadershipLost | WaitError::UnknownOperation) => {
            Err(ApiError::NotSettled {
                operation_id: operation_id.clone(),
                agent_id: agent_id.cloned(),
                waited: timeout,
            })
        }
    }
}
