//! Audits requests that never reach the log: those rejected by the API layer, and dry runs.
//! Identical requests are merged, and the buffer is flushed at most once a second, so that clients
//! cannot flood the log.
//!
//! - `queue.rs`: the bounded buffer
//! - `warnings.rs`: rate-limited log lines for denied access

mod queue;
mod warnings;

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use edge::form;
use http::header::AUTHORIZATION;
use http::{HeaderName, Method, StatusCode};
use parking_lot::Mutex;
use resources::operation::Operation;
use resources::types::id::{AgentId, Principal};
use resources::types::shared_str::SharedStr;
use resources::types::time::Timestamp;

use self::queue::AuditQueue;
use self::warnings::Warnings;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, call_kind, route};
use crate::leader::{Handle, Request};
use crate::state::Rule;
use crate::state::command::audit::Subject;
use crate::state::command::{CommandKind, EdgeOutcome, EdgeRequest, SourceAddr, level};

/// The call name of a transaction in the audit log.
pub(crate) const TRANSACTION: &str = "TRANSACTION";
/// Recorded texts are truncated to this length.
const TEXT_BYTES_MAX: usize = 200;
/// The maximum number of consumed, and of produced, resources recorded per request.
const RESOURCES_LISTED_MAX: usize = 3;
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The rejected and dry-run requests since the last flush.
#[derive(Debug, Default)]
pub(crate) struct AuditBuffer {
    queue: Mutex<AuditQueue>,
    warnings: Warnings,
}

/// The request options that determine how it is audited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AuditMode {
    is_dry_run: bool,
    /// Whether a rejection by the leader is written to the log, as it is with an idempotency key.
    is_logged: bool,
}

impl AuditMode {
    pub(crate) fn of(options: &Options) -> Self {
        Self { is_dry_run: options.run_mode == RunMode::DryRun, is_logged: options.key.is_some() }
    }

    /// Returns the outcome to record, or `None` if it is already in the log or is not a client
    /// error.
    fn outcome(self, failure: Option<&ApiError>) -> Option<EdgeOutcome> {
        let Some(failure) = failure else { return self.is_dry_run.then_some(EdgeOutcome::DryRun) };
        let is_leader_rejection =
            matches!(failure, ApiError::Rejected(refused) if refused.is_from_leader);
        let status = failure.status();
        (status.is_client_error() && !(is_leader_rejection && self.is_logged)).then(|| {
            let reason = truncate(failure.to_body().message);
            EdgeOutcome::Refused { status: status.as_u16(), reason }
        })
    }
}

impl AuditBuffer {
    /// Records a finished request, unless its handler has already done so in more detail.
    pub(crate) fn record(&self, request: &ApiRequest, failure: Option<&ApiError>) {
        // Many clients send credentials only after a first 401, so warn only about wrong ones.
        if matches!(failure, Some(ApiError::Unauthenticated(_) | ApiError::Revoked(_)))
            && request.headers().contains_key(AUTHORIZATION)
        {
            let path = truncate(request.head.uri.path());
            self.warnings.log_denied(&request.source, None, &path, "wrong credential");
        }
        if request.is_audited.load(Ordering::Relaxed) {
            return;
        }
        let mode = AuditMode {
            is_dry_run: request.query().is_ok_and(|query| form::is_dry_run(query) == Ok(true)),
            is_logged: request.headers().contains_key(IDEMPOTENCY_KEY),
        };
        // Without a command, the failure may be that of decoding the body.
        let redacted = failure.filter(|_| request.command().is_none()).map(ApiError::without_input);
        let Some(outcome) = mode.outcome(redacted.as_ref().or(failure)) else { return };
        if let Some(kind) = request.command() {
            self.add_command(request, kind, kind.agent_id(), outcome);
        } else if let Some(call) = call_name(request) {
            self.queue.lock().add(audit_record(request, call, outcome));
        }
    }

    /// Records a gRPC call that was rejected before it was decoded.
    pub(crate) fn record_call(&self, request: &ApiRequest, call: &str, failure: &ApiError) {
        if matches!(failure, ApiError::Unauthenticated(_) | ApiError::Revoked(_)) {
            self.warnings.log_denied(&request.source, None, call, "missing or wrong credential");
        }
        if let Some(outcome) =
            (AuditMode { is_dry_run: false, is_logged: false }).outcome(Some(failure))
        {
            self.queue.lock().add(audit_record(request, call, outcome));
        }
    }

    /// Records in the audit log and the master's log that an agent was refused.
    pub(crate) fn record_agent(
        &self,
        source: &SourceAddr,
        principal: Option<&Principal>,
        status: StatusCode,
        reason: &str,
    ) {
        const CALL: &str = "REGISTER_AGENT";
        self.warnings.log_denied(source, principal, CALL, reason);
        let outcome = EdgeOutcome::Refused { status: status.as_u16(), reason: truncate(reason) };
        self.queue.lock().add(audit_record_from(source, principal, CALL, outcome));
    }

    /// Records an operation or a transaction.
    pub(crate) fn record_operations(
        &self,
        request: &ApiRequest,
        mode: AuditMode,
        call: &str,
        operations: &[(AgentId, Operation)],
        failure: Option<&ApiError>,
    ) {
        request.is_audited.store(true, Ordering::Relaxed);
        let Some(outcome) = mode.outcome(failure) else { return };
        let first = operations.first().map(|(agent_id, _)| agent_id);
        let subject = Some(Subject {
            agent_id: first.filter(|first| operations.iter().all(|(id, _)| id == *first)).cloned(),
            before: first_few(operations.iter().flat_map(|(_, operation)| operation.consumed())),
            after: first_few(operations.iter().flat_map(|(_, operation)| operation.converted())),
        });
        self.queue.lock().add(EdgeRequest { subject, ..audit_record(request, call, outcome) });
    }

    /// Records a failed request that has no command but a target.
    pub(crate) fn record_refusal(
        &self,
        request: &ApiRequest,
        call: &str,
        subject: Subject,
        failure: &ApiError,
    ) {
        request.is_audited.store(true, Ordering::Relaxed);
        let mode = AuditMode { is_dry_run: false, is_logged: false };
        if let Some(outcome) = mode.outcome(Some(failure)) {
            let record = audit_record(request, call, outcome);
            self.queue.lock().add(EdgeRequest { subject: Some(subject), ..record });
        }
    }

    /// Records a rule.
    pub(crate) fn record_rule(
        &self,
        request: &ApiRequest,
        mode: AuditMode,
        rule: &Rule,
        failure: Option<&ApiError>,
    ) {
        request.is_audited.store(true, Ordering::Relaxed);
        if let Some(outcome) = mode.outcome(failure) {
            self.add_command(request, rule, None, outcome);
        }
    }

    /// Records a command under the call name it would have in the log.
    fn add_command(
        &self,
        request: &ApiRequest,
        command: &impl Display,
        agent_id: Option<&AgentId>,
        outcome: EdgeOutcome,
    ) {
        let (agent_id, after) = (agent_id.cloned(), vec![truncate(command)]);
        let subject = Some(Subject { agent_id, before: Vec::new(), after });
        let entry = audit_record(request, &command_name(command), outcome);
        self.queue.lock().add(EdgeRequest { subject, ..entry });
    }
}

impl AuditBuffer {
    /// Proposes the buffered requests, through the leader if this is a follower.
    pub(crate) async fn flush(&self, handle: &Handle) {
        let queue = &self.queue;
        handle.take_relayed().for_each(|kind| queue.lock().add_all(kind));
        let level = handle.level();
        if level < level::SECURITY {
            return;
        }
        let Some(kind) = queue.lock().take(level) else { return };
        // Requeue on failure: a duplicate record is better than a lost one.
        if let Err(error) = handle.propose_or_relay(kind.clone()).await {
            tracing::debug!(%error, "cannot flush the audit buffer; will retry");
            queue.lock().add_all(kind);
        }
    }
}

/// Records an action that bypasses the log. It is recorded first, because this master may no longer
/// lead afterwards.
pub(crate) async fn record_started(handle: &Handle, request: &ApiRequest, call: &str) {
    let kind = started(request, call, None);
    if handle.level() >= kind.required_level()
        && let Err(error) = handle.execute(Request::internal(kind)).await
    {
        tracing::info!(%error, "cannot record the request in the audit log");
    }
}

/// Returns the command that records the start of an action outside the state machine.
pub(crate) fn started(request: &ApiRequest, call: &str, subject: Option<Subject>) -> CommandKind {
    let record = EdgeRequest { subject, ..audit_record(request, call, EdgeOutcome::Started) };
    CommandKind::RecordRequests { requests: vec![record], omitted: 0 }
}

fn audit_record(request: &ApiRequest, call: &str, outcome: EdgeOutcome) -> EdgeRequest {
    audit_record_from(&request.source, request.principal.as_ref(), call, outcome)
}

fn audit_record_from(
    source: &SourceAddr,
    principal: Option<&Principal>,
    call: &str,
    outcome: EdgeOutcome,
) -> EdgeRequest {
    let source: &str = &source.0;
    EdgeRequest {
        at: Timestamp::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        principal: principal.cloned(),
        source: SourceAddr(source.rsplit_once(':').map_or(source, |(host, _)| host).into()),
        call: truncate(call),
        outcome,
        times: 1,
        subject: None,
    }
}

/// Returns the call name of a mutating request, or `None` for reads and unknown paths.
fn call_name(request: &ApiRequest) -> Option<&str> {
    if matches!(request.head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return None;
    }
    match request.call_type {
        Some(kind) => (!call_kind::is_read(kind)).then(|| kind.as_str_name()),
        None => Some(request.head.uri.path())
            .filter(|path| route::resolve(&request.head.method, path).is_some()),
    }
}

fn first_few(mut all: impl Iterator<Item: Display>) -> Vec<SharedStr> {
    let mut listed: Vec<SharedStr> =
        all.by_ref().take(RESOURCES_LISTED_MAX).map(truncate).collect();
    listed.extend(all.next().map(|_| SharedStr::from("and more")));
    listed
}

pub(crate) fn truncate(text: impl Display) -> SharedStr {
    let text = text.to_string();
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into()
}

/// Returns a command's call name: the first word of its `Display` form, in upper case.
pub(crate) fn command_name(command: &impl ToString) -> String {
    let text = command.to_string();
    text.split(' ').next().unwrap_or_default().to_uppercase().replace('-', "_")
}
