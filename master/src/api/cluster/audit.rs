//! Audit log endpoints: who requested what, from where, the values before and after, and the
//! outcome. The audit log consists of Raft log entries, linked by the digest chain.
//!
//! Besides requests, the log records the operations of purges, expired leases and the trash, and
//! rejected registrations of agents. The entry of an ACCEPT lists only the resources that it uses,
//! and its refused operations add entries with the same `index` and `slot`. A change of the log
//! level appears only in the process's own log. A master that caught up from a Raft snapshot lacks
//! the earlier entries. Entries are not filtered by role.

use std::collections::VecDeque;
use std::io;

use axum::response::Response;
use raft::{AuditEntry, AuditRange};
use resources::operation::Operation;
use resources::types::id::{LogIndex, OperationId};
use schema::{AuditOutcome, AuditRecord, VerifiedRange};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::render::unversioned;
use crate::api::request::ApiRequest;
use crate::api::request::audit_buffer::{TRANSACTION, command_name};
use crate::api::request::error::ApiError;
use crate::api::resources::desired::APPLY;
use crate::auth::Action;
use crate::state::Response as Outcome;
use crate::state::command::accept::{Accept, parts};
use crate::state::command::audit::AuditDiff;
use crate::state::command::refusal::Refusal;
use crate::state::command::{Command, CommandKind, EdgeOutcome, EdgeRequest};
use crate::state::operations::name;
use crate::state::reservations::ownership::ReclaimOrder;

/// The default number of entries in a response.
const LIMIT_DEFAULT: usize = 100;
/// The maximum value of `limit`.
const LIMIT_MAX: usize = 10_000;

/// Handles `GET /api/v1/audit`: the latest requests, newest last. With `?after=INDEX` it returns
/// those after that index, for incremental export.
pub(crate) async fn list(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let query = request.query()?;
    let number = |name: &str| match query.get(name).map(|text| text.parse::<u64>()) {
        None => Ok(None),
        Some(Ok(number)) => Ok(Some(number)),
        Some(Err(_)) => {
            Err(ApiError::bad_request(format!("Expecting '{name}' to be a whole number")))
        }
    };
    let limit = number("limit")?
        .map_or(LIMIT_DEFAULT, |limit| usize::try_from(limit).unwrap_or(LIMIT_MAX).min(LIMIT_MAX));
    let entries = match number("after")? {
        Some(after) => entries_after(app, LogIndex(after), limit.max(1)).await,
        None => latest_entries(app, limit).await,
    };
    respond::json(request, &entries.map_err(|error| read_error(&error))?)
}

/// Returns the latest `limit` requests.
async fn latest_entries(app: &App, limit: usize) -> io::Result<VecDeque<AuditRecord>> {
    let mut entries = VecDeque::new();
    for age in 0.. {
        let Some(recorded) = app.handle.read_audit_file(age).await? else { break };
        for one in recorded.iter().rev() {
            for entry in entries_of(&one.decode()?).into_iter().rev() {
                if entries.len() == limit {
                    return Ok(entries);
                }
                entries.push_front(entry);
            }
        }
    }
    Ok(entries)
}

/// Returns the first requests after a log index. A log entry is never split, so the next page can
/// start after the last index returned.
async fn entries_after(
    app: &App,
    after: LogIndex,
    limit: usize,
) -> io::Result<VecDeque<AuditRecord>> {
    let mut entries: VecDeque<AuditRecord> = VecDeque::new();
    let file_starts = app.handle.audit_file_starts().await?;
    for age in (0..file_starts.len()).rev() {
        let is_before = age > 0 && file_starts[age - 1].0 <= after.0.saturating_add(1);
        if is_before {
            continue;
        }
        let recorded = app.handle.read_audit_file(age).await?.unwrap_or_default();
        for one in recorded.iter().filter(|one| one.index > after) {
            if entries.len() >= limit {
                return Ok(entries);
            }
            entries.extend(entries_of(&one.decode()?));
        }
    }
    Ok(entries)
}

/// Handles `GET /api/v1/audit/verify`: verifies this master's digest chain. `?upto=INDEX` stops at
/// an index, so that masters can be compared.
pub(crate) async fn verify(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    authorize(app, request)?;
    let upto = match request.query()?.get("upto").map(|text| text.parse()) {
        None => LogIndex(u64::MAX),
        Some(Ok(index)) => LogIndex(index),
        Some(Err(_)) => {
            return Err(ApiError::bad_request("Expecting 'upto' to be a whole number"));
        }
    };
    let ranges = app.handle.verify_audit_log(upto).await.map_err(|error| read_error(&error))?;
    respond::json(request, &ranges.iter().map(audit_range).collect::<Vec<_>>())
}

pub(crate) fn authorize(app: &App, request: &ApiRequest) -> Result<(), ApiError> {
    let principal = request.principal.as_ref();
    if app.config.authorizer.may(principal, Action::AccessMesosLog, None) {
        Ok(())
    } else {
        Err(ApiError::Forbidden("not authorized to read the audit log".to_owned()))
    }
}

pub(crate) fn read_error(error: &io::Error) -> ApiError {
    ApiError::Internal(format!("cannot read the audit log: {error}"))
}

type AppliedBatch = AuditEntry<Command, Outcome>;

/// Returns the audited requests in one log entry.
pub(crate) fn entries_of(recorded: &AppliedBatch) -> Vec<AuditRecord> {
    let outcomes = recorded.batch.commands.iter().zip(&recorded.responses).enumerate();
    let entries = outcomes.flat_map(|(slot, (command, response))| {
        let entry = || from_command(recorded, slot, command, response);
        match (&command.kind, response) {
            (CommandKind::RecordRequests { requests, omitted }, _) => {
                let index = recorded.index.0;
                let listed = requests.iter().map(|request| from_edge_request(index, slot, request));
                listed.chain((*omitted > 0).then(|| for_omitted(entry(), *omitted))).collect()
            }
            (CommandKind::Accept { accept, .. }, Outcome::AcceptApplied { refused, .. })
                if !refused.is_empty() =>
            {
                for_accept(entry(), accept, refused)
            }
            (_, Outcome::Reclaimed(orders)) => {
                orders.iter().map(|it| for_order(entry(), it)).collect()
            }
            (_, Outcome::MemberChangeAccepted { change_id }) => {
                vec![AuditRecord {
                    operation_ids: vec![change_id.to_string()],
                    outcome: AuditOutcome::Begun,
                    ..entry()
                }]
            }
            (_, Outcome::Amended(AuditDiff { before, after })) => {
                let (before, after) = (to_strings(before.clone()), to_strings(after.clone()));
                vec![AuditRecord { before, after, ..entry() }]
            }
            (_, Outcome::Service(it)) => {
                vec![AuditRecord { after: it.lines(crate::services::file::differences), ..entry() }]
            }
            (CommandKind::EmptyTrash { .. }, Outcome::Accepted { .. }) => vec![entry()],
            (kind, _) => kind.is_request().then(entry).into_iter().collect(),
        }
    });
    entries.collect()
}

fn to_strings(resources: Vec<impl ToString>) -> Vec<String> {
    resources.iter().map(ToString::to_string).collect()
}

fn from_command(
    recorded: &AppliedBatch,
    slot: usize,
    command: &Command,
    response: &Outcome,
) -> AuditRecord {
    let is_refused = matches!(response, Outcome::Rejected(_));
    let (call, operations) = call_and_operations(&command.kind);
    AuditRecord {
        index: recorded.index.0,
        slot,
        time: unversioned::seconds(recorded.batch.wall),
        principal: command.principal.as_ref().map(ToString::to_string),
        source: command.source.to_string(),
        call,
        agent_id: command.kind.agent_id().map(ToString::to_string),
        operation_ids: operations.iter().map(|(id, _)| id.to_string()).collect(),
        before: operations
            .iter()
            .flat_map(|(_, operation)| to_strings(operation.consumed()))
            .collect(),
        after: operations
            .iter()
            .flat_map(|(_, operation)| to_strings(operation.converted()))
            .collect(),
        outcome: if is_refused { AuditOutcome::Refused } else { AuditOutcome::Accepted },
        detail: match (operations.is_empty(), is_refused) {
            (false, _) => response.to_string(),
            (true, false) => command.kind.to_string(),
            (true, true) => format!("{}: {response}", command.kind),
        },
        times: 1,
    }
}

/// Splits an ACCEPT into one record of all that ran, and one for each refusal.
fn for_accept(command: AuditRecord, accept: &Accept, refused: &[Refusal]) -> Vec<AuditRecord> {
    let Accept { framework_id, agent_id, role, steps, .. } = accept;
    let command = AuditRecord { detail: String::new(), ..command };
    let record = |outcome, text: String| AuditRecord {
        outcome,
        detail: format!("accept {framework_id} {agent_id} as {role} {text}"),
        ..command.clone()
    };
    let (mut ran, mut records, mut refused) = (Vec::new(), Vec::new(), refused.iter().peekable());
    for (position, part) in parts(steps).iter().enumerate() {
        match refused.next_if(|it| it.position == position) {
            Some(it) => {
                records.push(record(AuditOutcome::Refused, format!("[{part}]: {}", it.cause)))
            }
            None => ran.push(format!("[{part}]")),
        }
    }
    let accepted = (!ran.is_empty()).then(|| record(AuditOutcome::Accepted, ran.join(" ")));
    accepted.into_iter().chain(records).collect()
}

/// Describes one order issued by a lease expiry or purge, in place of the command that issued
/// it.
fn for_order(command: AuditRecord, order: &ReclaimOrder) -> AuditRecord {
    let purge = order.purge_id.map(|id| format!("purge {id}"));
    AuditRecord {
        principal: order.principal.as_ref().map(ToString::to_string),
        call: name(&order.operation).to_owned(),
        operation_ids: vec![order.operation_id.to_string()],
        before: to_strings(order.operation.consumed()),
        after: to_strings(order.operation.converted()),
        detail: purge.unwrap_or_else(|| "the lease expired".to_owned()),
        ..command
    }
}

/// Describes requests that were only counted.
fn for_omitted(command: AuditRecord, count: u64) -> AuditRecord {
    AuditRecord {
        call: "OTHERS".to_owned(),
        outcome: AuditOutcome::Refused,
        detail: "includes dry runs; too many callers to list each".to_owned(),
        times: u32::try_from(count).unwrap_or(u32::MAX),
        ..command
    }
}

fn from_edge_request(index: u64, slot: usize, request: &EdgeRequest) -> AuditRecord {
    let subject = request.subject.clone().unwrap_or_default();
    let (outcome, detail) = match &request.outcome {
        EdgeOutcome::DryRun => (AuditOutcome::Tried, String::new()),
        EdgeOutcome::Started => {
            (AuditOutcome::Begun, to_strings(subject.before.clone()).join(", "))
        }
        EdgeOutcome::Refused { status, reason } => {
            (AuditOutcome::Refused, format!("{status}: {reason}"))
        }
    };
    AuditRecord {
        index,
        slot,
        time: unversioned::seconds(request.at),
        principal: request.principal.as_ref().map(ToString::to_string),
        source: request.source.to_string(),
        call: request.call.to_string(),
        agent_id: subject.agent_id.as_ref().map(ToString::to_string),
        operation_ids: Vec::new(),
        before: to_strings(subject.before),
        after: to_strings(subject.after),
        outcome,
        detail,
        times: request.times,
    }
}

/// Returns a command's call name and operations.
fn call_and_operations(kind: &CommandKind) -> (String, Vec<(&OperationId, &Operation)>) {
    match kind {
        CommandKind::Operate { operation_id, operation, .. } => {
            (name(operation).to_owned(), vec![(operation_id, operation)])
        }
        CommandKind::Transact { members, .. } | CommandKind::Declare { members, .. } => {
            let operations = members.iter().map(|one| (&one.operation_id, &one.operation));
            let call =
                if matches!(kind, CommandKind::Transact { .. }) { TRANSACTION } else { APPLY };
            (call.to_owned(), operations.collect())
        }
        CommandKind::Accept { .. } => ("ACCEPT".to_owned(), Vec::new()),
        other => (command_name(other), Vec::new()),
    }
}

/// Describes a verified range of the audit log.
pub(crate) fn audit_range(range: &AuditRange) -> VerifiedRange {
    VerifiedRange { first: range.first.0, last: range.last.0, sha256: hex::encode(range.digest) }
}
