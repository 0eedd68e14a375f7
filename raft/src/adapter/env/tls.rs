//! TLS over TCP for peer connections. Handshakes take milliseconds of CPU and wait for untrusted
//! clients, so they run on a separate runtime; established connections are then moved to the
//! consensus runtime.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tls::join::Holder;
use tls::{Parked, Stream, Tls};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tokio::task::{AbortHandle, JoinSet};

use super::{AcceptedConnection, Addresses, BoxFuture, Listener, Network, Socket};

/// Maximum number of established connections waiting for `accept`.
const READY_MAX: usize = 64;
/// Maximum number of concurrent handshakes. A further one ends the oldest, so that silent clients
/// neither keep a master out nor use up its descriptors.
const HANDSHAKES_MAX: usize = 32;
/// Pause after a failed accept, so that a process without free descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// An established connection and its remote address.
type Ready = (Parked, SocketAddr);

/// TCP of the operating system, with TLS.
#[derive(Debug, Clone)]
pub struct TlsNetwork {
    tls: Tls,
    signs_only_masters: bool,
    threads: Handle,
}

impl TlsNetwork {
    /// Creates a network that runs its handshakes on `threads`. If the certificate authority
    /// `signs_only_masters`, a caller with an unknown name is accepted and marked as unknown.
    /// Otherwise it could be an agent, and its connection is closed.
    #[must_use]
    pub fn new(tls: Tls, signs_only_masters: bool, threads: Handle) -> Self {
        Self { tls, signs_only_masters, threads }
    }
}

impl Network for TlsNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        let (tls, address) = (self.tls.clone(), address.to_owned());
        Box::pin(async move {
            let bind = async move { ::tls::connect::listen(&address).await };
            let listener = run_on(&self.threads, bind).await?;
            let local_address = listener.local_addr()?;
            let (ready, accepted) = mpsc::channel(READY_MAX);
            let mut accepting = JoinSet::new();
            accepting.spawn_on(accept(listener, tls.clone(), ready), &self.threads);
            let accepted = Mutex::new(accepted);
            let listener = TlsListener {
                tls,
                signs_only_masters: self.signs_only_masters,
                accepted,
                local_address,
                _accepting: accepting,
            };
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move { drop(::tls::connect::resolve(address).await) })
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let Self { tls, threads, .. } = self.clone();
        Box::pin(async move {
            let connecting = async move {
                let stream = ::tls::connect::tcp(&address).await?;
                tls.connect(stream, ::tls::host(&address)).await?.park()
            };
            let stream = run_on(&threads, connecting).await?.unpark()?;
            Ok(Box::new(stream) as Box<dyn Socket>)
        })
    }
}

/// Runs a job on another runtime. Dropping the future cancels the job.
async fn run_on<T: Send + 'static>(
    threads: &Handle,
    job: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let mut jobs = JoinSet::new();
    jobs.spawn_on(job, threads);
    match jobs.join_next().await {
        Some(Ok(done)) => done,
        Some(Err(error)) => Err(io::Error::other(error)),
        None => Err(io::ErrorKind::Interrupted.into()),
    }
}

async fn accept(listener: TcpListener, tls: Tls, ready: mpsc::Sender<Ready>) {
    let (mut handshakes, mut by_age) = (JoinSet::new(), VecDeque::<AbortHandle>::new());
    loop {
        let next = ::tls::connect::accept(&listener);
        // All branches are cancellation safe.
        tokio::select! {
            accepted = next, if handshakes.len() <= HANDSHAKES_MAX => match accepted {
                Ok((stream, peer)) => {
                    by_age.retain(|it| !it.is_finished());
                    let task = handshake(stream, peer, tls.clone(), ready.clone());
                    by_age.push_back(handshakes.spawn(task));
                    let excess = by_age.len().saturating_sub(HANDSHAKES_MAX);
                    by_age.drain(..excess).for_each(|oldest| oldest.abort());
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = handshakes.join_next() => {}
            () = ready.closed() => return,
        }
    }
}

async fn handshake(stream: TcpStream, peer: SocketAddr, tls: Tls, ready: mpsc::Sender<Ready>) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%peer, %error, "cannot set TCP_NODELAY");
    }
    // `Tls::accept` logs the reason of a failed handshake.
    let Some(stream) = tls.accept(stream, peer).await else { return };
    match stream.park() {
        // The receiver is gone if the node is stopping.
        Ok(parked) => drop(ready.send((parked, peer)).await),
        Err(error) => tracing::debug!(%peer, %error, "connection lost"),
    }
}

struct TlsListener {
    tls: Tls,
    signs_only_masters: bool,
    accepted: Mutex<mpsc::Receiver<Ready>>,
    local_address: SocketAddr,
    /// The accept task, which is aborted when the listener is dropped.
    _accepting: JoinSet<()>,
}

impl TlsListener {
    async fn next(&self) -> io::Result<(Stream, SocketAddr)> {
        let accepted = self.accepted.lock().await.recv().await;
        let (parked, peer) = accepted.ok_or(io::ErrorKind::NotConnected)?;
        Ok((parked.unpark()?, peer))
    }
}

impl Listener for TlsListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Socket>>> {
        Box::pin(async move { Ok(Box::new(self.next().await?.0) as Box<dyn Socket>) })
    }
    fn accept_known<'a>(
        &'a self,
        known: &'a Addresses,
    ) -> BoxFuture<'a, io::Result<AcceptedConnection>> {
        Box::pin(async move {
            loop {
                let (stream, peer) = self.next().await?;
                let addresses = known();
                let mut hosts: Vec<&str> = addresses.iter().map(|it| ::tls::host(it)).collect();
                hosts.sort_unstable();
                hosts.dedup();
                let is_known = self.tls.verify_peer(&stream, peer, &hosts);
                if is_known || self.signs_only_masters {
                    let is_master = stream.leaf().is_some_and(|it| it.holder == Holder::Master);
                    return Ok(AcceptedConnection {
                        socket: Box::new(stream),
                        is_known,
                        is_master,
                    });
                }
            }
        })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.local_address)
    }
}
