//! A pool of HTTP/1.1 connections to the leader. Unlike a general HTTP client, it tells whether a
//! request that was abandoned had been sent.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use resources::types::id::Term;
use tls::{Stream, Tls};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::{Failure, Leader};

/// The maximum number of connections, and so of forwarded requests and streams at a time.
const CONNECTIONS_MAX: usize = 4096;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Half the time after which the leader closes an idle connection, possibly under a request.
const IDLE_TIME_MAX: Duration = Duration::from_secs(edge::timeouts::HEAD_TIME_MAX.as_secs() / 2);

type Sender = SendRequest<Full<Bytes>>;

/// A connection that is idle, or still receiving a body. Dropping it lets that body finish.
struct Pooled {
    sender: Sender,
    term: Term,
    used_at: Instant,
}

pub(super) struct Connections {
    tls: Option<Tls>,
    pool: Mutex<Vec<Pooled>>,
    permits: Arc<Semaphore>,
}

impl Connections {
    pub(super) fn new(tls: Option<Tls>) -> Self {
        Self { tls, pool: Mutex::default(), permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
    }

    /// Sends a request at most once, and returns when the head of the response has arrived.
    pub(super) async fn send(
        &self,
        leader: &Leader,
        mut request: http::Request<Full<Bytes>>,
    ) -> Result<Response, Failure> {
        loop {
            let (mut sender, is_reused) = match self.take(leader.term) {
                Some(sender) => (sender, true),
                None => {
                    let opened = leader.unless_replaced(Box::pin(self.open(&leader.address))).await;
                    let opened = opened.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
                    (opened.map_err(|it| Failure::NotSent(client::root_cause(&it)))?, false)
                }
            };
            let sent = leader.unless_replaced(sender.try_send_request(request)).await;
            match sent.ok_or(Failure::Lost)? {
                Ok(response) => {
                    let (term, used_at) = (leader.term, Instant::now());
                    self.pool.lock().push(Pooled { sender, term, used_at });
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
        pool.retain(|it| {
            it.term == term && now < it.used_at + IDLE_TIME_MAX && !it.sender.is_closed()
        });
        let newest = pool.iter().rposition(|it| it.sender.is_ready())?;
        Some(pool.remove(newest).sender)
    }

    async fn open(&self, address: &str) -> io::Result<Sender> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            io::Error::other(format!("{CONNECTIONS_MAX} requests are being forwarded already"))
        })?;
        tls::connect::resolve(address).await?;
        let socket = timeout(CONNECT_TIMEOUT, tls::connect::tcp(address)).await??;
        edge::keepalive::enable(&socket)?;
        let stream = match &self.tls {
            Some(identity) => identity.connect(socket, tls::host(address)).await?,
            None => Stream::from(socket),
        };
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(async move {
            // An error also reaches the request in flight.
            let _ = connection.await;
            drop(permit);
        });
        Ok(sender)
    }
}
