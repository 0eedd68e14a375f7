//! Timeouts for slow clients. Every connection holds a file descriptor, and a process that runs out
//! of them can neither accept requests nor write to disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::response::Response;
use futures::{TryStreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Version};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Timeout for the first byte, and then for the request headers. Also closes HTTP/1.1 connections
/// that are idle between requests.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(60);
/// Timeout for the request body.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// Error message for a body that exceeds [`BODY_TIME_MAX`].
pub const BODY_TIMEOUT_MESSAGE: &str = "The request body did not arrive in time";
/// Time that an HTTP/2 client may leave a response chunk unread. Checked once every
/// [`HEAD_TIME_MAX`].
const UNREAD_TIME_MAX: Duration = Duration::from_secs(20);
/// Maximum size of such a chunk.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Idle time before an HTTP/2 ping. Aggressive pings kill healthy streams. Agents send messages
/// more often than this, so tens of thousands of them cause no pings.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for the reply to a ping.
const PING_TIME_MAX: Duration = Duration::from_secs(20);
/// Exceeds a stream's window of 1 MiB, so that small calls pass an upload that waits for memory.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 20) + (128 << 10);

/// Returns an HTTP/1.1 and HTTP/2 server builder with these timeouts. They apply only after
/// protocol detection; [`SlowClientGuard`] covers the time before.
#[must_use]
pub fn server() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
    let mut http2 = builder.http2();
    http2.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL);
    http2.keep_alive_timeout(PING_TIME_MAX).initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    builder
}

/// Detects two kinds of slow client that hyper would wait for indefinitely: one that stalls inside
/// what could be the HTTP/2 preface, and an HTTP/2 client that stops reading a response. There is
/// one guard per connection; clones share its state.
#[derive(Debug, Clone, Default)]
pub struct SlowClientGuard(Arc<GuardState>);

#[derive(Debug, Default)]
struct GuardState {
    has_request: AtomicBool,
    responses: Mutex<Vec<Weak<BlockedSince>>>,
}

/// The time since which a response chunk has been waiting for the client, if any.
type BlockedSince = Mutex<Option<Instant>>;

impl SlowClientGuard {
    /// Records that the headers of a request have arrived.
    pub fn record_request(&self) {
        self.0.has_request.store(true, Ordering::Relaxed);
    }

    /// Wraps a streamed HTTP/2 response to track whether it is being read. Other responses are
    /// returned unchanged: the TCP user timeout covers HTTP/1.1, and gRPC streams have their own
    /// limits.
    #[must_use]
    pub fn watch(&self, response: Response, version: Version) -> Response {
        if version != Version::HTTP_2
            || response.body().size_hint().exact().is_some()
            || is_grpc(response.headers())
        {
            return response;
        }
        let blocked_since = Arc::<BlockedSince>::default();
        let mut responses = self.0.responses.lock();
        responses.retain(|response| response.strong_count() > 0);
        responses.push(Arc::downgrade(&blocked_since));
        response.map(|body| tracked_chunks(body, blocked_since))
    }

    /// Resolves with the reason once the client has exceeded a timeout.
    pub async fn timed_out(&self) -> &'static str {
        loop {
            tokio::time::sleep(HEAD_TIME_MAX).await;
            if !self.0.has_request.load(Ordering::Relaxed) {
                return "timed out waiting for the first request";
            }
            let responses = self.0.responses.lock();
            let mut waiting = responses.iter().filter_map(|response| *response.upgrade()?.lock());
            if waiting.any(|since| since.elapsed() >= UNREAD_TIME_MAX) {
                return "the client stopped reading a response";
            }
        }
    }
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
}

/// Splits a body into chunks and timestamps each. hyper polls for the next chunk only after flow
/// control has admitted the previous one.
fn tracked_chunks(body: Body, blocked_since: Arc<BlockedSince>) -> Body {
    let initial = (body.into_data_stream(), Bytes::new(), blocked_since);
    Body::from_stream(stream::try_unfold(
        initial,
        |(mut body, mut rest, blocked_since)| async move {
            *blocked_since.lock() = None;
            if rest.is_empty() {
                let Some(next) = body.try_next().await? else { return Ok(None) };
                rest = next;
            }
            *blocked_since.lock() = Some(Instant::now());
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            Ok::<_, axum::Error>(Some((chunk, (body, rest, blocked_since))))
        },
    ))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::time::timeout;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Returns a tracked body that yields `bytes` bytes at once and then stays pending.
    fn tracked_body(guard: &SlowClientGuard, bytes: usize) -> axum::body::BodyDataStream {
        let all = stream::iter([Ok::<_, axum::Error>(vec![0; bytes])]).chain(stream::pending());
        guard.record_request();
        let response = guard.watch(Response::new(Body::from_stream(all)), Version::HTTP_2);
        response.into_body().into_data_stream()
    }

    #[tokio::test(start_paused = true)]
    async fn unread_response_times_out() {
        let guard = SlowClientGuard::default();
        let mut body = tracked_body(&guard, 1);
        body.next().await.unwrap().unwrap();
        assert_eq!(
            timeout(HOUR, guard.timed_out()).await,
            Ok("the client stopped reading a response")
        );
        drop(body);
        timeout(HOUR, guard.timed_out()).await.expect_err("a dropped response is not tracked");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_reader_and_idle_stream_do_not_time_out() {
        let (guard, mut read) = (SlowClientGuard::default(), 0);
        let mut body = tracked_body(&guard, 20 * CHUNK_BYTES_MAX);
        let reading = async {
            let mut ticker = tokio::time::interval(UNREAD_TIME_MAX / 2);
            while let Some(chunk) = body.next().await {
                read += chunk.unwrap().len();
                ticker.tick().await;
            }
        };
        tokio::select! {
            () = reading => unreachable!("the body never ends"),
            ended = timeout(HOUR, guard.timed_out()) => ended.unwrap_err(),
        };
        assert_eq!(read, 20 * CHUNK_BYTES_MAX);
    }
}
