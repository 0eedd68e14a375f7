//! Recognizes small `/api/v1` calls by their head. Those that turn out to be operations take the
//! fast path, and share a connection when they are forwarded.

use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, EXPECT};
use http::{HeaderMap, Method, Uri};

/// The number of bytes peeked from a new connection.
pub(crate) const PEEK_BYTES: usize = 24;
/// Larger bodies take too long to read on the leader's runtime.
const BODY_BYTES_MAX: usize = 64 << 10;

const PATHS: [&str; 2] = ["/api/v1", "/master/api/v1"];
/// The query parameters that add no work. A dry run, for example, reads the state.
const PARAMETERS: [&str; 3] = ["wait=", "timeout=", "force="];

/// Returns whether a connection appears to start with such a call.
pub(crate) fn matches_prefix(bytes: &[u8]) -> bool {
    let rest = bytes.strip_prefix(b"POST ");
    let after = |path: &str| rest.and_then(|rest| rest.strip_prefix(path.as_bytes()));
    PATHS.iter().filter_map(|path| after(path)).any(|rest| match rest {
        [b'?', query @ ..] => PARAMETERS.iter().any(|it| query.starts_with(&it.as_bytes()[..4])),
        _ => rest.starts_with(b" "),
    })
}

/// Returns whether a request has the head of such a call.
pub(crate) fn matches_head(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let length = || headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse::<usize>().ok();
    let is_plain =
        |pair: &str| PARAMETERS.iter().any(|it| pair.starts_with(it)) && !pair.contains('%');
    method == Method::POST
        && PATHS.contains(&uri.path())
        && length().is_some_and(|length| length <= BODY_BYTES_MAX)
        && uri.query().is_none_or(|query| query.split(['&', ';']).all(is_plain))
        && !headers.contains_key(EXPECT)
        && !headers.contains_key(CONTENT_ENCODING)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn qualifies(request: http::request::Builder) -> bool {
        let request = request.body(()).unwrap();
        matches_head(request.method(), request.uri(), request.headers())
    }

    #[test]
    fn connection_prefixes() {
        for (bytes, expected) in [
            ("POST /api/v1 HTTP/1.1\r\n", true),
            ("POST /master/api/v1 HTTP", true),
            ("POST /api/v1/scheduler H", false),
            ("POST /api/v1?wait=checkp", true),
            ("POST /api/v1?consistency", false),
            ("GET /api/v1 HTTP/1.1\r\nH", false),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n", false),
            ("POST /api/v", false),
            ("", false),
        ] {
            assert_eq!(matches_prefix(bytes.as_bytes()), expected, "{bytes}");
        }
        assert!("POST /master/api/v1?wait".len() <= PEEK_BYTES);
    }

    #[test]
    fn eligible_request_heads() {
        for uri in ["/api/v1", "/master/api/v1?wait=checkpointed&timeout=5s&force=true"] {
            assert!(qualifies(Request::post(uri).header(CONTENT_LENGTH, "65536")), "{uri}");
        }
        for request in [
            Request::post("/api/v1").header(CONTENT_LENGTH, "65537"),
            Request::post("/api/v1"),
            Request::post("/api/v1?dry_run=true").header(CONTENT_LENGTH, "10"),
            Request::post("/api/v1?wait=committed;dry_run=true").header(CONTENT_LENGTH, "10"),
            Request::post("/api/v1/scheduler").header(CONTENT_LENGTH, "10"),
            Request::get("/api/v1").header(CONTENT_LENGTH, "10"),
            Request::post("/api/v1").header(CONTENT_LENGTH, "10").header(EXPECT, "100-continue"),
            Request::post("/api/v1").header(CONTENT_LENGTH, "10").header(CONTENT_ENCODING, "gzip"),
        ] {
            let text = format!("{request:?}");
            assert!(!qualifies(request), "{text}");
        }
    }
}
