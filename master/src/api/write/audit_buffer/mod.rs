//! Audits requests that never reach the log: those rejected by the API layer, and dry runs.
//! Identical requests are merged, and the buffer is flushed at most once a second, so that clients
//! cannot flood the log.
//!
//! - `queue.rs`: the bounded buffer
//! - `warnings.rs`: rate-limited log lines for denied access

mod queue;
mod warnings;

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use edge::form;
use http::header::AUTHORIZATION;
use http::{HeaderName, Method, StatusCode};
use parking_lot::Mutex;
use resources::types::id::{AgentId, Principal};
use resources::types::shared_str::Text;
use resources::types::time::Timestamp;

use self::queue::Gathered;
use self::warnings::Warnings;
use super::admission::Asked;
use crate::api::extension::audit;
use crate::api::request::error::Failure;
use crate::api::request::options::{Earnest, Options};
use crate::api::request::{Incoming, route};
use crate::api::{App, operator};
use crate::leader::Administration;
use crate::state::Rule;
use crate::state::command::audit::Subject;
use crate::state::command::{CommandKind, EdgeOutcome, EdgeRequest, SourceAddr, level};

/// The minimum time between flushes.
const TELL_INTERVAL: Duration = Duration::from_secs(1);
/// Recorded texts are truncated to this length.
const TEXT_BYTES_MAX: usize = 200;
/// The maximum number of consumed, and of produced, resources recorded per request.
const NAMED_MAX: usize = 3;
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The rejected and dry-run requests since the last flush.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    gathered: Mutex<Gathered>,
    warnings: Warnings,
}

/// The request options that determine how it is audited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Manner {
    is_dry: bool,
    /// Whether a rejection by the leader is written to the log, as it is with an idempotency key.
    is_logged: bool,
}

impl Manner {
    pub(crate) fn of(options: &Options) -> Self {
        Self { is_dry: options.earnest == Earnest::DryRun, is_logged: options.key.is_some() }
    }

    /// Returns the outcome to record, or `None` if it is already in the log or is not a client
    /// error.
    fn outcome(self, failure: Option<&Failure>) -> Option<EdgeOutcome> {
        let Some(failure) = failure else { return self.is_dry.then_some(EdgeOutcome::Tried) };
        let is_decided = matches!(failure, Failure::Refused(refused) if refused.is_decided);
        let status = failure.status();
        (status.is_client_error() && !(is_decided && self.is_logged)).then(|| {
            let reason = brief(failure.full_report().message);
            EdgeOutcome::Refused { status: status.as_u16(), reason }
        })
    }
}

impl Refusals {
    /// Records a finished request, unless its handler has already done so in more detail.
    pub(crate) fn note(&self, incoming: &Incoming, failure: Option<&Failure>) {
        // Many clients send credentials only after a first 401, so warn only about wrong ones.
        if matches!(failure, Some(Failure::Unauthenticated(_)))
            && incoming.headers().contains_key(AUTHORIZATION)
        {
            let path = brief(incoming.head.uri.path());
            self.warnings.refused(&incoming.source, None, &path, "wrong credential");
        }
        if incoming.is_noted.load(Ordering::Relaxed) {
            return;
        }
        let manner = Manner {
            is_dry: incoming.query().is_ok_and(|query| form::is_dry_run(query) == Ok(true)),
            is_logged: incoming.headers().contains_key(IDEMPOTENCY_KEY),
        };
        let Some(outcome) = manner.outcome(failure) else { return };
        if let Some(kind) = incoming.command() {
            self.add_command(incoming, (kind, kind.agent_id()), outcome);
        } else if let Some(call) = call(incoming) {
            self.gathered.lock().add(request(incoming, call, outcome));
        }
    }

    /// Records a gRPC call that was rejected before it was decoded.
    pub(crate) fn note_call(&self, incoming: &Incoming, call: &str, failure: &Failure) {
        if matches!(failure, Failure::Unauthenticated(_)) {
            self.warnings.refused(&incoming.source, None, call, "missing or wrong credential");
        }
        if let Some(outcome) = (Manner { is_dry: false, is_logged: false }).outcome(Some(failure)) {
            self.gathered.lock().add(request(incoming, call, outcome));
        }
    }

    /// Records in the audit log and the master's log that an agent was refused.
    pub(crate) fn note_agent(
        &self,
        source: &SourceAddr,
        principal: Option<&Principal>,
        status: StatusCode,
        reason: &str,
    ) {
        const CALL: &str = "REGISTER_AGENT";
        self.warnings.refused(source, principal, CALL, reason);
        let outcome = EdgeOutcome::Refused { status: status.as_u16(), reason: brief(reason) };
        self.gathered.lock().add(request_of(source, principal, CALL, outcome));
    }

    /// Records an operation or a transaction.
    pub(super) fn note_operations(
        &self,
        (incoming, manner): (&Incoming, Manner),
        (call, asked): (&str, &[Asked]),
        failure: Option<&Failure>,
    ) {
        incoming.is_noted.store(true, Ordering::Relaxed);
        let Some(outcome) = manner.outcome(failure) else { return };
        let first = asked.first().map(|(agent_id, _)| agent_id);
        let subject = Some(Subject {
            agent_id: first.filter(|first| asked.iter().all(|(id, _)| id == *first)).cloned(),
            before: some(asked.iter().flat_map(|(_, operation)| operation.consumed())),
            after: some(asked.iter().flat_map(|(_, operation)| operation.converted())),
        });
        self.gathered.lock().add(EdgeRequest { subject, ..request(incoming, call, outcome) });
    }

    /// Records a rule.
    pub(super) fn note_rule(
        &self,
        (incoming, manner): (&Incoming, Manner),
        rule: &Rule,
        failure: Option<&Failure>,
    ) {
        incoming.is_noted.store(true, Ordering::Relaxed);
        if let Some(outcome) = manner.outcome(failure) {
            self.add_command(incoming, (rule, None), outcome);
        }
    }

    /// Records a command under the call name it would have in the log.
    fn add_command(
        &self,
        incoming: &Incoming,
        (command, agent_id): (&impl Display, Option<&AgentId>),
        outcome: EdgeOutcome,
    ) {
        let (agent_id, after) = (agent_id.cloned(), vec![brief(command)]);
        let subject = Some(Subject { agent_id, before: Vec::new(), after });
        let request = request(incoming, &audit::call_of(command), outcome);
        self.gathered.lock().add(EdgeRequest { subject, ..request });
    }
}

/// Periodically proposes the buffered requests, through the leader if this is a follower. Never
/// returns.
pub(crate) async fn tell(app: Arc<App>) {
    let gathered = &app.refusals.gathered;
    loop {
        tokio::time::sleep(TELL_INTERVAL).await;
        app.handle.take_relayed().for_each(|kind| gathered.lock().add_all(kind));
        let level = app.handle.level();
        if level < level::SECURITY {
            continue;
        }
        let Some(kind) = gathered.lock().take(level) else { continue };
        // Requeue on failure: a duplicate record is better than a lost one.
        if let Err(error) = app.handle.propose_or_relay(kind.clone()).await {
            tracing::debug!(%error, "cannot flush the audit buffer; will retry");
            gathered.lock().add_all(kind);
        }
    }
}

/// Records an action that bypasses the log. It is recorded first, because this master may no longer
/// lead afterwards.
pub(crate) async fn announce(app: &App, incoming: &Incoming, call: &str) {
    let requests = vec![request(incoming, call, EdgeOutcome::Begun)];
    let kind = CommandKind::RecordRequests { requests, omitted: 0 };
    if app.handle.level() >= kind.needs()
        && let Err(error) = app.handle.administer(Administration::own(kind)).await
    {
        tracing::info!(%error, "cannot record the request in the audit log");
    }
}

fn request(incoming: &Incoming, call: &str, outcome: EdgeOutcome) -> EdgeRequest {
    request_of(&incoming.source, incoming.principal.as_ref(), call, outcome)
}

fn request_of(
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
        call: brief(call),
        outcome,
        times: 1,
        subject: None,
    }
}

/// Returns the call name of a mutating request, or `None` for reads and unknown paths.
fn call(incoming: &Incoming) -> Option<&str> {
    if matches!(incoming.head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return None;
    }
    match incoming.named {
        Some(kind) => (!operator::is_read(kind)).then(|| kind.as_str_name()),
        None => Some(incoming.head.uri.path()).filter(|path| route::resolve(path).is_some()),
    }
}

fn some(mut all: impl Iterator<Item: Display>) -> Vec<Text> {
    let mut named: Vec<Text> = all.by_ref().take(NAMED_MAX).map(brief).collect();
    named.extend(all.next().map(|_| Text::from("and more")));
    named
}

fn brief(text: impl Display) -> Text {
    let text = text.to_string();
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into()
}
