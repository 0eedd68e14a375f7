//! Executes operations and transactions for every endpoint: waits briefly for a leader, admits the
//! call, proposes it, and optionally waits for the agent's checkpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures::future;
use http::header::ETAG;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use resources::types::id::{AgentId, OperationId};
use serde::Serialize;
use tokio::time::Instant;

use super::admission::Asked;
use super::audit_buffer::Manner;
use super::{admission, disk_full, dry_run, force_destroy};
use crate::api::App;
use crate::api::extension::audit;
use crate::api::request::Incoming;
use crate::api::request::error::{Failure, OPERATION_ID, Refused};
use crate::api::request::options::{Earnest, Options, Wait};
use crate::api::request::redirect::{HOLD_MAX, Standing};
use crate::api::unversioned::read;
use crate::leader::{
    Accepted, Call, NotSettled, ProposeFailure, Refusal, Request, Transaction, TransactionAccepted,
};
use crate::state::codec::encoded_bytes;
use crate::state::command::limits::COMMAND_BYTES_MAX;
use crate::state::operations::{OperationState, name};

/// The response header with the transaction id.
const TRANSACTION_ID: HeaderName = HeaderName::from_static("holdfast-transaction-id");

/// Admits a mutating call if this master leads, waiting briefly if there is no leader.
pub(crate) async fn admit(app: &App, incoming: &Incoming) -> Result<(), Failure> {
    let standing = match app.gate.standing() {
        Standing::Nowhere => app.gate.hold(None, Instant::now() + HOLD_MAX).await?,
        known => known,
    };
    match standing {
        Standing::Here(_) => Ok(()),
        Standing::Elsewhere(_) | Standing::Nowhere => Err(app.not_here(incoming)),
    }
}

/// The outcome of a mutating call.
pub(crate) enum Outcome<T> {
    /// The call is committed and applied, and checkpointed if the caller asked to wait for that.
    Accepted(T),
    /// The response of a dry run.
    DryRun(Response),
}

/// Executes an operation and returns 202 with an empty body.
pub(crate) async fn operation(
    app: &App,
    incoming: &Incoming,
    options: Options,
    asked: Asked,
) -> Result<Response, Failure> {
    let accepted = match operate(app, incoming, options, asked).await? {
        Outcome::Accepted(accepted) => accepted,
        Outcome::DryRun(response) => return Ok(response),
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::ACCEPTED;
    put(response.headers_mut(), OPERATION_ID, accepted.operation_id.as_str());
    put(response.headers_mut(), ETAG, &format!("\"{}\"", accepted.resource_version));
    Ok(response)
}

/// Authorizes, executes and audits one operation.
pub(crate) async fn operate(
    app: &App,
    incoming: &Incoming,
    options: Options,
    asked: Asked,
) -> Result<Outcome<Accepted>, Failure> {
    let manner = Manner::of(&options);
    let outcome = carry_out(app, incoming, options, &asked).await;
    let what = (name(&asked.1), std::slice::from_ref(&asked));
    app.refusals.note_operations((incoming, manner), what, outcome.as_ref().err());
    outcome
}

async fn carry_out(
    app: &App,
    incoming: &Incoming,
    options: Options,
    asked: &Asked,
) -> Result<Outcome<Accepted>, Failure> {
    // Rare futures are boxed to keep this one small.
    admission::operation(app, incoming, options.earnest, asked).await?;
    force_destroy::check(app, incoming, std::slice::from_ref(asked)).await?;
    let (agent_id, operation) = asked;
    disk_full::check(app, [operation])?;
    let call = || Call {
        principal: incoming.principal.clone(),
        source: incoming.source.clone(),
        key: options.key.clone(),
        if_version: options.if_version,
        agent_id: agent_id.clone(),
        operation: operation.clone(),
    };
    if options.earnest == Earnest::DryRun {
        let request = Request::Operate(call());
        let answer = Box::pin(dry_run::answer(app, incoming, &request)).await?;
        return Ok(Outcome::DryRun(answer));
    }
    let accepted = until_decided(app, incoming, || app.handle.execute(call())).await?;
    app.counters.accepted(operation);
    if let Wait::Checkpointed { timeout } = options.wait {
        Box::pin(settle(app, (&accepted.operation_id, Some(agent_id)), timeout)).await?;
    }
    Ok(Outcome::Accepted(accepted))
}

/// The response body of a transaction.
#[derive(Serialize)]
struct TransactionAnswer<'a> {
    transaction_id: &'a str,
    operation_ids: Vec<&'a str>,
    resource_versions: BTreeMap<&'a str, u64>,
}

impl<'a> From<&'a TransactionAccepted> for TransactionAnswer<'a> {
    fn from(accepted: &'a TransactionAccepted) -> Self {
        let versions = accepted.versions.iter();
        Self {
            transaction_id: accepted.transaction_id.as_str(),
            operation_ids: accepted.operation_ids.iter().map(OperationId::as_str).collect(),
            resource_versions: versions.map(|(id, version)| (id.as_str(), *version)).collect(),
        }
    }
}

/// Executes a transaction and returns 202 with its operation ids.
pub(crate) async fn transaction(
    app: &App,
    incoming: &Incoming,
    options: Options,
    if_versions: BTreeMap<AgentId, u64>,
    operations: Vec<Asked>,
) -> Result<Response, Failure> {
    let accepted = match transact(app, incoming, options, if_versions, operations).await? {
        Outcome::Accepted(accepted) => accepted,
        Outcome::DryRun(response) => return Ok(response),
    };
    let mut response = read::json(incoming, &TransactionAnswer::from(&accepted))?;
    *response.status_mut() = StatusCode::ACCEPTED;
    put(response.headers_mut(), TRANSACTION_ID, accepted.transaction_id.as_str());
    Ok(response)
}

/// Authorizes, executes and audits a transaction.
pub(crate) async fn transact(
    app: &App,
    incoming: &Incoming,
    options: Options,
    if_versions: BTreeMap<AgentId, u64>,
    operations: Vec<Asked>,
) -> Result<Outcome<TransactionAccepted>, Failure> {
    let manner = Manner::of(&options);
    let outcome = carry_out_all(app, incoming, options, if_versions, &operations).await;
    let what = (audit::TRANSACTION, &operations[..]);
    app.refusals.note_operations((incoming, manner), what, outcome.as_ref().err());
    outcome
}

async fn carry_out_all(
    app: &App,
    incoming: &Incoming,
    options: Options,
    if_versions: BTreeMap<AgentId, u64>,
    operations: &[Asked],
) -> Result<Outcome<TransactionAccepted>, Failure> {
    admission::transaction(app, incoming, options.earnest, operations).await?;
    // The leader would find this out only after trying every operation on its own thread.
    let bytes = encoded_bytes(&(operations, &if_versions));
    if bytes > COMMAND_BYTES_MAX {
        return Err(Failure::OverLimit(format!(
            "The transaction takes {bytes} bytes in the log; the limit is {COMMAND_BYTES_MAX}. \
             Split it"
        )));
    }
    force_destroy::check(app, incoming, operations).await?;
    disk_full::check(app, operations.iter().map(|(_, operation)| operation))?;
    let transaction = || Transaction {
        principal: incoming.principal.clone(),
        source: incoming.source.clone(),
        key: options.key.clone(),
        if_versions: if_versions.clone(),
        operations: operations.to_vec(),
    };
    if options.earnest == Earnest::DryRun {
        let answer = dry_run::answer(app, incoming, &Request::Transact(transaction())).await?;
        return Ok(Outcome::DryRun(answer));
    }
    let accepted = until_decided(app, incoming, || app.handle.transact(transaction())).await?;
    operations.iter().for_each(|(_, done)| app.counters.accepted(done));
    if let Wait::Checkpointed { timeout } = options.wait {
        let each = accepted.operation_ids.iter().map(|id| settle(app, (id, None), timeout));
        future::try_join_all(each).await?;
    }
    Ok(Outcome::Accepted(accepted))
}

pub(crate) fn put(headers: &mut HeaderMap, name: HeaderName, text: &str) {
    if let Ok(value) = HeaderValue::from_str(text) {
        headers.insert(name, value);
    }
}

/// Runs a call on the leader. Retries after a leadership change only if the call was certainly not
/// executed.
pub(crate) async fn until_decided<T, F: Future<Output = Result<T, Refusal>>>(
    app: &App,
    incoming: &Incoming,
    execute: impl Fn() -> F,
) -> Result<T, Failure> {
    let deadline = Instant::now() + HOLD_MAX;
    let mut failed = None;
    let mut standing = app.gate.standing();
    loop {
        let Standing::Here(term) = standing else {
            return Err(app.not_here(incoming));
        };
        match execute().await {
            Ok(done) => return Ok(done),
            Err(Refusal::Rejected(rejection)) => {
                let refused = Refused::new(rejection, &app.viewer(incoming));
                return Err(Failure::Refused(Box::new(Refused { is_decided: true, ..refused })));
            }
            Err(Refusal::Propose(ProposeFailure::NotLeader | ProposeFailure::NoLeader)) => {
                failed = failed.max(Some(term));
                standing = Box::pin(app.gate.hold(failed, deadline)).await?;
            }
            Err(Refusal::Propose(failure)) => return Err(failure.into()),
        }
    }
}

async fn settle(
    app: &App,
    (operation_id, agent_id): (&OperationId, Option<&AgentId>),
    timeout: Duration,
) -> Result<(), Failure> {
    match app.handle.settled(operation_id, timeout).await {
        Ok(record) => match record.state {
            OperationState::Failed | OperationState::GoneByOperator => Err(Failure::AgentFailed {
                operation_id: record.operation_id.clone(),
                agent_id: record.agent_id.clone(),
                reason: record.message.clone().unwrap_or_default(),
            }),
            OperationState::Pending | OperationState::Finished => Ok(()),
        },
        Err(NotSettled::Timeout | NotSettled::LeadershipLost | NotSettled::UnknownOperation) => {
            Err(Failure::NotSettled {
                operation_id: operation_id.clone(),
                agent_id: agent_id.cloned(),
                waited: timeout,
            })
        }
    }
}
