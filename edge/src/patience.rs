//! How long a client may take. Each connection costs a file, and a process without files can
//! neither answer nor write. Must not know what is asked. Next: `line.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto;

/// How long a client may take to send its first byte, and then the head of a request. Also ends
/// HTTP/1.1 connections that idle between requests.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(60);
/// How long a client may take to send its body.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// What it is told after that.
pub const BODY_IS_LATE: &str = "The request body did not arrive in time";
/// HTTP/2 pings on connections that say nothing: too eager ones kill healthy streams. Agents say
/// something more often, so that tens of thousands of them cost none.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// How long their answer may take.
const PING_TIME_MAX: Duration = Duration::from_secs(20);

/// A server of HTTP/1.1 and HTTP/2 that keeps to these times once it knows which is spoken; until
/// then [`FirstRequest`] does.
#[must_use]
pub fn server() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
    let mut http2 = builder.http2();
    http2.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL);
    http2.keep_alive_timeout(PING_TIME_MAX);
    builder
}

/// Whether anything was asked on a connection. The library waits without end for one whose first
/// bytes could still become the preface of HTTP/2. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct FirstRequest(Arc<AtomicBool>);

impl FirstRequest {
    /// The head of a request is there.
    pub fn has_come(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Ends after [`HEAD_TIME_MAX`] without a request, and never after one.
    pub async fn is_late(&self) {
        tokio::time::sleep(HEAD_TIME_MAX).await;
        if self.0.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }
}
