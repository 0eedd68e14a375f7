//! How long a client may take. Each connection costs a file, and a process without files can
//! neither answer nor write. Must not know what is asked. Next: `line.rs`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::response::Response;
use futures::{TryStreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Version};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a client may take to send its first byte, and then the head of a request. Also ends
/// HTTP/1.1 connections that idle between requests.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(60);
/// How long a client may take to send its body.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// What it is told after that.
pub const BODY_IS_LATE: &str = "The request body did not arrive in time";
/// How long a client of HTTP/2 may take to make room for a piece of an answer. It is looked after
/// once in [`HEAD_TIME_MAX`].
const UNREAD_TIME_MAX: Duration = Duration::from_secs(20);
/// Bytes of such a piece.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// HTTP/2 pings on connections that say nothing: too eager ones kill healthy streams. Agents say
/// something more often, so that tens of thousands of them cost none.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// How long their answer may take.
const PING_TIME_MAX: Duration = Duration::from_secs(20);

/// A server of HTTP/1.1 and HTTP/2 that keeps to these times once it knows which is spoken; until
/// then [`Conduct`] does.
#[must_use]
pub fn server() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
    let mut http2 = builder.http2();
    http2.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL);
    http2.keep_alive_timeout(PING_TIME_MAX);
    builder
}

/// What a client does on one connection, where the library would wait for it without end: for one
/// whose first bytes could still become the preface of HTTP/2, and for one that speaks it and makes
/// no room for an answer. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Conduct(Arc<Seen>);

#[derive(Debug, Default)]
struct Seen {
    has_asked: AtomicBool,
    answers: Mutex<Vec<Weak<Unread>>>,
}

/// Since when a piece of an answer waits for its reader, if one does.
type Unread = Mutex<Option<Instant>>;

impl Conduct {
    /// The head of a request is there.
    pub fn has_asked(&self) {
        self.0.has_asked.store(true, Ordering::Relaxed);
    }

    /// The same answer, watched if it is a stream of HTTP/2. Of HTTP/1.1 the kernel knows whether
    /// it is read, and streams of gRPC have bounds of their own.
    #[must_use]
    pub fn watch(&self, answer: Response, version: Version) -> Response {
        let is_grpc = |media: &HeaderValue| media.as_bytes().starts_with(b"application/grpc");
        if version != Version::HTTP_2
            || answer.body().size_hint().exact().is_some()
            || answer.headers().get(CONTENT_TYPE).is_some_and(is_grpc)
        {
            return answer;
        }
        let unread = Arc::<Unread>::default();
        let mut answers = self.0.answers.lock();
        answers.retain(|answer| answer.strong_count() > 0);
        answers.push(Arc::downgrade(&unread));
        answer.map(|body| in_pieces(body, unread))
    }

    /// Ends when the client has been waited for long enough, and says for what.
    pub async fn is_too_slow(&self) -> &'static str {
        loop {
            tokio::time::sleep(HEAD_TIME_MAX).await;
            if !self.0.has_asked.load(Ordering::Relaxed) {
                return "nothing was asked in time";
            }
            let answers = self.0.answers.lock();
            let mut waiting = answers.iter().filter_map(|answer| *answer.upgrade()?.lock());
            if waiting.any(|since| since.elapsed() >= UNREAD_TIME_MAX) {
                return "an answer is not read";
            }
        }
    }
}

/// The library asks for the next piece when the reader has made room for the one before.
fn in_pieces(body: Body, unread: Arc<Unread>) -> Body {
    let begin = (body.into_data_stream(), Bytes::new(), unread);
    Body::from_stream(stream::try_unfold(begin, |(mut body, mut rest, unread)| async move {
        *unread.lock() = None;
        if rest.is_empty() {
            let Some(next) = body.try_next().await? else { return Ok(None) };
            rest = next;
        }
        *unread.lock() = Some(Instant::now());
        let piece = rest.split_to(rest.len().min(PIECE_BYTES_MAX));
        Ok::<_, axum::Error>(Some((piece, (body, rest, unread))))
    }))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use tokio::time::timeout;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// An answer of so many bytes at once, and then of nothing for ever.
    fn watched(conduct: &Conduct, bytes: usize) -> axum::body::BodyDataStream {
        let all = stream::iter([Ok::<_, axum::Error>(vec![0; bytes])]).chain(stream::pending());
        conduct.has_asked();
        let answer = conduct.watch(Response::new(Body::from_stream(all)), Version::HTTP_2);
        answer.into_body().into_data_stream()
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_is_not_read_ends_its_connection() {
        let conduct = Conduct::default();
        let mut body = watched(&conduct, 1);
        body.next().await.unwrap().unwrap();
        assert_eq!(timeout(HOUR, conduct.is_too_slow()).await, Ok("an answer is not read"));
        drop(body);
        timeout(HOUR, conduct.is_too_slow()).await.expect_err("it was given up");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_and_one_who_is_told_nothing_stay() {
        let (conduct, mut read) = (Conduct::default(), 0);
        let mut body = watched(&conduct, 20 * PIECE_BYTES_MAX);
        let reading = async {
            let mut pace = tokio::time::interval(UNREAD_TIME_MAX / 2);
            while let Some(piece) = body.next().await {
                read += piece.unwrap().len();
                pace.tick().await;
            }
        };
        tokio::select! {
            () = reading => unreachable!("the answer has no end"),
            ended = timeout(HOUR, conduct.is_too_slow()) => ended.unwrap_err(),
        };
        assert_eq!(read, 20 * PIECE_BYTES_MAX);
    }
}
