//! The transport of the v0 protocol. A message is a POST whose response the sender discards, so
//! replies travel on a second connection, to the address in the sender's pid. This file receives
//! messages, and `link.rs` sends them.

mod link;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::response::{IntoResponse as _, Response};
use http::header::USER_AGENT;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use proto::v0::{InvalidMessage, Message, Pid};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

pub use self::link::Link;
use crate::capacity::SMALL_BYTES_MAX;
use crate::timeouts::{BODY_TIME_MAX, BODY_TIMEOUT_MESSAGE};

/// Maximum size of a message, as for a v1 call.
const BODY_BYTES_MAX: usize = 8 << 20;
/// Enough bytes of a connection for [`starts_message`].
const PEEK_BYTES: usize = 32;
/// How long a TLS port waits for the first bytes before it starts the handshake's own timeout.
const PEEK_TIME_MAX: Duration = Duration::from_secs(3);
/// Maximum number of refusals that a process logs per minute.
const WARNINGS_MAX: u32 = 100;

/// The reason for refusing a driver that does not use TLS.
pub const TLS_REQUIRED: &str = "This port requires TLS; set LIBPROCESS_SSL_ENABLED=true, name an \
                                ECDHE cipher in LIBPROCESS_SSL_CIPHERS, and give the driver a \
                                certificate for its IP address";

/// The reason why a message was not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The status of the response.
    pub status: StatusCode,
    /// The text for the response and the log.
    pub reason: String,
}

impl Refusal {
    /// Creates a refusal.
    #[must_use]
    pub fn new(status: StatusCode, reason: impl Into<String>) -> Self {
        Self { status, reason: reason.into() }
    }

    /// Refuses a well-formed message because of its sender.
    #[must_use]
    pub fn forbidden(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, reason)
    }
}

impl From<InvalidMessage> for Refusal {
    fn from(error: InvalidMessage) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error.to_string())
    }
}

/// Returns whether the first bytes of a connection look like a message.
#[must_use]
pub fn starts_message(bytes: &[u8]) -> bool {
    let path = bytes.strip_prefix(b"POST /").unwrap_or_default();
    path.split(|byte| *byte == b'/').nth(1).is_some_and(|name| name.starts_with(b"mesos."))
}

/// Returns whether a request is a message. A cross-site request is not, so that it is refused
/// like any other.
#[must_use]
pub fn is_message<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST
        && sender(request).is_some()
        && !crate::auth::cross_site::is_refused(request)
}

fn sender<B>(request: &Request<B>) -> Option<&[u8]> {
    match request.headers().get("libprocess-from") {
        Some(sender) => Some(sender.as_bytes()),
        None => request.headers().get(USER_AGENT)?.as_bytes().strip_prefix(b"libprocess/"),
    }
}

/// Adapts a server to a driver's connection. The driver takes the end of an idle connection for the
/// death of its peer, and it may exit before its last messages are answered.
pub fn configure(server: &mut auto::Builder<TokioExecutor>) {
    server.http1().header_read_timeout(None).half_close(true).pipeline_flush(true);
}

/// Reads a message and its sender. `prefixes` are the paths of the receiving actor.
///
/// # Errors
/// Fails if the body is too large or late, the receiver is unknown or the sender is not a pid.
pub async fn read(request: Request<Body>, prefixes: &[&str]) -> Result<(Pid, Message), Refusal> {
    let sender = String::from_utf8_lossy(sender(&request).unwrap_or_default()).parse::<Pid>();
    let (head, body) = request.into_parts();
    let body = timeout(BODY_TIME_MAX, to_bytes(body, BODY_BYTES_MAX))
        .await
        .map_err(|_| Refusal::new(StatusCode::BAD_REQUEST, BODY_TIMEOUT_MESSAGE))?
        .map_err(|_| {
            let reason = format!("The message is incomplete or over {BODY_BYTES_MAX} bytes");
            Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
        })?;
    let path = head.uri.path();
    let name = prefixes.iter().find_map(|prefix| path.strip_prefix(*prefix)?.strip_prefix('/'));
    let name = name.ok_or_else(|| {
        let reason = format!("Unknown receiver; the path must start with one of {prefixes:?}");
        Refusal::new(StatusCode::NOT_FOUND, reason)
    })?;
    Ok((sender?, Message { name: name.to_owned(), body }))
}

/// Returns the response to a message from `source`, and logs a refusal.
#[must_use]
pub fn respond(source: SocketAddr, outcome: Result<(), Refusal>) -> Response {
    let Err(Refusal { status, reason }) = outcome else {
        return StatusCode::ACCEPTED.into_response();
    };
    log_refusal(source, &reason);
    (status, reason).into_response()
}

/// Logs why a driver is not served. The rate is limited, because any client can cause this.
pub fn log_refusal(driver: SocketAddr, reason: &str) {
    static WINDOW: Mutex<Option<(Instant, u32)>> = Mutex::new(None);
    let mut window = WINDOW.lock();
    window.take_if(|(start, _)| start.elapsed() >= Duration::from_secs(60));
    let (_, count) = window.get_or_insert_with(|| (Instant::now(), 0));
    if *count < WARNINGS_MAX {
        *count += 1;
        tracing::warn!(%driver, reason, "cannot serve a v0 driver");
    }
}

/// Returns whether a new connection to a TLS port starts with an unencrypted message.
pub async fn is_unencrypted(stream: &TcpStream) -> bool {
    let mut first = [0; PEEK_BYTES];
    let peeked = timeout(PEEK_TIME_MAX, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(length)) if starts_message(&first[..length]))
}

/// Refuses the first message of such a connection and closes it. Returns the message, so that the
/// caller can notify its sender.
pub async fn refuse_unencrypted(
    stream: TcpStream,
    source: SocketAddr,
    prefixes: &'static [&'static str],
) -> Option<(Pid, Message)> {
    let (sender, mut received) = tokio::sync::mpsc::channel(1);
    let service = service_fn(move |request: Request<Incoming>| {
        let sender = sender.clone();
        async move {
            // This connection is outside the memory budget.
            let (head, body) = request.into_parts();
            if let Ok(body) = to_bytes(Body::new(body), SMALL_BYTES_MAX).await {
                let _ =
                    sender.try_send(read(Request::from_parts(head, body.into()), prefixes).await);
            }
            Ok::<_, Infallible>(respond(source, Err(Refusal::forbidden(TLS_REQUIRED))))
        }
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).half_close(true);
    // Only the message matters, not whether the response was delivered.
    let _ = timeout(BODY_TIME_MAX, server.serve_connection(TokioIo::new(stream), service)).await;
    received.try_recv().ok()?.ok()
}
