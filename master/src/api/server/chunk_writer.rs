//! Writes event streams directly to the socket, bypassing hyper's body encoder.
//!
//! Mesos clients need each record in its own HTTP chunk (see docs/mesos/compatibility.md). hyper
//! makes one chunk per body frame and writes at most 16 per system call, which makes the p99 delay
//! of `holdfast bench events` about 20 times longer. Events are therefore chunked in advance, once
//! for all subscribers. hyper still writes the response head and the final chunk.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, BodyDataStream};
use axum::response::Response;
use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::api::render::records::Framing;

/// The maximum bytes collected for one write, and so buffered for a slow client. The last slice may
/// exceed it.
const BUFFERED_BYTES_MAX: usize = 128 << 10;

/// The direct write path of one connection. Clones share it.
#[derive(Clone, Default)]
pub(super) struct ChunkWriter(Arc<Mutex<Option<Box<DivertedBody>>>>);

/// A response being written directly.
struct DivertedBody {
    /// `None` once the body has ended.
    body: Option<BodyDataStream>,
    buffered: VecDeque<Bytes>,
    /// Dropping this makes hyper finish the response.
    _finished: oneshot::Sender<Infallible>,
}

impl ChunkWriter {
    /// Wraps the socket that is given to hyper.
    pub(super) fn wrap<S>(&self, stream: S) -> ChunkedSocket<S> {
        ChunkedSocket { stream, writer: self.clone() }
    }

    /// Returns the response to give to hyper. A chunked body is diverted to the socket.
    pub(super) fn divert(&self, response: Response) -> Response {
        if response.extensions().get() != Some(&Framing::Chunks) {
            return response;
        }
        let slot = Arc::clone(&self.0);
        response.map(|body| {
            // hyper polls the body after it has buffered the head, and writes the head before it
            // flushes.
            let diverted = async move {
                let (finished, end) = oneshot::channel();
                let (body, buffered) = (Some(body.into_data_stream()), VecDeque::new());
                *slot.lock() = Some(Box::new(DivertedBody { body, buffered, _finished: finished }));
                // Wake the connection, which makes hyper flush.
                tokio::task::yield_now().await;
                let Err(_) = end.await;
                None::<Result<Bytes, Infallible>>
            };
            Body::from_stream(stream::once(diverted).filter_map(std::future::ready))
        })
    }
}

impl DivertedBody {
    /// Writes all data that is ready. Returns whether the body has ended.
    fn poll_write_body<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<bool>> {
        loop {
            let is_drained = self.fill_buffer(context)?;
            while !self.buffered.is_empty() {
                let slices: Vec<_> = self.buffered.iter().map(|it| IoSlice::new(it)).collect();
                match ready!(Pin::new(&mut *stream).poll_write_vectored(context, &slices))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    written => self.advance(written),
                }
            }
            if is_drained {
                return Poll::Ready(Ok(self.body.is_none()));
            }
        }
    }

    /// Buffers body data up to the limit. Returns whether no more is ready.
    fn fill_buffer(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut bytes: usize = self.buffered.iter().map(Bytes::len).sum();
        while let Some(body) = &mut self.body {
            if bytes >= BUFFERED_BYTES_MAX {
                return Ok(false);
            }
            let Poll::Ready(piece) = body.poll_next_unpin(context) else { break };
            match piece.transpose().map_err(io::Error::other)? {
                Some(piece) => {
                    bytes += piece.len();
                    self.buffered.push_back(piece);
                }
                None => self.body = None,
            }
        }
        Ok(true)
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(piece) = self.buffered.front_mut() {
            if written < piece.len() {
                return piece.advance(written);
            }
            written -= piece.len();
            self.buffered.pop_front();
        }
    }
}

/// A socket wrapper that writes the diverted body whenever hyper flushes.
pub(super) struct ChunkedSocket<S> {
    stream: S,
    writer: ChunkWriter,
}

impl<S: AsyncRead + Unpin> AsyncRead for ChunkedSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ChunkedSocket<S> {
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, writer: chunk_writer } = self.get_mut();
        let mut slot = chunk_writer.0.lock();
        if let Some(diverted) = slot.as_mut()
            && ready!(diverted.poll_write_body(stream, context))?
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

    const REQUEST: &str = "GET / HTTP/1.1\r\n\r\n";

    /// Returns the client end and the server task of a connection that buffers `capacity` bytes.
    fn connect(
        capacity: usize,
        response: impl Fn(Framing) -> Response + Send + 'static,
    ) -> (DuplexStream, JoinHandle<hyper::Result<()>>) {
        let ((client, server), chunk_writer) =
            (tokio::io::duplex(capacity), ChunkWriter::default());
        let io = TokioIo::new(chunk_writer.wrap(server));
        let service = service_fn(move |request: http::Request<_>| {
            let response = chunk_writer.divert(response(Framing::of(request.version())));
            std::future::ready(Ok::<_, Infallible>(response))
        });
        let serving = http1::Builder::new().auto_date_header(false).serve_connection(io, service);
        (client, tokio::spawn(serving))
    }

    /// Returns a response with two records in one slice and a third later.
    fn three_records(framing: Framing) -> Response {
        let both = ["one", "and another"].map(|record| framing.frame(record.into()).concat());
        let later = stream::once(tokio::task::yield_now())
            .flat_map(move |()| stream::iter(framing.frame("last".into())));
        framing.respond(stream::iter([both.concat().into(), Bytes::new()]).chain(later))
    }

    async fn exchange(capacity: usize, requests: String) -> String {
        let ((mut reader, mut writer), mut all) =
            (tokio::io::split(connect(capacity, three_records).0), String::new());
        tokio::try_join!(writer.write_all(requests.as_bytes()), reader.read_to_string(&mut all))
            .unwrap();
        all
    }

    #[tokio::test]
    async fn chunks_stay_in_order_with_partial_writes() {
        let (status, rest) = (
            "HTTP/1.1 200 OK\r\n",
            "transfer-encoding: chunked\r\n\r\n\
             3\r\none\r\nb\r\nand another\r\n4\r\nlast\r\n0\r\n\r\n",
        );
        for capacity in [1, 2, 7, 50, 4096] {
            let requests = format!("{REQUEST}GET / HTTP/1.1\r\nConnection: close\r\n\r\n");
            let expected = format!("{status}{rest}{status}connection: close\r\n{rest}");
            assert_eq!(exchange(capacity, requests).await, expected, "{capacity} bytes at a time");
        }
    }

    #[tokio::test]
    async fn http_1_0_gets_no_chunks() {
        let response = exchange(4096, "GET / HTTP/1.0\r\n\r\n".to_owned()).await;
        assert_eq!(response, "HTTP/1.0 200 OK\r\n\r\noneand anotherlast");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_client_buffer_is_bounded_and_freed() {
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&taken);
        let (mut client, serving) = connect(4096, move |framing| {
            let counted = Arc::clone(&counted);
            framing.respond(stream::repeat_with(move || {
                counted.fetch_add(1024, Ordering::Relaxed);
                Bytes::from_static(&[b' '; 1024])
            }))
        });
        client.write_all(REQUEST.as_bytes()).await.unwrap();
        // The paused clock advances only when all tasks are idle.
        let idle_timeout = std::time::Duration::from_secs(1);
        tokio::time::timeout(idle_timeout, std::future::pending::<()>()).await.unwrap_err();
        let bytes = taken.load(Ordering::Relaxed);
        assert!((BUFFERED_BYTES_MAX..=BUFFERED_BYTES_MAX + 5120).contains(&bytes), "{bytes}");
        drop(client);
        serving.await.unwrap().unwrap_err();
        assert_eq!(Arc::strong_count(&taken), 1);
    }
}
