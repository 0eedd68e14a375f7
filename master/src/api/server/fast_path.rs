//! The fast path for small mutating `/api/v1` calls, the most frequent requests in a busy cluster.
//! They take microseconds and wait only for the log, so they run on the leader's runtime. Reads,
//! streams, large bodies and malformed calls use the general runtime. A misclassified request is
//! slower but gets the same response.
//!
//! Without it the masters use a fifth more CPU time per RESERVE
//! (`holdfast bench reserve --clients 512`).

use axum::response::Response;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, EXPECT};
use http::{Method, Request, Version};
use proto::mesos::v1::master::Call;
use proto::mesos::v1::master::call::Type;

use crate::api::app::App;
use crate::api::operator;
use crate::api::request::ApiRequest;
use crate::api::request::call_kind;
use crate::api::request::error::ApiError;
use crate::api::request::redirect::LeaderLocation;
use crate::auth::Realm;

/// The number of bytes peeked from a new connection.
pub(crate) const PEEK_BYTES: usize = 24;
/// Larger bodies take too long to read on the leader's runtime.
const BODY_BYTES_MAX: usize = 64 << 10;

const PATHS: [&str; 2] = ["/api/v1", "/master/api/v1"];

/// Returns whether a connection starts with `POST /api/v1`.
pub(crate) fn matches_prefix(bytes: &[u8]) -> bool {
    let rest = bytes.strip_prefix(b"POST ");
    let after = |path: &str| rest.and_then(|rest| rest.strip_prefix(path.as_bytes()));
    PATHS.iter().filter_map(|path| after(path)).any(|rest| rest.starts_with(b" "))
}

/// Returns whether the request head qualifies for the fast path. A query string disqualifies it,
/// since it may ask for a dry run or a wait.
pub(crate) fn is_eligible<B>(request: &Request<B>) -> bool {
    let length = request.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let is_small = length
        .and_then(|length| length.parse::<usize>().ok())
        .is_some_and(|length| length <= BODY_BYTES_MAX);
    is_small
        && request.method() == Method::POST
        && request.version() == Version::HTTP_11
        && PATHS.contains(&request.uri().path())
        && request.uri().query().is_none()
        && !request.headers().contains_key(EXPECT)
        && !request.headers().contains_key(CONTENT_ENCODING)
}

/// Returns the call if it is mutating and this master leads. Any other decoded call is stored in
/// the request for the general path.
pub(crate) async fn decode_mutating(
    app: &App,
    request: &mut ApiRequest,
) -> Option<(Type, Box<Call>)> {
    if !matches!(app.leader_watch.leader_location(), LeaderLocation::Local(_)) {
        return None;
    }
    let (kind, call) = operator::decode(request).await.ok()?;
    if call_kind::is_mutating(kind) {
        return Some((kind, call));
    }
    request.call = Some((kind, call));
    None
}

/// Authenticates and executes a mutating call, as `dispatch` and `operator::call` would.
pub(crate) async fn execute(
    app: &App,
    request: &mut ApiRequest,
    kind: Type,
    call: Box<Call>,
) -> Result<Response, ApiError> {
    request.principal = app.authenticate(request, Realm::Readwrite).await?;
    operator::mutate(app, request, kind, call).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_prefixes() {
        for (bytes, expected) in [
            ("POST /api/v1 HTTP/1.1\r\n", true),
            ("POST /master/api/v1 HTTP", true),
            ("POST /api/v1/scheduler H", false),
            ("POST /api/v1?wait=checkp", false),
            ("GET /api/v1 HTTP/1.1\r\nH", false),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n", false),
            ("POST /api/v", false),
            ("", false),
        ] {
            assert_eq!(matches_prefix(bytes.as_bytes()), expected, "{bytes}");
        }
        assert!("POST /master/api/v1 ".len() <= PEEK_BYTES);
    }

    #[test]
    fn eligible_request_heads() {
        let small = Request::post("/api/v1").header(CONTENT_LENGTH, "65536").body(());
        assert!(is_eligible(&small.unwrap()));
        for request in [
            Request::post("/api/v1").header(CONTENT_LENGTH, "65537"),
            Request::post("/api/v1"),
            Request::post("/api/v1?dry_run=true").header(CONTENT_LENGTH, "10"),
            Request::post("/api/v1/scheduler").header(CONTENT_LENGTH, "10"),
            Request::get("/api/v1").header(CONTENT_LENGTH, "10"),
            Request::post("/api/v1").header(CONTENT_LENGTH, "10").header(EXPECT, "100-continue"),
            Request::post("/api/v1").header(CONTENT_LENGTH, "10").header(CONTENT_ENCODING, "gzip"),
        ] {
            let request = request.body(()).unwrap();
            assert!(!is_eligible(&request), "{request:?}");
        }
    }
}
