//! The connections to the leader. Unlike a general HTTP client, they tell whether a request that
//! was abandoned had been sent.
//!
//! Small operations share HTTP/2 connections, so that they reach the leader in batches. Any other
//! request has an HTTP/1.1 connection to itself: its caller may read a long response slowly, and
//! the leader closes the whole connection of such a reader.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use edge::capacity::{self, Slot};
use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::Shared;
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use resources::types::id::Term;
use tls::{Stream, Tls};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::{Failure, Leader};

/// The maximum number of connections.
const CONNECTIONS_MAX: usize = 4096;
/// The maximum number of calls on a shared connection. The leader allows 200, and a call beyond
/// that would wait for an earlier one to end.
pub(super) const STREAMS_MAX: usize = 192;
/// The maximum size of a head on a shared connection: half of the leader's limit.
const SHARED_HEAD_BYTES_MAX: usize = 8 << 10;
/// A shared connection with calls in flight is pinged after this long without a frame, because a
/// dead one would lose every further call.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Half the time after which the leader closes an idle connection, possibly under a request.
const IDLE_TIME_MAX: Duration = Duration::from_secs(edge::timeouts::HEAD_TIME_MAX.as_secs() / 2);

type Request = http::Request<Full<Bytes>>;
type Permit = (OwnedSemaphorePermit, Slot);
type Sender = http1::SendRequest<Full<Bytes>>;
type SharedSender = http2::SendRequest<Full<Bytes>>;
/// The outcome of opening a shared connection. Each call on it holds a reference.
type Opening = Arc<Shared<oneshot::Receiver<Result<SharedSender, String>>>>;

/// A connection that may be in use. Dropping it lets its responses finish.
struct Pooled<S> {
    sender: S,
    term: Term,
    used_at: Instant,
}

impl<S> Pooled<S> {
    fn is_current(&self, term: Term, now: Instant) -> bool {
        self.term == term && now < self.used_at + IDLE_TIME_MAX
    }
}

pub(super) struct Connections {
    dialer: Dialer,
    /// Least recently used first.
    pool: Mutex<VecDeque<Pooled<Sender>>>,
    shared: Mutex<Vec<Pooled<Opening>>>,
}

/// Returns whether the head of a request is small enough for a shared connection.
pub(super) fn fits_shared(request: &Request) -> bool {
    // HTTP/2 counts 32 extra bytes for each field.
    let fields = request.headers().iter().map(|(name, it)| name.as_str().len() + it.len() + 32);
    fields.sum::<usize>() + request.uri().query().map_or(0, str::len) <= SHARED_HEAD_BYTES_MAX
}

impl Connections {
    pub(super) fn new(tls: Option<Tls>) -> Self {
        // Idle connections stay in the pool, and must leave descriptors for callers.
        let limit = CONNECTIONS_MAX.min(capacity::connections_max() / 2);
        let dialer = Dialer { tls, limit, permits: Arc::new(Semaphore::new(limit)) };
        Self { dialer, pool: Mutex::default(), shared: Mutex::default() }
    }

    /// Sends a request at most once, and returns when the head of the response has arrived.
    pub(super) async fn send(
        &self,
        leader: &Leader,
        mut request: Request,
    ) -> Result<Response, Failure> {
        loop {
            let (mut sender, is_reused) = match self.take(leader.term) {
                Some(sender) => (sender, true),
                None => {
                    let opening = Box::pin(self.dialer.open(&leader.address));
                    let opened = leader.unless_replaced(opening).await;
                    let opened = opened.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
                    (opened.map_err(|it| Failure::NotSent(client::root_cause(&it)))?, false)
                }
            };
            let sent = leader.unless_replaced(sender.try_send_request(request)).await;
            match sent.ok_or(Failure::Lost)? {
                Ok(response) => {
                    let (term, used_at) = (leader.term, Instant::now());
                    self.pool.lock().push_back(Pooled { sender, term, used_at });
                    return Ok(response.map(Body::new));
                }
                // hyper returns the request only if it has written no part of it.
                Err(mut error) => request = error.take_message().ok_or(Failure::Lost)?,
            }
            if !is_reused {
                return Err(Failure::NotSent("it closed the connection".to_owned()));
            }
        }
    }

    fn take(&self, term: Term) -> Option<Sender> {
        let (mut pool, now) = (self.pool.lock(), Instant::now());
        while pool.front().is_some_and(|it| !it.is_current(term, now) || it.sender.is_closed()) {
            pool.pop_front();
        }
        let newest = pool.iter().rposition(|it| it.term == term && it.sender.is_ready())?;
        pool.remove(newest).map(|it| it.sender)
    }

    /// Sends a request at most once on a shared connection. Reads the whole response, so that a
    /// slow caller cannot use up the flow-control window of the others.
    pub(super) async fn send_shared(
        &self,
        leader: &Leader,
        mut request: Request,
    ) -> Result<Response, Failure> {
        // A connection that has just closed gets one replacement.
        for _ in 0..2 {
            let opening = self.share(leader);
            let opened = leader.unless_replaced(Shared::clone(&opening)).await.and_then(Result::ok);
            let opened = opened.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.to_string()));
            let sent = opened.map_err(Failure::NotSent)?.try_send_request(request);
            match leader.unless_replaced(sent).await.ok_or(Failure::Lost)? {
                Ok(response) => {
                    let (head, body) = response.into_parts();
                    return Ok(Response::from_parts(head, leader.whole(Body::new(body)).await?));
                }
                Err(mut error) => request = error.take_message().ok_or(Failure::Lost)?,
            }
        }
        Err(Failure::NotSent("it closed the connection".to_owned()))
    }

    /// Returns the first shared connection with room for a call, which may be a new one.
    fn share(&self, leader: &Leader) -> Opening {
        let (mut all, term, now) = (self.shared.lock(), leader.term, Instant::now());
        all.retain(|it| it.is_current(term, now) && !has_ended(&it.sender));
        if let Some(it) = all.iter_mut().find(|it| Arc::strong_count(&it.sender) <= STREAMS_MAX) {
            it.used_at = now;
            return Arc::clone(&it.sender);
        }
        let (dialer, address) = (self.dialer.clone(), leader.address.clone());
        let (opened, opening) = oneshot::channel();
        // A task, so that the connection does not depend on the call that asked for it.
        tokio::spawn(async move {
            let sender = dialer.open_shared(&address).await;
            drop(opened.send(sender.map_err(|it| client::root_cause(&it))));
        });
        let opening = Arc::new(opening.shared());
        all.push(Pooled { sender: Arc::clone(&opening), term, used_at: now });
        opening
    }
}

fn has_ended(opening: &Opening) -> bool {
    match opening.peek() {
        Some(Ok(Ok(sender))) => sender.is_closed(),
        Some(_) => true,
        // Without a waiting call, a failure would go unnoticed until it hit the next one.
        None => Arc::strong_count(opening) == 1,
    }
}

#[derive(Clone)]
struct Dialer {
    tls: Option<Tls>,
    limit: usize,
    permits: Arc<Semaphore>,
}

impl Dialer {
    async fn open(&self, address: &str) -> io::Result<Sender> {
        let (io, permit) = self.connect(address).await?;
        let (sender, connection) = http1::handshake(io).await.map_err(io::Error::other)?;
        // An error also reaches the requests in flight.
        tokio::spawn(connection.map(|_| drop(permit)));
        Ok(sender)
    }

    async fn open_shared(&self, address: &str) -> io::Result<SharedSender> {
        let (io, permit) = self.connect(address).await?;
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .handshake(io);
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection.map(|_| drop(permit)));
        Ok(sender)
    }

    async fn connect(&self, address: &str) -> io::Result<(TokioIo<Stream>, Permit)> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            io::Error::other(format!("{} connections to it are open already", self.limit))
        })?;
        tls::connect::resolve(address).await?;
        let permit = (permit, Slot::open().await?);
        let socket = timeout(CONNECT_TIMEOUT, tls::connect::tcp(address)).await??;
        edge::keepalive::enable(&socket)?;
        let stream = match &self.tls {
            Some(identity) => identity.connect(socket, tls::host(address)).await?,
            None => Stream::from(socket),
        };
        Ok((TokioIo::new(stream), permit))
    }
}
