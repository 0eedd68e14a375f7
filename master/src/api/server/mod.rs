//! The public listener: one port for HTTP/1.1, HTTP/2 and gRPC. After the TLS handshake, if any, a
//! connection's requests decide which runtime serves it (see `process/threads.rs`). At shutdown,
//! requests in flight get 3 seconds to finish.
//!
//! - `service.rs`: routes a request to gRPC or HTTP
//! - `placement.rs`: moves connections between the runtimes
//! - `web.rs`: mounts the web UI and refuses cross-site requests
//! - `fast_path.rs`: handles small mutating calls on the leader's runtime
//! - `chunk_writer.rs`: writes event streams directly to the socket

mod chunk_writer;
mod fast_path;
mod placement;
pub(super) mod service;
pub(super) mod web;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use edge::capacity::{self, Slot, Upload};
use edge::timeouts::{HEAD_TIME_MAX, SlowClientGuard};
use edge::{keepalive, libprocess, timeouts};
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use http::header::{CONNECTION, CONTENT_LENGTH};
use http::{HeaderValue, Method, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tls::{Parked, Stream, Tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle as Runtime;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::chunk_writer::ChunkWriter;
pub(crate) use self::placement::Runtimes;
use self::placement::{Place, Placement};
use self::service::Service;
use super::request::forward::source::Peer;
use super::request::{ClientCertified, forward, small_call};
use crate::config::Address;
use crate::state::command::SourceAddr;

/// How long responses carry `Connection: close` before connections are closed.
const CLOSE_NOTICE_TIME: Duration = Duration::from_millis(100);
/// How long requests in flight may take at shutdown.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(3);
/// How often the accept loop tells Raft that the port works.
const PULSE_INTERVAL: Duration = Duration::from_millis(100);

/// The HTTP/1.1 buffer size in each direction. It limits the request head and the data buffered for
/// a slow client.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// The maximum number of streams per HTTP/2 connection. A client may reset all of them before a
/// busy master accepts them; more resets count as an attack and close the connection.
const STREAMS_MAX: u16 = 200;

/// Binds the public port.
///
/// # Errors
///
/// Fails if the address does not resolve, is in use or may not be bound.
pub(crate) async fn bind(address: &Address) -> io::Result<TcpListener> {
    tls::connect::listen(&address.to_string()).await
}

/// A running listener.
pub(crate) struct Server {
    signals: ShutdownSignals,
    accept_task: JoinHandle<()>,
}

/// The signals for the two phases of shutdown.
#[derive(Clone, Default)]
struct ShutdownSignals {
    /// Makes each response the last on its connection.
    draining: Arc<AtomicBool>,
    /// Closes connections once they are idle.
    stop: CancellationToken,
}

impl ShutdownSignals {
    /// Adds `Connection: close` while the server is draining. HTTP/2 uses GOAWAY instead.
    fn close_if_draining(&self, mut response: Response, version: Version) -> Response {
        if version <= Version::HTTP_11 && self.draining.load(Ordering::Relaxed) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl Server {
    /// Serves `service` on `listener` until [`Server::shutdown`], with TLS if it is configured.
    pub(crate) fn start(
        listener: TcpListener,
        tls: Option<Tls>,
        service: Service,
        runtimes: Runtimes,
    ) -> Self {
        let signals = ShutdownSignals::default();
        let accept_task = tokio::spawn(accept(listener, tls, service, runtimes, signals.clone()));
        Self { accept_task, signals }
    }

    /// Asks clients to disconnect after their next response. A busy client thus leaves before
    /// connections are closed, and has no request in flight on a closing one.
    pub(crate) async fn begin_drain(&self) {
        self.signals.draining.store(true, Ordering::Relaxed);
        tokio::time::sleep(CLOSE_NOTICE_TIME).await;
    }

    /// Stops accepting, waits for requests in flight and closes the remaining connections.
    pub(crate) async fn shutdown(self) {
        self.signals.stop.cancel();
        if let Err(error) = self.accept_task.await {
            tracing::error!(%error, "the public listener task failed");
        }
    }
}

async fn accept(
    listener: TcpListener,
    tls: Option<Tls>,
    service: Service,
    runtimes: Runtimes,
    signals: ShutdownSignals,
) {
    let mut connections = JoinSet::new();
    let mut background = JoinSet::new();
    background.spawn(Arc::clone(&service.drivers).watch_leadership());
    let pulse = service.app.handle.node().pulse(raft::Stage::Port);
    let mut beats = interval(PULSE_INTERVAL);
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let is_failing = &service.app.is_accept_failing;
    let mut incoming = stream::repeat(()).then(|()| next_connection(&listener, is_failing)).boxed();
    loop {
        // All branches are cancel-safe: the stream keeps an accepted socket.
        tokio::select! {
            biased;
            () = signals.stop.cancelled() => break,
            _ = beats.tick() => if !is_failing.load(Ordering::Relaxed) {
                pulse.beat();
            },
            Some(_) = connections.join_next() => {}
            Some((stream, address, slot)) = incoming.next() => {
                let connection = Connection {
                    tls: tls.clone(),
                    service: service.clone(),
                    runtimes: runtimes.clone(),
                    address,
                    signals: signals.clone(),
                    capacity: service.app.budget.client(address.ip(), slot),
                };
                connections.spawn(connection.serve_until_closed(stream));
            }
        }
    }
    drop((pulse, incoming));
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(DRAIN_TIME_MAX, drained).await.is_err() {
        tracing::info!(open = connections.len(), "drain timed out; closing open connections");
    }
    connections.shutdown().await;
    service.drivers.stop();
}

/// Accepts connections until one gets a descriptor. `is_failing` is set while accepting fails.
async fn next_connection(
    listener: &TcpListener,
    is_failing: &AtomicBool,
) -> (TcpStream, SocketAddr, Slot) {
    loop {
        // A lasting failure recurs without a wait, so no beat falls between two attempts.
        is_failing.store(false, Ordering::Relaxed);
        match tls::connect::accept(listener).await {
            Ok((stream, address)) => {
                // An isolated master closes no socket, so new ones wait in the backlog.
                tls::silence::ended().await;
                if let Ok(slot) = Slot::accept().await {
                    return (stream, address, slot);
                }
            }
            Err(error) => {
                is_failing.store(true, Ordering::Relaxed);
                capacity::accept_failed(&error).await;
            }
        }
    }
}

/// The context for serving one connection.
struct Connection {
    tls: Option<Tls>,
    service: Service,
    runtimes: Runtimes,
    address: SocketAddr,
    signals: ShutdownSignals,
    capacity: Arc<capacity::Client>,
}

impl Connection {
    async fn serve_until_closed(self, stream: TcpStream) {
        let closed = self.capacity.slot.closed();
        tokio::select! {
            biased;
            () = closed => {}
            () = self.serve(stream) => {}
        }
    }

    async fn serve(self, stream: TcpStream) {
        // Nagle's algorithm and delayed acknowledgements together cost 40 ms per response.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, peer = %self.address, "cannot set TCP_NODELAY");
        }
        if let Err(error) = keepalive::enable(&stream) {
            tracing::debug!(%error, peer = %self.address, "cannot enable TCP keepalive");
        }
        let mut stream = match &self.tls {
            None => Stream::from(stream),
            Some(tls) => {
                let accept = Box::pin(async {
                    if libprocess::is_unencrypted(&stream).await {
                        self.service.drivers.refuse_unencrypted(stream, self.address).await;
                        return None;
                    }
                    tls.accept(stream, self.address).await
                });
                let handshake = tokio::select! {
                    handshake = accept => handshake,
                    () = self.signals.stop.cancelled() => return,
                };
                let Some(stream) = handshake else { return };
                stream
            }
        };
        let mut first = [0; small_call::PEEK_BYTES];
        let length = tokio::select! {
            peeked = tokio::time::timeout(HEAD_TIME_MAX, stream.peek(&mut first)) => match peeked {
                Ok(Ok(length)) if length > 0 => length,
                Ok(_) | Err(_) => return,
            },
            () = self.signals.stop.cancelled() => return,
        };
        let place = if small_call::matches_prefix(&first[..length]) && self.service.has_fast_path()
        {
            // Move the socket to the other runtime's reactor.
            let _entered = self.runtimes.leader.enter();
            stream = match stream.park().and_then(Parked::unpark) {
                Ok(stream) => stream,
                Err(error) => {
                    return tracing::debug!(%error, peer = %self.address, "connection lost");
                }
            };
            Place::Leader
        } else {
            Place::Undecided
        };
        let client = Client {
            address: self.address,
            kind: self.service.identify(&stream),
            certified: stream.has_peer_certificate().then(|| ClientCertified::of(&stream)),
            is_driver: libprocess::starts_message(&first[..length]),
            capacity: self.capacity,
        };
        if client.is_driver {
            // A driver takes the end of an idle connection for the death of the master.
            client.capacity.slot.begin_use();
        }
        let placement = Placement::new(self.runtimes, place);
        let handler = Handler::new(self.service, client, self.signals, Arc::clone(&placement));
        placement.drive(Box::pin(serve(stream, handler))).await;
    }
}

/// Serves an already accepted connection until it closes, for streams that are not OS sockets.
pub(crate) async fn serve_stream(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: Service,
    peer: SocketAddr,
) {
    let capacity = service.app.budget.client(peer.ip(), Slot::default());
    let closed = capacity.slot.closed();
    let client = Client {
        capacity,
        address: peer,
        kind: Peer::Unverified,
        certified: None,
        is_driver: false,
    };
    let runtimes = Runtimes { leader: Runtime::current(), general: Runtime::current() };
    let placement = Placement::new(runtimes, Place::General);
    let handler = Handler::new(service, client, ShutdownSignals::default(), placement);
    tokio::select! {
        biased;
        () = closed => {}
        () = serve(stream, handler) => {}
    }
}

/// The other end of a connection.
struct Client {
    address: SocketAddr,
    kind: Peer,
    certified: Option<ClientCertified>,
    /// Whether its first request is a v0 message.
    is_driver: bool,
    capacity: Arc<capacity::Client>,
}

/// Handles the requests of one connection.
struct Handler {
    service: Service,
    client: Client,
    /// The client address, formatted once per connection for the audit log.
    peer: SourceAddr,
    signals: ShutdownSignals,
    placement: Arc<Placement>,
    guard: SlowClientGuard,
    writer: ChunkWriter,
}

impl Handler {
    fn new(
        service: Service,
        client: Client,
        signals: ShutdownSignals,
        placement: Arc<Placement>,
    ) -> Arc<Self> {
        let peer = SourceAddr(client.address.to_string().into());
        let (guard, writer) = (SlowClientGuard::default(), ChunkWriter::default());
        Arc::new(Self { service, client, peer, signals, placement, guard, writer })
    }

    async fn handle(
        self: Arc<Self>,
        mut request: http::Request<Incoming>,
    ) -> Result<Response, Infallible> {
        let Self { service, client, placement, .. } = &*self;
        self.guard.record_request();
        let (version, source) = (request.version(), client.kind.source(&request, &self.peer));
        if let Some(certified) = &client.certified {
            request.extensions_mut().insert(certified.clone());
        }
        let is_head = version == Version::HTTP_2 && request.method() == Method::HEAD;
        let call = client.capacity.call();
        let response = if fast_path::is_eligible(&request) {
            // The first bytes of HTTP/2 do not reveal a follower's connection for operations.
            if client.kind != Peer::Client
                && forward::is_forwarded(request.headers())
                && service.has_fast_path()
            {
                placement.advance(Place::Leader);
            }
            let request = request.map(|body| Upload::Whole.count(&call, body));
            service.handle_fast_path(request, source, placement, &call).await
        } else if libprocess::is_message(&request) {
            let (drivers, address) = (Arc::clone(&service.drivers), client.address);
            let request = request.map(|body| Upload::Whole.count(&call, body));
            let job = async move { drivers.handle(request, address).await };
            return Ok(call.finish(placement.run_general(Box::pin(job)).await));
        } else {
            request.extensions_mut().insert(call.clone());
            let upload = service::upload(request.uri().path());
            let request = request.map(|body| upload.count(&call, body));
            placement.run_general(Box::pin(service.clone().handle(request, source))).await?
        };
        let response = call.finish(response);
        let response = if is_head { strip_body(response) } else { self.writer.divert(response) };
        Ok(self.signals.close_if_draining(self.guard.watch(response, version), version))
    }

    /// Completes at shutdown, or with the reason to drop the connection.
    async fn interrupted(&self) -> Result<(), &'static str> {
        let Client { address, is_driver, .. } = self.client;
        let drivers = &self.service.drivers;
        tokio::select! {
            why = self.guard.timed_out() => Err(why),
            () = drivers.unused(address), if is_driver => Err("the driver has no session"),
            () = self.service.app.handle.abandoned() => Err("the event loop has stalled"),
            () = self.signals.stop.cancelled() => Ok(()),
        }
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: Arc<Handler>,
) {
    let (io, shared) = (TokioIo::new(handler.writer.wrap(stream)), Arc::clone(&handler));
    // Boxed because an HTTP/2 stream keeps this future's memory for as long as its response lasts.
    let service = service_fn(move |request| Box::pin(Arc::clone(&shared).handle(request)));
    let mut builder = timeouts::server();
    if handler.client.is_driver {
        libprocess::configure(&mut builder);
    }
    // Vectored writes stay on. Without them, hyper copies each body frame, however large, into a
    // buffer that never shrinks.
    builder.http1().max_buf_size(BUFFER_BYTES_MAX);
    builder
        .http2()
        .max_concurrent_streams(u32::from(STREAMS_MAX))
        .max_pending_accept_reset_streams(usize::from(STREAMS_MAX));
    let connection = builder.serve_connection(io, service);
    let mut connection = std::pin::pin!(connection);
    let interrupted = when_woken(handler.interrupted());
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        interruption = interrupted => match interruption {
            Ok(()) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
            Err(why) => Err(why.into()),
        },
    };
    if let Err(error) = ended {
        tracing::debug!(%error, peer = %handler.peer, "connection ended");
    }
}

/// Awaits a future without polling it whenever its task wakes for another reason. Each poll of the
/// shutdown token takes a lock that all connections share.
async fn when_woken<F: Future>(future: F) -> F::Output {
    let mut set: FuturesUnordered<F> = std::iter::once(future).collect();
    set.next().await.expect("the set has one future")
}

/// Strips the body from a HEAD response. hyper does so only for HTTP/1.1.
fn strip_body(mut response: Response) -> Response {
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    response.map(|_| Body::empty())
}
