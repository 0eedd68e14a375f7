//! Converts between operator stream messages and the types of the HTTP API. Errors have the same
//! texts as over HTTP.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use http_body_util::BodyExt as _;
use proto::convert;
use proto::holdfast::operator::answer::Outcome as Answered;
use proto::holdfast::operator::{Accepted, Call, Operation, Refused, TransactionAccepted};
use proto::mesos::v1::offer;
use resources::types::id::AgentId;

use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode, Wait};
use crate::api::resources::transaction;
use crate::api::write::admission::AgentOperation;
use crate::api::write::execute::Outcome;
use crate::state;

/// Returns a call's options, except its version preconditions.
pub(super) fn options(call: &Call) -> Result<Options, ApiError> {
    let wait = call.wait_checkpointed_ms.map(Duration::from_millis);
    let run_mode = if call.dry_run { RunMode::DryRun } else { RunMode::Real };
    Ok(Options {
        wait: wait.map_or(Wait::Committed, Wait::checkpointed),
        run_mode,
        key: call.idempotency_key.as_deref().map(Options::key).transpose()?,
        if_version: None,
    })
}

/// Decodes one operation and its agent id.
pub(super) fn decode_operation(operation: Operation) -> Result<AgentOperation, ApiError> {
    let agent_id = agent_id(operation.agent_id)?;
    let wire = proto::json::decode_binary::<offer::Operation>(&operation.operation)
        .map_err(|error| ApiError::from_binary("Malformed operation", error))?;
    Ok((agent_id, convert::operation::from_wire(wire)?))
}

/// Decodes the operations of a transaction.
pub(super) fn decode_operations(
    operations: Vec<Operation>,
) -> Result<Vec<AgentOperation>, ApiError> {
    transaction::check_count(operations.len())?;
    let members = operations.into_iter().enumerate().map(|(position, operation)| {
        decode_operation(operation)
            .map_err(|failure| ApiError::InTransaction { position, failure: Box::new(failure) })
    });
    members.collect()
}

/// Returns the version preconditions of a transaction.
pub(super) fn versions(call: &Call) -> Result<BTreeMap<AgentId, u64>, ApiError> {
    let versions = call.if_versions.iter();
    versions.map(|(id, version)| Ok((agent_id(id.clone())?, *version))).collect()
}

/// Returns the version precondition of a single operation on this agent.
pub(super) fn only_version(call: &Call, agent_id: &AgentId) -> Result<Option<u64>, ApiError> {
    match versions(call)? {
        mut versions if versions.len() <= 1 => {
            let version = versions.remove(agent_id);
            if versions.is_empty() {
                Ok(version)
            } else {
                Err(ApiError::bad_request(
                    "Expecting 'if_versions' to be of the agent of the operation",
                ))
            }
        }
        _ => Err(ApiError::bad_request("Expecting 'if_versions' to be of one agent")),
    }
}

fn agent_id(id: String) -> Result<AgentId, ApiError> {
    AgentId::parse(id).map_err(|_| ApiError::unknown_agent())
}

/// Converts the outcome of an operation or a transaction.
pub(super) async fn outcome(outcome: Outcome) -> Result<Answered, ApiError> {
    let applied = match outcome {
        Outcome::Applied(applied) => applied,
        Outcome::DryRun(response) => return dry_run(response).await,
    };
    Ok(match applied {
        state::Response::Accepted { operation_id, resource_version, .. } => {
            let operation_id = operation_id.to_string();
            Answered::Accepted(Accepted { operation_id, resource_version })
        }
        state::Response::Transacted { transaction_id, operation_ids, versions } => {
            let versions = versions.into_iter().map(|(id, version)| (id.to_string(), version));
            Answered::Transaction(TransactionAccepted {
                transaction_id: transaction_id.to_string(),
                operation_ids: operation_ids.iter().map(ToString::to_string).collect(),
                resource_versions: versions.collect(),
            })
        }
        other => unreachable!("not a response to operations: {other}"),
    })
}

/// Returns the JSON body of a dry run unchanged.
async fn dry_run(response: Response) -> Result<Answered, ApiError> {
    let read_error = || ApiError::Internal("cannot read the dry-run response".to_owned());
    let body = response.into_body().collect().await.map_err(|_| read_error())?;
    let text = String::from_utf8(body.to_bytes().into()).map_err(|_| read_error())?;
    Ok(Answered::DryRun(text))
}

/// Converts an error, with the same fields as its JSON form.
pub(super) fn refused(failure: &ApiError) -> Refused {
    let report = failure.to_body();
    Refused {
        status: failure.status().as_u16().into(),
        code: report.code,
        reason: failure.reason().to_string(),
        message: report.message,
        agent_id: report.agent_id,
        wanted: report.wanted.unwrap_or_default(),
        available: report.available.unwrap_or_default(),
        blocked_by: report.blocked_by.unwrap_or_default(),
        hint: report.hint,
        index: report.index,
        operation_id: failure.operation_id().map(ToString::to_string),
        leader: failure.leader().map(str::to_owned),
    }
}

/// Returns the status code that the HTTP call would have.
pub(super) fn status(outcome: &Answered) -> StatusCode {
    match outcome {
        Answered::Accepted(_) | Answered::Transaction(_) => StatusCode::ACCEPTED,
        Answered::DryRun(_) => StatusCode::OK,
        Answered::Refused(refused) => u16::try_from(refused.status)
            .ok()
            .and_then(|status| StatusCode::from_u16(status).ok())
            .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    }
}
