//! The request type and the parsing shared by all endpoints. A body is read at most once, up to 8
//! MiB; an unread body is drained so that the client can read the response.
//!
//! - `route.rs`: maps paths to endpoints
//! - `negotiate.rs`: content negotiation
//! - `options.rs`: options of mutating calls
//! - `call_kind.rs`: categories of v1 operator calls
//! - `small_call.rs`: recognizes the calls that may take the fast path
//! - `audit_buffer/`: audits requests that never reach the log
//! - `redirect.rs`: locates the leader
//! - `forward/`: sends requests on to the leader
//! - `elections.rs`: the history of leaders
//! - `staleness.rs`: headers of stale reads
//! - `refusals.rs`: the last refusal of each agent
//! - `releases.rs`: the release of each connected agent
//! - `returns.rs`: the calls of agents that were marked gone
//! - `tickets.rs`: one-time tickets for the data of volumes
//! - `error/`: errors and their status codes

pub(super) mod audit_buffer;
pub(super) mod call_kind;
pub(crate) mod elections;
pub(super) mod error;
pub(super) mod forward;
pub(super) mod negotiate;
pub(super) mod options;
pub(super) mod redirect;
pub(crate) mod refusals;
pub(crate) mod releases;
pub(crate) mod returns;
pub(super) mod route;
pub(super) mod small_call;
pub(super) mod staleness;
pub(super) mod tickets;

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use edge::capacity;
use edge::encoding::InvalidEncoding;
use edge::form::{self, InvalidForm};
use edge::timeouts::{BODY_TIME_MAX, BODY_TIMEOUT_MESSAGE};
use http::header::{CONTENT_LENGTH, EXPECT};
use http::request::Parts;
use http::{HeaderMap, HeaderName};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use proto::mesos::v1::master::Call;
use proto::mesos::v1::master::call::Type;
use resources::types::id::Principal;
use tls::join::{Holder, Issued, Leaf};

use self::error::ApiError;
use crate::leader::{Caller, Consistency};
use crate::state::command::{CommandKind, IdempotencyKey, KeyDetails, SourceAddr};

/// The maximum size of a request body.
pub(crate) const BODY_BYTES_MAX: usize = 8 << 20;
/// The maximum size of a response body that is stored with an idempotency key.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// The maximum bytes of an unread body to drain before closing the connection.
const DISCARD_BYTES_MAX: usize = 64 << 20;
/// The timeout for draining an unread body.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(5);

/// A request extension that marks a client with a trusted certificate.
#[derive(Debug, Clone)]
pub(crate) struct ClientCertified {
    /// The certificate, if it is that of an agent which the masters renew.
    pub(crate) issued: Option<std::sync::Arc<Issued>>,
    /// The id under which the masters may have revoked it.
    pub(crate) token_id: Option<std::sync::Arc<str>>,
    /// The certificate, if it is that of a self-managed master.
    pub(crate) master: Option<std::sync::Arc<Leaf>>,
}

impl ClientCertified {
    pub(crate) fn of(stream: &tls::Stream) -> Self {
        let leaf = stream.leaf();
        let issued = leaf.as_ref().and_then(Issued::of);
        // `init` names an agent after its key, which its certificate from 0.5.0 has too.
        let of_key = || leaf.as_ref()?.key.get(..16);
        let token_id = issued.as_ref().map(|it| it.grant.token_id.as_str()).or_else(of_key);
        Self {
            token_id: token_id.map(Into::into),
            issued: issued.map(Into::into),
            master: leaf.filter(|it| it.holder == Holder::Master).map(Into::into),
        }
    }
}

/// A request being handled.
pub(crate) struct ApiRequest {
    pub(crate) head: Parts,
    pub(crate) principal: Option<Principal>,
    /// The client address, for the audit log.
    pub(crate) source: SourceAddr,
    /// The `/api/v1` call, if the body is already decoded.
    pub(crate) call: Option<(Type, Box<Call>)>,
    /// The query parameters, parsed on first use.
    query: OnceLock<Result<BTreeMap<String, String>, InvalidForm>>,
    /// The `/api/v1` call type, once known.
    pub(crate) call_type: Option<Type>,
    /// The requested command, for the audit log.
    command: OnceLock<Box<CommandKind>>,
    /// Whether a handler has already audited this request.
    pub(crate) is_audited: AtomicBool,
    /// The data to store with the idempotency key, if all masters can.
    pub(crate) key_details: Option<Box<KeyDetails>>,
    body: BodyState,
}

enum BodyState {
    /// The mutex is never locked. It makes the body `Sync`, so that the request can be borrowed
    /// across an await.
    Unread(Mutex<Body>),
    Read(Bytes),
    /// The rest of a body whose start was read and dropped. It must not pass for the whole.
    Failed(Mutex<Body>, Box<ApiError>),
    /// Reading the body timed out or was cancelled.
    TimedOut,
}

impl ApiRequest {
    pub(crate) fn new(request: Request, source: SourceAddr) -> Self {
        let (head, body) = request.into_parts();
        Self {
            head,
            principal: None,
            source,
            call: None,
            query: OnceLock::new(),
            call_type: None,
            key_details: None,
            command: OnceLock::new(),
            is_audited: AtomicBool::new(false),
            body: BodyState::Unread(Mutex::new(body)),
        }
    }

    /// Records the requested command, so that the audit log can name it if the request fails.
    pub(crate) fn set_command(&self, kind: &CommandKind) {
        self.command.get_or_init(|| Box::new(kind.clone()));
    }

    /// Returns the requested command, if known.
    pub(crate) fn command(&self) -> Option<&CommandKind> {
        self.command.get().map(AsRef::as_ref)
    }

    /// Returns the sender of this request, as the leader needs it.
    pub(crate) fn caller(&self, key: Option<IdempotencyKey>) -> Caller {
        let details = key.as_ref().and_then(|_| self.key_details.clone());
        Caller { principal: self.principal.clone(), source: self.source.clone(), key, details }
    }

    /// Has the body of the response stored with the idempotency key, unless it is too large.
    pub(crate) fn set_reply(&mut self, body: &impl serde::Serialize) {
        if let Some(details) = &mut self.key_details {
            details.reply =
                serde_json::to_string(body).ok().filter(|it| it.len() <= REPLY_BYTES_MAX);
        }
    }

    /// Returns a header as text.
    pub(crate) fn header(&self, name: HeaderName) -> Option<&str> {
        self.head.headers.get(name).and_then(|value| value.to_str().ok())
    }

    pub(crate) fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// Returns what the request holds of the memory budget. The fast path has no need for it.
    pub(crate) fn capacity(&self) -> Option<&capacity::Call> {
        capacity::Call::of(&self.head.extensions)
    }

    /// Returns whether the request is known to change nothing.
    pub(crate) fn is_read(&self) -> bool {
        self.head.method.is_safe() || self.call_type.is_some_and(call_kind::is_read)
    }

    /// Returns the query parameters.
    pub(crate) fn query(&self) -> Result<&BTreeMap<String, String>, ApiError> {
        let read = || form::parse(self.head.uri.query().unwrap_or_default());
        let query = self.query.get_or_init(read).as_ref();
        query.map_err(|error| ApiError::bad_request(format!("Malformed query string: {error}")))
    }

    /// Parses a boolean query parameter, which is false by default.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.query()?.get(name).map(String::as_str) {
            // Clients of the previous release may use these spellings.
            None | Some("false" | "False" | "0") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(ApiError::bad_request(format!(
                "Expecting '{name}' to be 'true' or 'false', found '{other}'"
            ))),
        }
    }

    /// Parses the `consistency` query parameter.
    pub(crate) fn consistency(&self) -> Result<Consistency, ApiError> {
        match self.query()?.get("consistency").map(String::as_str) {
            None | Some("linearizable") => Ok(Consistency::Linearizable),
            Some("stale") => Ok(Consistency::Stale),
            Some(other) => Err(ApiError::bad_request(format!(
                "Expecting 'consistency' to be 'linearizable' or 'stale', found '{other}'"
            ))),
        }
    }

    /// Reads and decompresses the whole body, within the size and time limits.
    pub(crate) async fn bytes(&mut self) -> Result<Bytes, ApiError> {
        let body = self.raw_bytes().await?;
        let plain =
            capacity::Call::decompress(self.capacity(), self.headers(), body, BODY_BYTES_MAX);
        plain.await?.map_err(|error| match error {
            InvalidEncoding::TooLarge(_) => too_large(),
            other => ApiError::bad_request(other.to_string()),
        })
    }

    async fn raw_bytes(&mut self) -> Result<Bytes, ApiError> {
        let mut body = match std::mem::replace(&mut self.body, BodyState::TimedOut) {
            BodyState::Unread(body) => body.into_inner(),
            BodyState::Read(bytes) => {
                self.body = BodyState::Read(bytes.clone());
                return Ok(bytes);
            }
            BodyState::Failed(rest, failure) => {
                self.body = BodyState::Failed(rest, failure.clone());
                return Err(*failure);
            }
            BodyState::TimedOut => return Err(ApiError::bad_request(BODY_TIMEOUT_MESSAGE)),
        };
        if self.content_length().is_some_and(|bytes| bytes > BODY_BYTES_MAX) {
            self.body = BodyState::Unread(Mutex::new(body));
            return Err(too_large());
        }
        let read = tokio::time::timeout(BODY_TIME_MAX, collect(&mut body, BODY_BYTES_MAX)).await;
        match read {
            Ok(Ok(bytes)) => {
                self.body = BodyState::Read(bytes.clone());
                Ok(bytes)
            }
            Ok(Err(failure)) => {
                let refusal = self.capacity().and_then(|call| call.check().err());
                let failure = refusal.map_or(failure, ApiError::from);
                self.body = BodyState::Failed(Mutex::new(body), Box::new(failure.clone()));
                Err(failure)
            }
            Err(_) => Err(ApiError::bad_request(BODY_TIMEOUT_MESSAGE)),
        }
    }

    /// Returns the `Content-Length`. It lets a client that waits for `100 Continue` be rejected
    /// before it sends the body.
    fn content_length(&self) -> Option<usize> {
        self.header(CONTENT_LENGTH)?.parse().ok()
    }

    /// Drains the rest of the body. Otherwise a client that is still writing would see a connection
    /// reset instead of the response. A client that waits for `100 Continue` sends nothing and is
    /// skipped.
    pub(crate) async fn discard(mut self) {
        let (BodyState::Unread(body) | BodyState::Failed(body, _)) = &mut self.body else { return };
        let body = body.get_mut();
        if let Some(call) = capacity::Call::of(&self.head.extensions) {
            call.release_body();
        }
        if self.head.headers.contains_key(EXPECT) {
            return;
        }
        let drain = async {
            let mut remaining = DISCARD_BYTES_MAX;
            while let Some(Ok(frame)) = body.frame().await {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                match remaining.checked_sub(bytes) {
                    Some(rest) => remaining = rest,
                    None => break,
                }
            }
        };
        // On timeout, the connection closes after the response.
        let _ = tokio::time::timeout(DISCARD_TIME_MAX, drain).await;
    }
}

async fn collect(body: &mut Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    let mut collected: Vec<u8> = Vec::new();
    let mut single_frame: Option<Bytes> = None;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| ApiError::bad_request("The request body is incomplete"))?;
        let Ok(data) = frame.into_data() else { continue };
        if collected.len() + single_frame.as_ref().map_or(0, Bytes::len) + data.len() > bytes_max {
            return Err(too_large());
        }
        // The common body is one frame, which needs no copy.
        match single_frame.take() {
            None if collected.is_empty() => single_frame = Some(data),
            first => {
                collected.extend(first.iter().flatten());
                collected.extend_from_slice(&data);
            }
        }
    }
    Ok(single_frame.unwrap_or_else(|| collected.into()))
}

const fn too_large() -> ApiError {
    ApiError::TooLarge { bytes_max: BODY_BYTES_MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_with_body(chunks: Vec<Vec<u8>>) -> ApiRequest {
        let chunks = chunks.into_iter().map(|chunk| Ok::<_, std::io::Error>(Bytes::from(chunk)));
        let body = Body::from_stream(futures::stream::iter(chunks));
        ApiRequest::new(Request::new(body), SourceAddr("test".into()))
    }

    #[tokio::test]
    async fn bodies_within_the_limit() {
        for chunks in [vec![], vec![vec![1; 10]], vec![vec![1; 3], vec![2; 4], vec![], vec![3]]] {
            let expected = chunks.concat();
            let mut api_request = request_with_body(chunks);
            assert_eq!(api_request.bytes().await.unwrap(), expected);
            assert_eq!(api_request.bytes().await.unwrap(), expected, "a second time");
        }
        let mut full = request_with_body(vec![vec![0; BODY_BYTES_MAX - 1], vec![0; 1]]);
        assert_eq!(full.bytes().await.unwrap().len(), BODY_BYTES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn body_timeout_is_reported_on_every_read() {
        let body = Body::from_stream(futures::stream::pending::<std::io::Result<Bytes>>());
        let mut late = ApiRequest::new(Request::new(body), SourceAddr("test".into()));
        for _ in 0..2 {
            assert_eq!(late.bytes().await, Err(ApiError::bad_request(BODY_TIMEOUT_MESSAGE)));
        }
    }

    #[tokio::test]
    async fn a_body_over_the_limit_is_refused() {
        let mut over = request_with_body(vec![vec![0; BODY_BYTES_MAX], vec![0; 1], vec![0; 100]]);
        assert_eq!(over.bytes().await, Err(too_large()));
        assert_eq!(over.bytes().await, Err(too_large()), "a second time");
        over.discard().await;
    }
}
