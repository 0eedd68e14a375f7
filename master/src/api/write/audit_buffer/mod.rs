//! Requests that the log does not decide: refused at this edge, or only tried. They are gathered,
//! equal ones as one, and told to the log at most once a second, so that nobody can fill it by
//! asking. Must not know how the log is read: that is `audit.rs`. Next: `audit.rs`.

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

/// Shortest time between two commands of them.
const TELL_INTERVAL: Duration = Duration::from_secs(1);
/// How much of a text is kept.
const TEXT_BYTES_MAX: usize = 200;
/// Resources that are named of what a request takes, and of what it makes.
const NAMED_MAX: usize = 3;
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// What was refused or tried since the log was last told.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    gathered: Mutex<Gathered>,
    warnings: Warnings,
}

/// How a request was made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Manner {
    is_dry: bool,
    /// Whether a refusal of the leader's stands in the log, as it does under a key.
    is_logged: bool,
}

impl Manner {
    pub(crate) fn of(options: &Options) -> Self {
        Self { is_dry: options.earnest == Earnest::DryRun, is_logged: options.key.is_some() }
    }

    /// What is to be noted; none where the log has it, or it may come again.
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
    /// Takes note of a request at its end, unless that was done with more knowledge.
    pub(crate) fn note(&self, incoming: &Incoming, failure: Option<&Failure>) {
        // Many clients send their credentials only after a first 401: that is not worth a line.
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

    /// The same of a call that was refused before it was understood.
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

    /// The same of one operation or a transaction.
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

    /// The same of a rule.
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

    /// Under the name that the log would have given it.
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

/// Tells the log, through whoever leads. Never returns.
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
        // Rather twice than not at all.
        if let Err(error) = app.handle.propose_or_relay(kind.clone()).await {
            tracing::debug!(%error, "requests wait for the trail");
            gathered.lock().add_all(kind);
        }
    }
}

/// Tells the log of something that is about to be done without it. Before, and not after: this
/// master may not lead by then.
pub(crate) async fn announce(app: &App, incoming: &Incoming, call: &str) {
    let requests = vec![request(incoming, call, EdgeOutcome::Begun)];
    let kind = CommandKind::RecordRequests { requests, omitted: 0 };
    if app.handle.level() >= kind.needs()
        && let Err(error) = app.handle.administer(Administration::own(kind)).await
    {
        tracing::info!(%error, "a request did not come into the trail");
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

/// The name of a mutating request; none for reads, and where there is nothing to be asked.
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
