//! TCP proxies that can cut, delay or block one direction of a connection. Blocked data is
//! delivered when the link heals, as TCP retransmission would do.

use std::fs::File;
use std::net::TcpListener as StdListener;
use std::os::fd::AsFd as _;
use std::sync::mpsc as thread_channel;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use crate::cluster::namespace::Namespace;
use crate::wait;

/// Bytes passed on at once.
const CHUNK_BYTES: usize = 16 << 10;

/// The most that a [`LinkState::SmallOnly`] link passes at once: about one packet.
const SMALL_BYTES: usize = 1_400;

/// The share of transmissions that a [`LinkState::Lossy`] link loses.
const LOSS: f64 = 0.1;

/// TCP's timeouts for repeated losses of one packet, in milliseconds. The next attempt succeeds.
const RETRANSMISSIONS_MS: [u64; 3] = [200, 400, 800];

/// The state of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Forwards all data.
    Open,
    /// Holds back data in both directions.
    Cut,
    /// Closes every connection, and new ones at once.
    Broken,
    /// Forwards only the data of the side that connected.
    CallerOnly,
    /// Forwards only the data of the side that accepted.
    CalleeOnly,
    /// Forwards data after this delay.
    Slow(Duration),
    /// Delays random data, as the retransmission of lost packets does.
    Lossy,
    /// Holds back a large message and all that follows it on its connection, as a wrong MTU does.
    SmallOnly,
}

/// The sender of data on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Caller,
    Callee,
}

impl LinkState {
    fn passes(self, side: Side, bytes: usize) -> bool {
        match self {
            Self::Open | Self::Slow(_) | Self::Lossy => true,
            Self::SmallOnly => bytes <= SMALL_BYTES,
            Self::Cut | Self::Broken => false,
            Self::CallerOnly => side == Side::Caller,
            Self::CalleeOnly => side == Side::Callee,
        }
    }

    /// Returns the equivalent state for connections in the opposite direction.
    #[must_use]
    pub fn reversed(self) -> Self {
        match self {
            Self::CallerOnly => Self::CalleeOnly,
            Self::CalleeOnly => Self::CallerOnly,
            Self::Open
            | Self::Cut
            | Self::Broken
            | Self::Slow(_)
            | Self::Lossy
            | Self::SmallOnly => self,
        }
    }
}

/// A handle to a thread that opens sockets in another network namespace.
#[derive(Debug, Clone)]
pub struct NetnsHandle(thread_channel::Sender<SocketRequest>);

#[derive(Debug)]
enum SocketRequest {
    Listen(String, oneshot::Sender<std::io::Result<StdListener>>),
    Connect(oneshot::Sender<std::io::Result<TcpSocket>>),
}

impl NetnsHandle {
    /// Starts a thread in the network of `namespace`.
    ///
    /// # Errors
    /// Fails if the namespace cannot be entered.
    pub fn enter(namespace: &Namespace) -> anyhow::Result<Self> {
        let network = File::open(format!("/proc/{}/ns/net", namespace.pid()))?;
        let (requests, inbox) = thread_channel::channel();
        let (entered, has_entered) = thread_channel::channel();
        // `setns` affects only the calling thread.
        thread::Builder::new().name("drill-door".to_owned()).spawn(move || {
            let moved =
                move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network));
            let is_entered = moved.is_ok();
            if entered.send(moved).is_ok() && is_entered {
                serve_requests(&inbox);
            }
        })?;
        has_entered.recv()?.context("the network of the agent cannot be entered")?;
        Ok(Self(requests))
    }

    /// Listens on an address of that network.
    pub(crate) async fn listen(&self, address: &str) -> anyhow::Result<TcpListener> {
        let (reply, listener) = oneshot::channel();
        self.0.send(SocketRequest::Listen(address.to_owned(), reply))?;
        let listener = listener.await??;
        listener.set_nonblocking(true)?;
        Ok(TcpListener::from_std(listener)?)
    }

    async fn connect(&self, address: &str) -> anyhow::Result<TcpStream> {
        let (reply, socket) = oneshot::channel();
        self.0.send(SocketRequest::Connect(reply))?;
        // Connect on this side, so that an unresponsive address does not block the thread.
        Ok(socket.await??.connect(address.parse()?).await?)
    }
}

fn serve_requests(inbox: &thread_channel::Receiver<SocketRequest>) {
    while let Ok(request) = inbox.recv() {
        // The requester may have dropped the receiver.
        match request {
            SocketRequest::Listen(address, reply) => drop(reply.send(StdListener::bind(address))),
            SocketRequest::Connect(reply) => drop(reply.send(TcpSocket::new_v4())),
        }
    }
}

/// Links between one network namespace and the host's; dropping this closes them.
#[derive(Debug)]
pub struct Links {
    state: watch::Sender<LinkState>,
    /// Keeps the inbound link open.
    _inbound_state: watch::Sender<LinkState>,
    links: JoinSet<()>,
}

/// The destination of a proxied connection.
#[derive(Debug, Clone)]
pub(crate) enum Upstream {
    /// An address in this process's network.
    Local(String),
    /// An address in another network namespace.
    Namespaced(NetnsHandle, String),
}

impl Upstream {
    async fn connect(&self) -> anyhow::Result<TcpStream> {
        match self {
            Self::Local(address) => Ok(TcpStream::connect(address).await?),
            Self::Namespaced(handle, address) => handle.connect(address).await,
        }
    }
}

impl Links {
    /// Proxies the `outside` addresses into the namespace over a link that can be cut, and the
    /// `inside` address out of it over one that stays open.
    ///
    /// # Errors
    /// Fails if an address cannot be bound.
    pub async fn create(
        handle: &NetnsHandle,
        outside: &[String],
        inside: &str,
    ) -> anyhow::Result<Self> {
        let state = watch::Sender::new(LinkState::Open);
        let mut links = JoinSet::new();
        for address in outside {
            let listener = handle.listen(address).await?;
            links.spawn(serve(listener, state.subscribe(), Upstream::Local(address.clone())));
        }
        let listener = TcpListener::bind(inside).await.with_context(|| inside.to_owned())?;
        let inbound_state = watch::Sender::new(LinkState::Open);
        let upstream = Upstream::Namespaced(handle.clone(), inside.to_owned());
        links.spawn(serve(listener, inbound_state.subscribe(), upstream));
        Ok(Self { state, _inbound_state: inbound_state, links })
    }

    /// Sets the link's state, for existing and new connections.
    pub fn set(&self, state: LinkState) {
        self.state.send_replace(state);
    }

    /// Closes all links and releases their addresses.
    pub async fn shutdown(mut self) {
        self.links.shutdown().await;
    }
}

/// Proxies connections until it is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    state: watch::Receiver<LinkState>,
    upstream: Upstream,
) {
    let mut connections = JoinSet::new();
    while let Ok((caller, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let (upstream, state) = (upstream.clone(), state.clone());
        if *state.borrow() == LinkState::Broken {
            continue;
        }
        connections.spawn(async move {
            // If the upstream connection fails, close the caller's too.
            let Ok(callee) = upstream.connect().await else { return };
            // Disable Nagle's algorithm, so that the proxy adds no delay.
            let _set = (caller.set_nodelay(true), callee.set_nodelay(true));
            let (from_caller, to_caller) = caller.into_split();
            let (from_callee, to_callee) = callee.into_split();
            let requests = forward(from_caller, to_callee, Side::Caller, state.clone());
            let responses = forward(from_callee, to_caller, Side::Callee, state.clone());
            let mut state = state;
            // Dropping the copy futures loses data, as a connection reset does.
            tokio::select! {
                _ = async { tokio::join!(requests, responses) } => {}
                _ = state.wait_for(|state| *state == LinkState::Broken) => {}
            }
        });
    }
}

/// Copies one direction until either side closes.
async fn forward(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    side: Side,
    mut state: watch::Receiver<LinkState>,
) {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = from.read(&mut chunk).await.unwrap_or_default();
        // The end of the stream is also held back while the link is blocked.
        let passing = state.wait_for(|state| state.passes(side, count)).await.map(|state| *state);
        match passing {
            Ok(LinkState::Slow(time)) => wait::sleep(time).await,
            Ok(LinkState::Lossy) => {
                for timeout in RETRANSMISSIONS_MS {
                    if !rand::random_bool(LOSS) {
                        break;
                    }
                    wait::sleep(Duration::from_millis(timeout)).await;
                }
            }
            Ok(_) => {}
            Err(_) => return,
        }
        if count == 0 || to.write_all(&chunk[..count]).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocked_data_is_delivered_after_healing() {
        let callee = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = callee.local_addr().unwrap().to_string();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy_address = listener.local_addr().unwrap();
        let state = watch::Sender::new(LinkState::Open);
        let _link = tokio::spawn(serve(listener, state.subscribe(), Upstream::Local(address)));
        let mut caller = TcpStream::connect(proxy_address).await.unwrap();
        let (mut other, _) = callee.accept().await.unwrap();
        let mut byte = [0];
        caller.write_all(b"1").await.unwrap();
        other.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"1");

        // One-way link: the response arrives, but the request does not.
        state.send_replace(LinkState::CalleeOnly);
        caller.write_all(b"2").await.unwrap();
        other.write_all(b"3").await.unwrap();
        caller.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"3");
        assert!(other.try_read(&mut byte).is_err());
        state.send_replace(LinkState::Open);
        other.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"2");

        state.send_replace(LinkState::Broken);
        assert_eq!(caller.read(&mut byte).await.unwrap_or_default(), 0);
        let mut late = TcpStream::connect(proxy_address).await.unwrap();
        assert_eq!(late.read(&mut byte).await.unwrap_or_default(), 0);
    }
}
