//! A pool of connections to masters. A real agent uses one connection per session. Emulated agents
//! may share a pool to save sockets, and a simulation supplies its own network.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustix::io::Errno;
use tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::leader_finder::{AttemptOutcome, Timeouts};
use crate::config::Address;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection to a follower stays open. During an election an agent asks each master
/// many times, and one of them becomes the leader.
const LINGER: Duration = Duration::from_secs(2);

/// A byte stream to a master.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for T {}

type Connecting = BoxFuture<'static, io::Result<Box<dyn Transport>>>;

/// The open connections of one agent, or of several emulated agents.
#[derive(Default)]
pub struct ConnectionPool {
    open: Arc<Connections>,
    tls: Option<Tls>,
    /// Replaces the operating system's network and name lookups.
    connector: Option<Arc<dyn Fn(String) -> Connecting + Send + Sync>>,
}

impl fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionPool").field("open", &self.open).finish_non_exhaustive()
    }
}

/// One connection, which its first user opens.
#[derive(Debug, Default)]
pub(super) struct Connection {
    channel: OnceCell<Channel>,
    is_expiring: AtomicBool,
}

type Connections = Mutex<BTreeMap<Address, Arc<Connection>>>;

fn remove(open: &Connections, connection: &Weak<Connection>) {
    open.lock().retain(|_, known| Arc::as_ptr(known) != connection.as_ptr());
}

impl ConnectionPool {
    /// Creates a pool that opens connections with `connect`, which receives `host:port`.
    pub fn with_connector(connect: impl Fn(String) -> Connecting + Send + Sync + 'static) -> Self {
        Self { connector: Some(Arc::new(connect)), ..Self::default() }
    }

    /// Creates a pool that uses TLS.
    pub(crate) fn with_tls(tls: Tls) -> Self {
        Self { tls: Some(tls), ..Self::default() }
    }

    /// Looks up the names of masters in the background, so that a failover finds them cached.
    pub(super) fn prefetch(&self, masters: &[impl ToString]) {
        if self.connector.is_none() {
            masters.iter().for_each(|master| tls::connect::prefetch(&master.to_string()));
        }
    }

    /// Returns the open connection to a master, or opens one.
    pub(super) async fn get(
        &self,
        target: &Address,
        timeouts: Timeouts,
    ) -> Result<(Arc<Connection>, Channel), AttemptOutcome> {
        if self.connector.is_none() {
            // A slow lookup is no sign of congestion. It continues while other masters are tried.
            let address = target.to_string();
            let found = Box::pin(timeout(timeouts.connect, tls::connect::resolve(&address))).await;
            let found = found.unwrap_or_else(|_| Err(io::Error::other("the DNS lookup is slow")));
            found.map_err(|error| AttemptOutcome::Unreachable(error.to_string()))?;
        }
        let connection = Arc::clone(self.open.lock().entry(target.clone()).or_default());
        let opening =
            connection.channel.get_or_try_init(|| Box::pin(self.connect(target, timeouts)));
        let timed_out = |_| AttemptOutcome::Congested("connection timed out".to_owned());
        // Tonic's connect timeout does not cover the wait for another user of the connection.
        let channel = timeout(timeouts.connect * 2, opening).await.map_err(timed_out)??.clone();
        Ok((connection, channel))
    }

    /// Removes a connection from the pool. It closes when its last session ends.
    pub(super) fn evict(&self, connection: &Arc<Connection>) {
        remove(&self.open, &Arc::downgrade(connection));
    }

    /// Like `evict`, for the connection to a master.
    pub(super) fn evict_address(&self, master: &Address) {
        self.open.lock().remove(master);
    }

    /// Like `evict`, but leaves the connection available for a moment.
    pub(super) fn evict_later(&self, connection: &Arc<Connection>) {
        if !connection.is_expiring.swap(true, Ordering::Relaxed) {
            let (open, connection) = (Arc::clone(&self.open), Arc::downgrade(connection));
            tokio::spawn(async move {
                tokio::time::sleep(LINGER).await;
                remove(&open, &connection);
            });
        }
    }

    async fn connect(
        &self,
        target: &Address,
        timeouts: Timeouts,
    ) -> Result<Channel, AttemptOutcome> {
        let endpoint = Endpoint::from_shared(format!("http://{target}"));
        let endpoint = endpoint.map_err(|error| AttemptOutcome::Lost(error.to_string()))?;
        let endpoint = endpoint
            .connect_timeout(timeouts.connect)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let deadline = Instant::now() + timeouts.connect;
        let (connector, tls) = (self.connector.clone(), self.tls.clone());
        let address = target.to_string();
        let connect = service_fn(move |_: Uri| {
            let connecting: Connecting = match &connector {
                Some(connector) => connector(address.clone()),
                None => Box::pin(open(address.clone(), tls.clone())),
            };
            async move { connecting.await.map(TokioIo::new) }
        });
        let connected = endpoint.connect_with_connector(connect).await;
        connected.map_err(|error| match tls::reason(&error) {
            Some(reason) => AttemptOutcome::Refused(reason),
            None if Instant::now() >= deadline || is_out_of_sockets(&error) => {
                AttemptOutcome::Congested(client::root_cause(&error))
            }
            None => AttemptOutcome::Unreachable(client::root_cause(&error)),
        })
    }
}

async fn open(address: String, tls: Option<Tls>) -> io::Result<Box<dyn Transport>> {
    let stream = tls::connect::tcp(&address).await?;
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    Ok(Box::new(tls.connect(stream, tls::host(&address)).await?))
}

fn is_out_of_sockets(error: &(dyn Error + 'static)) -> bool {
    let errno = error.downcast_ref().and_then(Errno::from_io_error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE))
        || error.source().is_some_and(is_out_of_sockets)
}
