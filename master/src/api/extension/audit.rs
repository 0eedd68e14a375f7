//! The trail of requests as operators read it (contract, extensions): who asked for what, from
//! where, what there was before and after, and how it ended. It is made of the log's own entries,
//! which one digest binds. Must not decide what is on record. Next: `servers.rs`.

use std::collections::VecDeque;
use std::io;

use axum::response::Response;
use raft::Recorded;
use resources::operation::Operation;
use resources::types::id::{LogIndex, OperationId};
use serde::Serialize;

use crate::api::App;
use crate::api::render::unversioned;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::unversioned::read;
use crate::auth::Action;
use crate::offline::dump;
use crate::state::Response as Outcome;
use crate::state::command::audit_diff::Amendment;
use crate::state::command::{Command, CommandKind, EdgeOutcome, EdgeRequest};
use crate::state::operations::name;
use crate::state::reservations::ownership::Reclaimed;

/// Entries of an answer when the client does not say.
const LIMIT_DEFAULT: usize = 100;
/// Entries of an answer at most.
const LIMIT_MAX: usize = 10_000;

/// The call that has several operations.
pub(crate) const TRANSACTION: &str = "TRANSACTION";

/// One request.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct Entry {
    /// The entry of the log, and the place in it.
    index: u64,
    slot: usize,
    /// Wall time in seconds.
    time: f64,
    principal: Option<String>,
    source: String,
    call: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_id: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    operation_ids: Vec<String>,
    /// What operations took, and what they made of it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    before: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    after: Vec<String>,
    /// `accepted`, `refused`, `tried` or `begun`.
    outcome: &'static str,
    /// What came of it in words, or what exactly was asked.
    detail: String,
    /// How many equal ones this stands for.
    times: u32,
}

/// GET /api/v1/audit: the last requests, newest last; with `?after=INDEX` those which follow it,
/// for whoever keeps them elsewhere.
pub(crate) async fn list(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    permitted(app, incoming)?;
    let query = incoming.query()?;
    let number = |name: &str| match query.get(name).map(|text| text.parse::<u64>()) {
        None => Ok(None),
        Some(Ok(number)) => Ok(Some(number)),
        Some(Err(_)) => {
            Err(Failure::bad_request(format!("Expecting '{name}' to be a whole number")))
        }
    };
    let limit = number("limit")?
        .map_or(LIMIT_DEFAULT, |limit| usize::try_from(limit).unwrap_or(LIMIT_MAX).min(LIMIT_MAX));
    let entries = match number("after")? {
        Some(after) => following(app, LogIndex(after), limit.max(1)).await,
        None => last(app, limit).await,
    };
    read::json(incoming, &entries.map_err(|error| broken(&error))?)
}

/// The last requests.
async fn last(app: &App, limit: usize) -> io::Result<VecDeque<Entry>> {
    let mut entries = VecDeque::new();
    for age in 0.. {
        let Some(recorded) = app.handle.recorded(age).await? else { break };
        for entry in recorded.iter().rev().flat_map(|one| of(one).into_iter().rev()) {
            if entries.len() == limit {
                return Ok(entries);
            }
            entries.push_front(entry);
        }
    }
    Ok(entries)
}

/// The first requests after an entry of the log. Those of one entry stay together, so that the
/// next answer goes on behind the last of them.
async fn following(app: &App, after: LogIndex, limit: usize) -> io::Result<VecDeque<Entry>> {
    let mut entries: VecDeque<Entry> = VecDeque::new();
    let begins = app.handle.record_begins().await?;
    for age in (0..begins.len()).rev() {
        let is_before = age > 0 && begins[age - 1].0 <= after.0.saturating_add(1);
        if is_before {
            continue;
        }
        let recorded = app.handle.recorded(age).await?.unwrap_or_default();
        for one in recorded.iter().filter(|one| one.index > after) {
            if entries.len() >= limit {
                return Ok(entries);
            }
            entries.extend(of(one));
        }
    }
    Ok(entries)
}

/// GET /api/v1/audit/verify: what this master has on record, checked link by link; up to an entry
/// with `?upto=INDEX`, so that masters can be compared.
pub(crate) async fn verify(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    permitted(app, incoming)?;
    let upto = match incoming.query()?.get("upto").map(|text| text.parse()) {
        None => LogIndex(u64::MAX),
        Some(Ok(index)) => LogIndex(index),
        Some(Err(_)) => {
            return Err(Failure::bad_request("Expecting 'upto' to be a whole number"));
        }
    };
    let stretches = app.handle.verify_record(upto).await.map_err(|error| broken(&error))?;
    read::json(incoming, &stretches.iter().map(dump::stretch).collect::<Vec<_>>())
}

fn permitted(app: &App, incoming: &Incoming) -> Result<(), Failure> {
    let principal = incoming.principal.as_ref();
    match app.config.authorizer.may(principal, Action::AccessMesosLog, None) {
        true => Ok(()),
        false => Err(Failure::Forbidden("the log is not for everybody to read".to_owned())),
    }
}

fn broken(error: &io::Error) -> Failure {
    Failure::Internal(format!("the trail of requests cannot be read: {error}"))
}

type Applied = Recorded<Command, Outcome>;

/// The requests in an entry of the log.
fn of(recorded: &Applied) -> Vec<Entry> {
    let outcomes = recorded.batch.commands.iter().zip(&recorded.responses).enumerate();
    let entries = outcomes.flat_map(|(slot, (command, response))| {
        let entry = || Entry::new(recorded, slot, command, response);
        match (&command.kind, response) {
            (CommandKind::RecordRequests { requests, omitted }, _) => {
                let place = (recorded.index.0, slot);
                let named = requests.iter().map(|request| Entry::of_edge(place, request));
                named.chain((*omitted > 0).then(|| entry().of_omitted(*omitted))).collect()
            }
            (_, Outcome::Reclaimed(orders)) => {
                orders.iter().map(|it| entry().of_order(it)).collect()
            }
            (_, Outcome::Changing { change_id }) => {
                vec![Entry {
                    operation_ids: vec![change_id.to_string()],
                    outcome: "begun",
                    ..entry()
                }]
            }
            (_, Outcome::Amended(Amendment { before, after })) => {
                vec![Entry { before: before.clone(), after: after.clone(), ..entry() }]
            }
            (CommandKind::EmptyTrash { .. }, Outcome::Accepted { .. }) => vec![entry()],
            (kind, _) => kind.is_request().then(entry).into_iter().collect(),
        }
    });
    entries.collect()
}

fn texts(resources: Vec<impl ToString>) -> Vec<String> {
    resources.iter().map(ToString::to_string).collect()
}

impl Entry {
    fn new(recorded: &Applied, slot: usize, command: &Command, response: &Outcome) -> Self {
        let is_refused = matches!(response, Outcome::Rejected(_));
        let (call, operations) = asked(&command.kind);
        Self {
            index: recorded.index.0,
            slot,
            time: unversioned::seconds(recorded.batch.wall),
            principal: command.principal.as_ref().map(ToString::to_string),
            source: command.source.to_string(),
            call,
            agent_id: command.kind.agent_id().map(ToString::to_string),
            operation_ids: operations.iter().map(|(id, _)| id.to_string()).collect(),
            before: operations.iter().flat_map(|(_, what)| texts(what.consumed())).collect(),
            after: operations.iter().flat_map(|(_, what)| texts(what.converted())).collect(),
            outcome: if is_refused { "refused" } else { "accepted" },
            detail: match (operations.is_empty(), is_refused) {
                (false, _) => response.to_string(),
                (true, false) => command.kind.to_string(),
                (true, true) => format!("{}: {response}", command.kind),
            },
            times: 1,
        }
    }

    /// One order of a lease or a purge, in the place of the command that gave it.
    fn of_order(self, order: &Reclaimed) -> Self {
        let purge = order.purge_id.map(|id| format!("purge {id}"));
        Self {
            principal: order.principal.as_ref().map(ToString::to_string),
            call: name(&order.operation).to_owned(),
            operation_ids: vec![order.operation_id.to_string()],
            before: texts(order.operation.consumed()),
            after: texts(order.operation.converted()),
            detail: purge.unwrap_or_else(|| "its time to live is over".to_owned()),
            ..self
        }
    }

    /// Requests of which nothing is known but their number.
    fn of_omitted(self, count: u64) -> Self {
        Self {
            call: "OTHERS".to_owned(),
            outcome: "refused",
            detail: "or tried: too many callers to name each".to_owned(),
            times: u32::try_from(count).unwrap_or(u32::MAX),
            ..self
        }
    }

    fn of_edge((index, slot): (u64, usize), request: &EdgeRequest) -> Self {
        let subject = request.subject.clone().unwrap_or_default();
        let (outcome, detail) = match &request.outcome {
            EdgeOutcome::Tried => ("tried", String::new()),
            EdgeOutcome::Begun => ("begun", String::new()),
            EdgeOutcome::Refused { status, reason } => ("refused", format!("{status}: {reason}")),
        };
        Self {
            index,
            slot,
            time: unversioned::seconds(request.at),
            principal: request.principal.as_ref().map(ToString::to_string),
            source: request.source.to_string(),
            call: request.call.to_string(),
            agent_id: subject.agent_id.as_ref().map(ToString::to_string),
            operation_ids: Vec::new(),
            before: texts(subject.before),
            after: texts(subject.after),
            outcome,
            detail,
            times: request.times,
        }
    }
}

/// The name of a request, and its operations.
fn asked(kind: &CommandKind) -> (String, Vec<(&OperationId, &Operation)>) {
    match kind {
        CommandKind::Operate { operation_id, operation, .. } => {
            (name(operation).to_owned(), vec![(operation_id, operation)])
        }
        CommandKind::Transact { members, .. } => {
            let operations = members.iter().map(|one| (&one.operation_id, &one.operation));
            (TRANSACTION.to_owned(), operations.collect())
        }
        CommandKind::Accept { .. } => ("ACCEPT".to_owned(), Vec::new()),
        other => (call_of(other), Vec::new()),
    }
}

/// The name of a command is its first word.
pub(crate) fn call_of(command: &impl ToString) -> String {
    let text = command.to_string();
    text.split(' ').next().unwrap_or_default().to_uppercase().replace('-', "_")
}
