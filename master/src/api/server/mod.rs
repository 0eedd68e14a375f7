//! The public listener: one port for HTTP/1.1, HTTP/2 and gRPC. Connections are served until a
//! signal, then given a moment to end. Each begins with its handshake where TLS is on; then its
//! first bytes decide on which thread it is served (`../threads.rs`). Must not know any endpoint.
//! Next: `../lib.rs`.

pub(super) mod chunk_writer;
mod fast_path;
pub(super) mod service;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use edge::timeouts::{Conduct, HEAD_TIME_MAX};
use edge::{keepalive, timeouts};
use http::header::{CONNECTION, CONTENT_LENGTH};
use http::{HeaderValue, Method, Version};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tls::{Parked, Stream, Tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::runtime::Handle as Runtime;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use self::chunk_writer::Bypass;
use self::service::Service;
use super::request::Certified;
use crate::config::Address;
use crate::state::command::SourceAddr;

/// How long clients are told to leave, each with its next answer, before connections are closed.
const PARTING_TIME: Duration = Duration::from_millis(100);
/// How long requests in flight may take once the process is to end.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(3);
/// Rest after a failed accept, such as for want of file descriptors.
const ACCEPT_REST: Duration = Duration::from_millis(100);

/// Connections that may wait to be accepted: all agents of a leader that died come at once. The
/// system may have a lower limit.
const WAITING_CONNECTIONS_MAX: u32 = 16_384;

/// Bytes that an HTTP/1.1 connection holds each way: the longest head of a request, and what waits
/// for a slow reader.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Streams of an HTTP/2 connection. All of them may be given up before a busy master has looked at
/// them; beyond that it is an attack, and the connection ends.
const STREAMS_MAX: u16 = 200;

/// Where requests are answered.
#[derive(Clone)]
pub(crate) struct Threads {
    /// Mutating calls: beside the leader's loop.
    pub(crate) calls: Runtime,
    /// Everything else.
    pub(crate) others: Runtime,
}

/// Takes the public port.
///
/// # Errors
/// When it is taken or may not be listened on.
pub(crate) async fn bind(address: &Address) -> io::Result<TcpListener> {
    let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
    for place in lookup_host((address.host(), address.port())).await? {
        match listen(place) {
            Ok(listener) => return Ok(listener),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn listen(place: SocketAddr) -> io::Result<TcpListener> {
    let socket = if place.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // A master that was killed must not wait for its old connections to be forgotten.
    socket.set_reuseaddr(true)?;
    socket.bind(place)?;
    socket.listen(WAITING_CONNECTIONS_MAX)
}

/// A listener that is being served.
pub(crate) struct Server {
    ends: Ends,
    accepting: JoinHandle<()>,
}

/// How a listener comes to its end.
#[derive(Clone, Default)]
struct Ends {
    /// Each answer is the last one on its connection.
    parting: CancellationToken,
    /// Connections end when nothing is in flight on them.
    stop: CancellationToken,
}

impl Ends {
    /// The answer, marked as the last one on its connection where clients are sent away. HTTP/2
    /// has a message of its own for that.
    fn last(&self, mut answer: Response, version: Version) -> Response {
        if version <= Version::HTTP_11 && self.parting.is_cancelled() {
            answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        answer
    }
}

impl Server {
    /// Serves `service` on `listener` until [`Server::shutdown`], with TLS where there is any.
    pub(crate) fn start(
        listener: TcpListener,
        tls: Option<Tls>,
        service: Service,
        threads: Threads,
    ) -> Self {
        let ends = Ends::default();
        let accepting = tokio::spawn(accept(listener, tls, service, threads, ends.clone()));
        Self { accepting, ends }
    }

    /// Sends clients away with their next answer. Whoever calls without a pause has left before
    /// any connection is closed, and so has no call on a connection that just ends.
    pub(crate) async fn part(&self) {
        self.ends.parting.cancel();
        tokio::time::sleep(PARTING_TIME).await;
    }

    /// Takes no further connections, lets requests in flight end, and closes the rest.
    pub(crate) async fn shutdown(self) {
        self.ends.stop.cancel();
        if let Err(error) = self.accepting.await {
            tracing::error!(%error, "the public listener broke off");
        }
    }
}

async fn accept(
    listener: TcpListener,
    tls: Option<Tls>,
    service: Service,
    threads: Threads,
    ends: Ends,
) {
    let mut connections = JoinSet::new();
    loop {
        // Each arm may be dropped: accepting and joining lose nothing when they are.
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    let connection = Connection {
                        tls: tls.clone(),
                        service: service.clone(),
                        threads: threads.clone(),
                        address: peer,
                        peer: source_of(peer),
                        ends: ends.clone(),
                    };
                    connections.spawn(connection.serve(stream));
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    tokio::time::sleep(ACCEPT_REST).await;
                }
            },
            Some(_) = connections.join_next() => {}
            () = ends.stop.cancelled() => break,
        }
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(DRAIN_TIME_MAX, drained).await.is_err() {
        tracing::info!(open = connections.len(), "connections are closed in use");
    }
    connections.shutdown().await;
}

/// What a connection needs to be served.
struct Connection {
    tls: Option<Tls>,
    service: Service,
    threads: Threads,
    address: SocketAddr,
    /// The client's address. Written once, and not for the audit of each call.
    peer: SourceAddr,
    ends: Ends,
}

impl Connection {
    async fn serve(self, stream: TcpStream) {
        // Nagle's algorithm and delayed acknowledgements together cost 40 ms per answer.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, peer = %self.peer, "no TCP_NODELAY");
        }
        if let Err(error) = keepalive::watch(&stream) {
            tracing::debug!(%error, peer = %self.peer, "nobody watches this connection");
        }
        let mut stream = match &self.tls {
            None => Stream::from(stream),
            Some(tls) => {
                let shaken = tokio::select! {
                    shaken = tls.accept(stream, self.address) => shaken,
                    () = self.ends.stop.cancelled() => return,
                };
                let Some(stream) = shaken else { return };
                stream
            }
        };
        let mut first = [0; fast_path::OPENING_BYTES];
        let length = tokio::select! {
            peeked = tokio::time::timeout(HEAD_TIME_MAX, stream.peek(&mut first)) => match peeked {
                Ok(Ok(length)) if length > 0 => length,
                Ok(_) | Err(_) => return,
            },
            () = self.ends.stop.cancelled() => return,
        };
        if !fast_path::is_opening(&first[..length]) {
            return self.serve_any(stream).await;
        }
        let peer = self.peer.clone();
        // Another runtime waits for this socket from here on.
        match stream.park() {
            Ok(stream) => {
                let calls = self.threads.calls.clone();
                // Dropped with the set, so that it ends when this does.
                let mut serving = JoinSet::new();
                serving.spawn_on(self.serve_calls(stream), &calls);
                serving.join_next().await;
            }
            Err(error) => tracing::debug!(%error, peer = %peer, "connection lost"),
        }
    }

    /// A connection of mutating calls, as far as can be told. With anything else on it, it goes
    /// on where everything else is served.
    async fn serve_calls(self, stream: Parked) {
        let Self { service, threads, peer, ends, .. } = self;
        let stream = match stream.unpark() {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(%error, peer = %peer, "connection lost"),
        };
        let (parting, others, source) = (ends.clone(), threads.others.clone(), peer.clone());
        let is_misplaced = CancellationToken::new();
        let (moving, bypass) = (is_misplaced.clone(), Bypass::default());
        let wire = TokioIo::new(bypass.beside(stream));
        let service = service_fn(move |request: http::Request<Incoming>| {
            let version = request.version();
            let (service, ends, source) = (service.clone(), parting.clone(), source.clone());
            let (others, moving, bypass) = (threads.others.clone(), moving.clone(), bypass.clone());
            async move {
                let answer = service.answer_call(request, source, others, moving).await?;
                Ok::<_, Infallible>(ends.last(bypass.divert(answer), version))
            }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIME_MAX);
        builder.writev(false).max_buf_size(BUFFER_BYTES_MAX);
        let connection = builder.serve_connection(wire, service);
        let mut serving = Box::pin(async move {
            let mut connection = std::pin::pin!(connection);
            let ended = tokio::select! {
                ended = connection.as_mut() => ended,
                () = ends.stop.cancelled() => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%error, peer = %peer, "connection ended");
            }
        });
        tokio::select! {
            () = serving.as_mut() => {}
            () = is_misplaced.cancelled() => {
                let mut moved = JoinSet::new();
                moved.spawn_on(serving, &others);
                moved.join_next().await;
            }
        }
    }

    async fn serve_any(self, stream: Stream) {
        let is_certified = stream.is_certified();
        serve(stream, self.service, (self.peer, is_certified), self.ends).await;
    }
}

/// Serves one connection that somebody else accepted, until it ends: for streams that are no
/// sockets of the system.
pub(crate) async fn serve_stream(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: Service,
    peer: SocketAddr,
) {
    serve(stream, service, (source_of(peer), false), Ends::default()).await;
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: Service,
    (peer, is_certified): (SourceAddr, bool),
    ends: Ends,
) {
    let (conduct, bypass) = (Conduct::default(), Bypass::default());
    let wire = TokioIo::new(bypass.beside(stream));
    let (parting, source, seen) = (ends.clone(), peer.clone(), conduct.clone());
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        seen.has_asked();
        let (version, bypass, seen) = (request.version(), bypass.clone(), seen.clone());
        let (service, ends, source) = (service.clone(), parting.clone(), source.clone());
        if is_certified {
            request.extensions_mut().insert(Certified);
        }
        // A stream of HTTP/2 keeps the room of this future for as long as its answer lasts.
        Box::pin(async move {
            let is_bare = version == Version::HTTP_2 && request.method() == Method::HEAD;
            let answer = service.answer(request, source).await?;
            let answer = if is_bare { head_of(answer) } else { answer };
            Ok::<_, Infallible>(ends.last(bypass.divert(seen.watch(answer, version)), version))
        })
    });
    let mut builder = timeouts::server();
    // Each event of a scheduler is a chunk, and the library would write only sixteen at a time.
    builder.http1().writev(false).max_buf_size(BUFFER_BYTES_MAX);
    builder
        .http2()
        .max_concurrent_streams(u32::from(STREAMS_MAX))
        .max_pending_accept_reset_streams(usize::from(STREAMS_MAX));
    let connection = builder.serve_connection(wire, service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        why = conduct.is_too_slow() => Err(why.into()),
        () = ends.stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, peer = %peer, "connection ended");
    }
}

/// The answer to HEAD. The library leaves the body out for HTTP/1.1 alone.
fn head_of(mut answer: Response) -> Response {
    if let Some(length) = answer.body().size_hint().exact().filter(|length| *length > 0) {
        answer.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    answer.map(|_| Body::empty())
}

fn source_of(peer: SocketAddr) -> SourceAddr {
    SourceAddr(peer.to_string().into())
}
