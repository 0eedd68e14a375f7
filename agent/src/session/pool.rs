//! A pool of connections to masters. A real agent uses one connection per session. Emulated agents
//! may share a pool to save sockets, and a simulation supplies its own network.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::deepest;
use super::leader_finder::{End, Patience};
use crate::config::Address;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A byte stream to a master.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Wire for T {}

type Connecting = BoxFuture<'static, io::Result<Box<dyn Wire>>>;

/// The open connections of one agent, or of several emulated agents.
#[derive(Default)]
pub struct Lines {
    open: Mutex<Open>,
    /// A custom connector for TLS or a simulated network.
    network: Option<Arc<dyn Fn(String) -> Connecting + Send + Sync>>,
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lines").field("open", &self.open).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
struct Open {
    lines: BTreeMap<Address, Line>,
    /// The number of connections opened so far.
    made: u64,
}

/// One connection.
#[derive(Debug, Clone)]
pub(super) struct Line {
    number: u64,
    pub(super) channel: Channel,
}

impl Lines {
    /// Creates a pool that opens connections with `connect`, which receives `host:port`.
    pub fn over(connect: impl Fn(String) -> Connecting + Send + Sync + 'static) -> Self {
        Self { open: Mutex::default(), network: Some(Arc::new(connect)) }
    }

    /// Creates a pool that uses TLS.
    pub(crate) fn secure(tls: Tls) -> Self {
        Self::over(move |address| {
            let tls = tls.clone();
            Box::pin(async move {
                let stream = TcpStream::connect(&address).await?;
                stream.set_nodelay(true)?;
                let stream = tls.connect(stream, tls::host(&address)).await?;
                Ok(Box::new(stream) as Box<dyn Wire>)
            })
        })
    }

    /// Returns the open connection to a master, or opens one. Other users of the pool wait
    /// meanwhile.
    pub(super) async fn get(&self, target: &Address, patience: Patience) -> Result<Line, End> {
        // Tonic's connect timeout does not cover the DNS lookup, so an outer one is needed.
        let got = async {
            let mut open = self.open.lock().await;
            if let Some(line) = open.lines.get(target) {
                return Ok(line.clone());
            }
            let channel = self.connect(target, patience).await?;
            open.made += 1;
            let line = Line { number: open.made, channel };
            open.lines.insert(target.clone(), line.clone());
            Ok(line)
        };
        let late = || Err(End::Unreachable("connection timed out".to_owned()));
        timeout(patience.connect * 2, got).await.unwrap_or_else(|_| late())
    }

    /// Removes a connection from the pool. It closes when its last session ends.
    pub(super) async fn give_up(&self, target: &Address, line: &Line) {
        let mut open = self.open.lock().await;
        if open.lines.get(target).is_some_and(|known| known.number == line.number) {
            open.lines.remove(target);
        }
    }

    async fn connect(&self, target: &Address, patience: Patience) -> Result<Channel, End> {
        let endpoint = Endpoint::from_shared(format!("http://{target}"));
        let endpoint = endpoint.map_err(|error| End::Lost(error.to_string()))?;
        let endpoint = endpoint
            .connect_timeout(patience.connect)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let connected = match self.network.clone() {
            None => endpoint.connect().await,
            Some(network) => {
                let address = target.to_string();
                let connect = service_fn(move |_: Uri| {
                    let connecting = network(address.clone());
                    async move { connecting.await.map(TokioIo::new) }
                });
                endpoint.connect_with_connector(connect).await
            }
        };
        connected.map_err(|error| match tls::reason(&error) {
            Some(reason) => End::Refused(reason),
            None => End::Unreachable(deepest(&error)),
        })
    }
}
