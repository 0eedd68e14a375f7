//! Requests that the log does not decide: refused at this edge, or only tried. They are gathered,
//! equal ones as one, and told to the log at most once a second, so that nobody can fill it by
//! asking. Must not know how the log is read: that is `audit.rs`. Next: `audit.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::response::Response;
use http::{HeaderName, Method};
use parking_lot::Mutex;
use proto::mesos::v1::master::call::Type;
use resources::id::Principal;
use resources::text::Text;
use resources::time::Timestamp;

use super::App;
use super::error::Failure;
use super::incoming::Incoming;
use super::operator;
use super::redirect::Standing;
use crate::leader::Administration;
use crate::state::command::{CommandKind, EdgeOutcome, EdgeRequest, SourceAddr};
use crate::state::level;
use crate::state::limits::EDGE_REQUESTS_MAX;

/// Shortest time between two commands of them.
const TELL_INTERVAL: Duration = Duration::from_secs(1);
/// How much of a refusal is kept.
const REASON_CHARACTERS_MAX: usize = 200;
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// What was refused or tried since the log was last told.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<Gathered>);

#[derive(Debug, Default)]
struct Gathered {
    /// Equal requests, with when the first one came and how many there were.
    requests: BTreeMap<Kind, (Timestamp, u32)>,
    omitted: u64,
}

/// What equal requests have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    principal: Option<Principal>,
    source: Text,
    call: Text,
    outcome: EdgeOutcome,
}

impl Refusals {
    /// Takes note of a mutating request with its outcome, unless the log has it.
    pub(super) fn note(&self, incoming: &Incoming, outcome: &Result<Response, Failure>) {
        let outcome = match outcome {
            Err(failure) if is_refusal(incoming, failure) => EdgeOutcome::Refused {
                status: failure.status().as_u16(),
                reason: brief(&failure.full_report().message),
            },
            Ok(_) if is_dry(incoming) => EdgeOutcome::Tried,
            Ok(_) | Err(_) => return,
        };
        if let Some(call) = call(incoming) {
            let (principal, source) = (incoming.principal.clone(), host(incoming));
            self.0.lock().add(Kind { principal, source, call, outcome });
        }
    }

    fn take(&self) -> Option<CommandKind> {
        let Gathered { requests, omitted } = std::mem::take(&mut *self.0.lock());
        if requests.is_empty() {
            return None;
        }
        let request = |(kind, (at, times)): (Kind, (Timestamp, u32))| {
            let Kind { principal, source, call, outcome } = kind;
            EdgeRequest { at, principal, source: SourceAddr(source), call, outcome, times }
        };
        let requests = requests.into_iter().map(request).collect();
        Some(CommandKind::RecordRequests { requests, omitted })
    }
}

impl Gathered {
    fn add(&mut self, kind: Kind) {
        if let Some((_, times)) = self.requests.get_mut(&kind) {
            *times = times.saturating_add(1);
        } else if self.requests.len() < EDGE_REQUESTS_MAX {
            self.requests.insert(kind, (now(), 1));
        } else {
            self.omitted += 1;
        }
    }
}

/// Tells the log, whenever this master leads. Never returns.
pub(crate) async fn tell(app: Arc<App>) {
    loop {
        tokio::time::sleep(TELL_INTERVAL).await;
        // What a follower refuses waits until it leads: only a leader has the log's ear.
        let Standing::Here(_) = app.gate.standing() else { continue };
        if app.handle.level() < level::SECURITY {
            continue;
        }
        let Some(kind) = app.refusals.take() else { continue };
        record(&app, kind).await;
    }
}

/// Tells the log of something that is about to be done without it. Before, and not after: this
/// master may not lead by then.
pub(super) async fn announce(app: &App, incoming: &Incoming, call: &str) {
    let request = EdgeRequest {
        at: now(),
        principal: incoming.principal.clone(),
        source: SourceAddr(host(incoming)),
        call: brief(call),
        outcome: EdgeOutcome::Begun,
        times: 1,
    };
    let kind = CommandKind::RecordRequests { requests: vec![request], omitted: 0 };
    if app.handle.level() >= kind.needs() {
        record(app, kind).await;
    }
}

async fn record(app: &App, kind: CommandKind) {
    if let Err(error) = app.handle.administer(Administration::own(kind)).await {
        tracing::info!(%error, "requests did not come into the trail");
    }
}

fn now() -> Timestamp {
    Timestamp::default() + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Whether the answer is a refusal that did not come from the log. What is answered under a key,
/// and commands about whole agents, are always decided there.
fn is_refusal(incoming: &Incoming, failure: &Failure) -> bool {
    let is_decided = matches!(failure, Failure::Refused(_))
        && (incoming.headers().contains_key(IDEMPOTENCY_KEY)
            || incoming.named.is_some_and(operator::is_about_agents));
    failure.status().is_client_error() && !is_decided
}

fn is_dry(incoming: &Incoming) -> bool {
    incoming.head.uri.query().is_some_and(|query| query.contains("dry_run=true"))
}

/// The name of a mutating request; none for reads.
fn call(incoming: &Incoming) -> Option<Text> {
    if matches!(incoming.head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return None;
    }
    match incoming.named {
        Some(kind) if operator::is_read(kind) => None,
        Some(kind) => Some(Type::as_str_name(&kind).into()),
        None => Some(brief(incoming.head.uri.path())),
    }
}

fn host(incoming: &Incoming) -> Text {
    let source: &str = &incoming.source.0;
    source.rsplit_once(':').map_or(source, |(host, _)| host).into()
}

fn brief(text: &str) -> Text {
    Text::new(text.chars().take(REASON_CHARACTERS_MAX).collect::<String>())
}
