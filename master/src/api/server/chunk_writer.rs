//! Writes record streams directly to the socket, bypassing hyper's body encoder.
//!
//! Mesos clients need each record in its own HTTP chunk (see docs/compatibility.md). hyper makes
//! one chunk per body frame, so it would frame and copy every record for every subscriber, and keep
//! a buffer of the largest size for the life of the connection. These responses are therefore
//! chunked in advance. hyper still writes the response head and the final chunk.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, BodyDataStream, HttpBody as _};
use axum::response::Response;
use bytes::{Buf as _, Bytes};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::Version;
use http::header::CONTENT_LENGTH;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// The maximum bytes collected for one write, and so buffered for a slow client. The last slice may
/// exceed it.
const GATHERED_BYTES_MAX: usize = 128 << 10;

/// The transport framing of a response's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Each record is one HTTP/1.1 chunk.
    Chunks,
    /// No framing: the protocol has no chunks.
    Plain,
}

impl Framing {
    pub(crate) fn of(version: Version) -> Self {
        if version == Version::HTTP_11 { Self::Chunks } else { Self::Plain }
    }

    /// Returns a record with its framing, as byte slices.
    pub(crate) fn around(self, record: Bytes) -> Vec<Bytes> {
        match self {
            Self::Chunks => vec![format!("{:x}\r\n", record.len()).into(), record, "\r\n".into()],
            Self::Plain => vec![record],
        }
    }

    /// Builds a response from already framed records, which may be split or joined anywhere.
    pub(crate) fn answer(self, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response {
        let pieces = pieces.filter(|piece| std::future::ready(!piece.is_empty()));
        let mut answer = Response::new(Body::from_stream(pieces.map(Ok::<_, Infallible>)));
        answer.extensions_mut().insert(self);
        answer
    }
}

/// The direct write path of one connection. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Bypass(Arc<Mutex<Option<Box<Passing>>>>);

/// A response being written directly.
struct Passing {
    /// `None` once the body has ended.
    body: Option<BodyDataStream>,
    gathered: VecDeque<Bytes>,
    /// Dropping this makes hyper finish the response.
    _going_on: oneshot::Sender<Infallible>,
}

impl Bypass {
    /// Wraps the socket that is given to hyper.
    pub(super) fn beside<S>(&self, stream: S) -> Wire<S> {
        Wire { stream, bypass: self.clone() }
    }

    /// Returns the response to give to hyper. A chunked body is diverted to the socket, and a large
    /// body is split.
    pub(super) fn divert(self, answer: Response) -> Response {
        if answer.extensions().get() != Some(&Framing::Chunks) {
            return cut(answer);
        }
        answer.map(|body| {
            // hyper polls the body after it has buffered the head, and writes the head before it
            // flushes.
            let passing = async move {
                let (going_on, end) = oneshot::channel();
                let (body, gathered) = (Some(body.into_data_stream()), VecDeque::new());
                *self.0.lock() = Some(Box::new(Passing { body, gathered, _going_on: going_on }));
                // Wake the connection, which makes hyper flush.
                tokio::task::yield_now().await;
                let Err(_) = end.await;
                None::<Result<Bytes, Infallible>>
            };
            Body::from_stream(stream::once(passing).filter_map(std::future::ready))
        })
    }
}

/// Splits a large body of known length, so that hyper copies only a bounded amount at a time.
fn cut(mut answer: Response) -> Response {
    let is_large = |bytes: &u64| *bytes > GATHERED_BYTES_MAX as u64;
    let Some(bytes) = answer.body().size_hint().exact().filter(is_large) else { return answer };
    answer.headers_mut().insert(CONTENT_LENGTH, bytes.into());
    let pieces = |whole: Bytes| {
        let starts = (0..whole.len()).step_by(GATHERED_BYTES_MAX);
        let piece = move |at| whole.slice(at..whole.len().min(at + GATHERED_BYTES_MAX));
        stream::iter(starts.map(piece).map(Ok::<_, axum::Error>))
    };
    answer.map(|body| Body::from_stream(body.into_data_stream().map_ok(pieces).try_flatten()))
}

impl Passing {
    /// Writes all data that is ready. Returns whether the body has ended.
    fn poll_pass<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<bool>> {
        loop {
            let is_all = self.gather(context)?;
            while !self.gathered.is_empty() {
                let slices: Vec<_> = self.gathered.iter().map(|it| IoSlice::new(it)).collect();
                match ready!(Pin::new(&mut *stream).poll_write_vectored(context, &slices))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => self.forget(written),
                }
            }
            if is_all {
                return Poll::Ready(Ok(self.body.is_none()));
            }
        }
    }

    /// Buffers body data up to the limit. Returns whether no more is ready.
    fn gather(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut bytes: usize = self.gathered.iter().map(Bytes::len).sum();
        while let Some(body) = &mut self.body {
            if bytes >= GATHERED_BYTES_MAX {
                return Ok(false);
            }
            let Poll::Ready(piece) = body.poll_next_unpin(context) else { break };
            match piece.transpose().map_err(io::Error::other)? {
                Some(piece) => {
                    bytes += piece.len();
                    self.gathered.push_back(piece);
                }
                None => self.body = None,
            }
        }
        Ok(true)
    }

    fn forget(&mut self, mut written: usize) {
        while let Some(piece) = self.gathered.front_mut() {
            if written < piece.len() {
                return piece.advance(written);
            }
            written -= piece.len();
            self.gathered.pop_front();
        }
    }
}

/// A socket wrapper that writes the diverted body whenever hyper flushes.
pub(crate) struct Wire<S> {
    stream: S,
    bypass: Bypass,
}

impl<S: AsyncRead + Unpin> AsyncRead for Wire<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Wire<S> {
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, bypass } = self.get_mut();
        let mut slot = bypass.0.lock();
        if let Some(passing) = slot.as_mut()
            && ready!(passing.poll_pass(stream, context))?
        {
            *slot = None;
        }
        Pin::new(stream).poll_flush(context)
    }
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::task::JoinHandle;

    use super::*;

    const ASK: &str = "GET / HTTP/1.1\r\n\r\n";

    /// Returns the client end and the server task of a connection that buffers `capacity` bytes.
    fn connect(
        room: usize,
        answer: impl Fn(Framing) -> Response + Send + 'static,
    ) -> (DuplexStream, JoinHandle<hyper::Result<()>>) {
        let ((client, server), bypass) = (tokio::io::duplex(room), Bypass::default());
        let wire = TokioIo::new(bypass.beside(server));
        let service = service_fn(move |request: http::Request<_>| {
            let answer = bypass.clone().divert(answer(Framing::of(request.version())));
            std::future::ready(Ok::<_, Infallible>(answer))
        });
        let serving = http1::Builder::new().auto_date_header(false).serve_connection(wire, service);
        (client, tokio::spawn(serving))
    }

    /// Returns a response with two records in one slice and a third later.
    fn three(framing: Framing) -> Response {
        let both = ["one", "and another"].map(|record| framing.around(record.into()).concat());
        let later = stream::once(tokio::task::yield_now())
            .flat_map(move |()| stream::iter(framing.around("last".into())));
        framing.answer(stream::iter([both.concat().into(), Bytes::new()]).chain(later))
    }

    async fn exchange(room: usize, asked: String) -> String {
        let ((mut reader, mut writer), mut all) =
            (tokio::io::split(connect(room, three).0), String::new());
        tokio::try_join!(writer.write_all(asked.as_bytes()), reader.read_to_string(&mut all))
            .unwrap();
        all
    }

    #[tokio::test]
    async fn chunks_stand_between_head_and_end_however_little_the_socket_takes() {
        let (status, rest) = (
            "HTTP/1.1 200 OK\r\n",
            "transfer-encoding: chunked\r\n\r\n\
             3\r\none\r\nb\r\nand another\r\n4\r\nlast\r\n0\r\n\r\n",
        );
        for room in [1, 2, 7, 50, 4096] {
            let asked = format!("{ASK}GET / HTTP/1.1\r\nConnection: close\r\n\r\n");
            let expected = format!("{status}{rest}{status}connection: close\r\n{rest}");
            assert_eq!(exchange(room, asked).await, expected, "{room} bytes at a time");
        }
    }

    #[tokio::test]
    async fn an_old_client_gets_no_chunks() {
        let answer = exchange(4096, "GET / HTTP/1.0\r\n\r\n".to_owned()).await;
        assert_eq!(answer, "HTTP/1.0 200 OK\r\n\r\noneand anotherlast");
    }

    #[tokio::test]
    async fn large_answer_comes_in_pieces_and_says_its_length() {
        let whole: Vec<u8> = (0..=250).cycle().take(2 * GATHERED_BYTES_MAX + 1).collect();
        let answer = Bypass::default().divert(Response::new(whole.clone().into()));
        assert_eq!(answer.headers()[CONTENT_LENGTH], whole.len().to_string());
        let pieces: Vec<Bytes> = answer.into_body().into_data_stream().try_collect().await.unwrap();
        let lengths: Vec<usize> = pieces.iter().map(Bytes::len).collect();
        assert_eq!(lengths, [GATHERED_BYTES_MAX, GATHERED_BYTES_MAX, 1]);
        assert_eq!(pieces.concat(), whole);
    }

    #[tokio::test(start_paused = true)]
    async fn little_waits_for_a_deaf_reader_and_nothing_once_it_has_left() {
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&taken);
        let (mut client, serving) = connect(4096, move |framing| {
            let counted = Arc::clone(&counted);
            framing.answer(stream::repeat_with(move || {
                counted.fetch_add(1024, Ordering::Relaxed);
                Bytes::from_static(&[b' '; 1024])
            }))
        });
        client.write_all(ASK.as_bytes()).await.unwrap();
        // The paused clock advances only when all tasks are idle.
        let all_rest = std::time::Duration::from_secs(1);
        tokio::time::timeout(all_rest, std::future::pending::<()>()).await.unwrap_err();
        let bytes = taken.load(Ordering::Relaxed);
        assert!((GATHERED_BYTES_MAX..=GATHERED_BYTES_MAX + 5120).contains(&bytes), "{bytes}");
        drop(client);
        serving.await.unwrap().unwrap_err();
        assert_eq!(Arc::strong_count(&taken), 1);
    }
}
