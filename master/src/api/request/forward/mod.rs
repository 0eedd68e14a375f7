//! `--forward-to-leader`: a follower sends a request to the leader instead of redirecting it.
//!
//! The request keeps its credentials, so the leader authenticates and authorizes the caller itself.
//! The follower adds only the caller's address, in a header that also prevents a second hop.
//!
//! If the follower cannot connect, it waits briefly for a new leader, and then answers 503. If the
//! receiver no longer leads, only a call with an idempotency key waits in that way. A response
//! counts as lost once the follower knows a new leader, or has known none for
//! `LEADERLESS_TIME_MAX`. A call with a key then goes to the new leader, where its `wait` starts
//! again. Any other write gets 504, and a read 503. Routes that store no key are never repeated. A
//! leader that removes itself also loses its response, but its successor completes the change.
//!
//! - `connections.rs`: the connections to the leader
//! - `source.rs`: the address that the leader records

mod connections;
pub(crate) mod source;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::response::Response;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body_util::Full;
use proto::mesos::v1::master::call::Type;
use proto::recordio;
use resources::types::id::Term;
use schema::routes::{Route, ServedBy};
use tls::Tls;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::connections::Connections;
use super::error::ApiError;
use super::options::Options;
use super::redirect::{LEADER_WAIT_MAX, term_of};
use super::route::{self, Entry, Mesos, Target};
use super::{ApiRequest, call_kind, small_call};
use crate::leader::Leadership;

/// The request header with the caller's address.
const FORWARDED_FOR: HeaderName = HeaderName::from_static("holdfast-forwarded-for");
/// The response header with the address of the leader that answered.
const LEADER: HeaderName = HeaderName::from_static("holdfast-leader");
/// Headers that describe one connection.
const HOP_HEADERS: [&str; 7] =
    ["connection", "expect", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// How long after its first attempt a call may go to another leader. The masters keep a key much
/// longer, and the wait for an agent is extended by no more than this.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a leader that has transferred the lead gets to respond.
const TRANSFER_GRACE: Duration = Duration::from_millis(50);
/// The same for the calls that replace the leader, which respond only afterwards.
const HANDOVER_GRACE: Duration = Duration::from_secs(2);
/// How long a response is awaited while this master knows no leader.
const LEADERLESS_TIME_MAX: Duration = Duration::from_secs(2);
/// Responses up to this size are read whole, so that the caller never gets a part of one.
const BUFFERED_BYTES_MAX: u64 = 64 << 10;
/// The maximum size of an event. The first one of a stream holds the whole state.
const RECORD_BYTES_MAX: usize = 2 << 30;

type Outcome = Result<Response, ApiError>;
/// Tells whether the leader of a term may have transferred the lead.
type WasTransferred = Arc<dyn Fn(Term) -> bool + Send + Sync>;

/// Returns whether an endpoint is forwarded. Schedulers follow redirects, and a joining host proves
/// its address by connecting to the leader.
fn is_forwardable(entry: &Entry) -> bool {
    !matches!(entry.served_by, ServedBy::AnyMaster)
        && !matches!(
            entry.target,
            Target::Mesos(Mesos::Scheduler)
                | Target::Own(Route::JoinAgent | Route::JoinMaster | Route::AdvanceJoin)
        )
}

/// Returns whether a request claims to come from a follower.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED_FOR)
}

/// Returns the endpoint of a request that may be forwarded.
pub(crate) fn target(request: &ApiRequest) -> Option<Target> {
    let (entry, _) = route::resolve(&request.head.method, request.head.uri.path())?;
    (is_forwardable(entry) && !is_forwarded(request.headers())).then_some(entry.target)
}

/// Returns whether a call has a key, and its endpoint stores outcomes under keys.
fn is_repeatable(target: Target, request: &ApiRequest) -> bool {
    let ignores_keys = matches!(
        target,
        Target::Own(
            Route::CreateToken
                | Route::CreateMasterToken
                | Route::RevokeToken
                | Route::IssueVolumeTicket
                | Route::RedeemVolumeTicket
                | Route::ReconcileAgent
                | Route::RekeySecrets
                | Route::StepDrill
        )
    );
    !ignores_keys && Options::of(request).is_ok_and(|it| it.key.is_some())
}

/// Whether a request still waits for a leader that has been replaced.
#[derive(Clone, Copy)]
enum Grace {
    /// A write with a key gets the same outcome from the successor.
    Never,
    /// Without a transfer the leader has failed, and will not respond.
    AfterTransfer,
    /// The call itself replaces the leader.
    Always,
}

const fn grace(target: Target, is_repeatable_write: bool) -> Grace {
    match target {
        Target::Own(
            Route::TransferLeader | Route::RemoveServer | Route::ReplaceServer | Route::StepDrill,
        ) => Grace::Always,
        _ if is_repeatable_write => Grace::Never,
        _ => Grace::AfterTransfer,
    }
}

/// The attempts to forward one request.
#[derive(Default)]
pub(crate) struct Attempts {
    deadline: Option<Instant>,
    may_have_executed: bool,
}

impl Attempts {
    /// Returns the outcome for the caller. After a lost response, a refusal that is not stored
    /// under the key does not show that nothing was changed.
    pub(crate) fn conclude(&self, outcome: Outcome) -> Outcome {
        let status = outcome.as_ref().map_or_else(ApiError::status, Response::status);
        if self.may_have_executed && matches!(status.as_u16(), 401 | 403 | 429 | 503 | 507) {
            return Err(ApiError::OutcomeUnknown { operation_id: None });
        }
        outcome
    }
}

/// An attempt that has no response for the caller.
enum Failure {
    NotSent(String),
    NotLeader,
    /// The request may have been executed.
    Lost,
}

/// The leader of one attempt.
struct Leader {
    address: String,
    term: Term,
    leadership: watch::Receiver<Leadership>,
    was_transferred: WasTransferred,
    grace: Grace,
}

impl Leader {
    /// Completes once another master leads, or none has for some time. A leader that loses power
    /// or its network closes no connection.
    async fn replaced(&self) {
        let mut leadership = self.leadership.clone();
        let is_other = |now: &Leadership| match now {
            Leadership::Following { advertise, .. } => *advertise != self.address,
            Leadership::Leading { .. } | Leadership::Unknown => true,
        };
        loop {
            if leadership.wait_for(is_other).await.is_err() {
                // This master is shutting down, which limits the time for requests in flight.
                return std::future::pending().await;
            }
            let elected = leadership.wait_for(|now| *now != Leadership::Unknown);
            drop(timeout(LEADERLESS_TIME_MAX, elected).await);
            if is_other(&leadership.borrow()) {
                break;
            }
        }
        match self.grace {
            Grace::Always => sleep(HANDOVER_GRACE).await,
            Grace::AfterTransfer if (self.was_transferred)(self.term) => {
                sleep(TRANSFER_GRACE).await
            }
            Grace::AfterTransfer | Grace::Never => {}
        }
    }

    async fn unless_replaced<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = future => Some(done),
            () = self.replaced() => None,
        }
    }

    async fn whole(&self, body: Body) -> Result<Body, Failure> {
        let whole = self.unless_replaced(axum::body::to_bytes(body, usize::MAX)).await;
        whole.and_then(Result::ok).map(Body::from).ok_or(Failure::Lost)
    }

    /// Passes on a body. It fails if it stalls after the leader's replacement, because a clean end
    /// would make it look complete.
    fn stream(self, body: Body) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold((self, body.into_data_stream()), |(leader, mut body)| async move {
            let next = leader.unless_replaced(body.try_next()).await;
            let next = next.ok_or_else(|| io::Error::other("the leader has been replaced"))?;
            io::Result::Ok(next.map_err(io::Error::other)?.map(|data| (data, (leader, body))))
        })
    }

    /// Completes when this master shuts down.
    fn shutdown(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut leadership = self.leadership.clone();
        async move { while leadership.changed().await.is_ok() {} }
    }

    /// Passes on events, each in one chunk as Mesos clients need it, until this master shuts down.
    fn events(self, body: Body) -> Body {
        let shutdown = self.shutdown();
        let mut decoder = recordio::Decoder::new(RECORD_BYTES_MAX);
        let records = self.stream(body).map(move |data| {
            let records = decoder.push(&data?).map_err(io::Error::other)?;
            io::Result::Ok(stream::iter(records).map(|it| io::Result::Ok(recordio::frame(&it))))
        });
        Body::from_stream(records.try_flatten().take_until(shutdown))
    }
}

/// Sends requests to the leader.
pub(crate) struct Forwarder {
    leadership: watch::Receiver<Leadership>,
    was_transferred: WasTransferred,
    connections: Connections,
}

impl Forwarder {
    pub(crate) fn new(
        leadership: watch::Receiver<Leadership>,
        was_transferred: WasTransferred,
        tls: Option<Tls>,
    ) -> Self {
        Self { leadership, was_transferred, connections: Connections::new(tls) }
    }

    /// Sends a request once. Returns `None` if the leadership has changed and it is safe to
    /// dispatch the request again, possibly on this master.
    pub(crate) async fn send(
        &self,
        request: &mut ApiRequest,
        target: Target,
        attempts: &mut Attempts,
    ) -> Result<Option<Response>, ApiError> {
        let body = request.raw_bytes().await?;
        let deadline = *attempts.deadline.get_or_insert_with(|| Instant::now() + RETRY_TIME_MAX);
        let mut leadership = self.leadership.clone();
        let current = leadership.borrow().clone();
        let Leadership::Following { advertise: address, term, .. } = current else {
            return Ok(None);
        };
        let failed = |reason: &str| ApiError::NotForwarded(format!("{address}: {reason}"));
        let may_repeat = is_repeatable(target, request);
        let is_write = !request.is_read();
        let leader = Leader {
            address: address.clone(),
            term,
            leadership: leadership.clone(),
            was_transferred: Arc::clone(&self.was_transferred),
            grace: grace(target, may_repeat && is_write),
        };
        let (error, may_retry) = match self.exchange(leader, request, body).await {
            Ok(response) => return Ok(Some(response)),
            Err(Failure::NotSent(reason)) => (failed(&reason), true),
            Err(Failure::NotLeader) => (failed("it no longer leads"), may_repeat),
            Err(Failure::Lost) => {
                attempts.may_have_executed = is_write;
                (failed("it did not respond"), may_repeat)
            }
        };
        let now = Instant::now();
        // A 504 costs the caller more than a 503, so it is worth a longer wait.
        let end = if attempts.may_have_executed { deadline } else { now + LEADER_WAIT_MAX };
        let elected = async { leadership.wait_for(|it| term_of(it) > Some(term)).await.is_ok() };
        if may_retry && now < deadline && timeout_at(end, elected).await == Ok(true) {
            return Ok(None);
        }
        Err(error)
    }

    async fn exchange(
        &self,
        leader: Leader,
        request: &ApiRequest,
        body: Bytes,
    ) -> Result<Response, Failure> {
        let outgoing = outgoing(request, &leader.address, body);
        let is_shared = request.call_type.is_some_and(call_kind::is_mutating)
            && small_call::matches_head(&request.head.method, &request.head.uri, request.headers())
            && connections::fits_shared(&outgoing);
        let response = if is_shared {
            self.connections.send_shared(&leader, outgoing).await?
        } else {
            self.connections.send(&leader, outgoing).await?
        };
        let (mut head, body) = response.into_parts();
        if head.status == StatusCode::TEMPORARY_REDIRECT {
            return Err(Failure::NotLeader);
        }
        remove(&mut head.headers, &HOP_HEADERS);
        head.headers.extend(HeaderValue::from_str(&leader.address).map(|it| (LEADER, it)));
        let body = if body.size_hint().exact().is_some_and(|it| it <= BUFFERED_BYTES_MAX) {
            leader.whole(body).await?
        } else if request.call_type == Some(Type::Subscribe) && head.status == StatusCode::OK {
            leader.events(body)
        } else if target(request) == Some(Target::Own(Route::WatchEvents)) {
            let shutdown = leader.shutdown();
            Body::from_stream(leader.stream(body).take_until(shutdown))
        } else {
            Body::from_stream(leader.stream(body))
        };
        Ok(Response::from_parts(head, body))
    }
}

/// Builds the request for the leader. It keeps the host that the caller named, which the leader
/// compares with `Origin`.
fn outgoing(request: &ApiRequest, leader: &str, body: Bytes) -> http::Request<Full<Bytes>> {
    let uri = &request.head.uri;
    let mut headers = request.headers().clone();
    remove(&mut headers, &HOP_HEADERS);
    // The last two could make it a v0 message, whose sender is identified by its connection.
    remove(&mut headers, &["content-length", "libprocess-from", "user-agent"]);
    let value = |text: &str| HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static(""));
    headers.entry(HOST).or_insert_with(|| value(uri.authority().map_or(leader, |it| it.as_str())));
    headers.insert(FORWARDED_FOR, value(&request.source.0));
    let mut outgoing = http::Request::new(Full::new(body));
    *outgoing.method_mut() = request.head.method.clone();
    *outgoing.uri_mut() = uri.path_and_query().cloned().map(http::Uri::from).unwrap_or_default();
    *outgoing.headers_mut() = headers;
    outgoing
}

fn remove(headers: &mut HeaderMap, names: &[&str]) {
    for name in names {
        headers.remove(*name);
    }
}

#[cfg(test)]
mod tests;
