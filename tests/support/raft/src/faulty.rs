//! A network wrapper that can cut connections, degrade links, close ports, pause all traffic and
//! falsify probe results.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;
use raft::adapter::env::{BoxFuture, Listener, Network, Socket};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// One node's network with its injected faults.
pub struct FaultyNetwork {
    inner: Arc<dyn Network>,
    faults: Arc<Faults>,
}

/// The faults of one node. They persist across its restarts.
#[derive(Default)]
pub struct Faults(Mutex<State>);

#[derive(Default)]
struct State {
    cut: CancellationToken,
    is_paused: bool,
    paused_wakers: Vec<Waker>,
    /// Addresses whose responses are delivered during a pause.
    unpaused: BTreeSet<String>,
    probe_mode: ProbeMode,
    falsified_probes: u64,
    /// The faults of the connections that this node opens, by their address.
    links: BTreeMap<String, LinkFault>,
    closed_ports: watch::Sender<BTreeMap<u16, ClosedPort>>,
}

/// The way in which a firewall stops new connections to a port. Established ones go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClosedPort {
    /// The caller gets an error at once.
    Refuses,
    /// The caller waits. This needs the simulated network, where only a process accepts.
    Drops,
}

/// A fault of the packets that a node sends, as it appears through TCP.
pub enum LinkFault {
    /// A full-size packet never arrives, and so nothing after it does.
    DropsLarge,
    /// This share of the packets is lost, and each retransmission waits twice as long.
    Lossy(f64, Box<StdRng>),
}

const PACKET_BYTES_MAX: usize = 1_400;
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// The behaviour of a node's probes.
#[derive(Default)]
enum ProbeMode {
    #[default]
    Accurate,
    Refused,
    /// No response, as from a host that is down.
    Unanswered,
    /// True, false or missing results at random, often delayed.
    Random(Box<StdRng>),
}

/// The delay and injected error of one probe.
struct ProbeOutcome {
    delay: Duration,
    error: Option<io::ErrorKind>,
}

impl Faults {
    /// Closes every connection accepted so far.
    pub fn close_connections(&self) {
        std::mem::take(&mut self.0.lock().cut).cancel();
    }

    /// Sets or ends the fault of the link to `address`.
    pub fn set_link(&self, address: String, fault: Option<LinkFault>) {
        let links = &mut self.0.lock().links;
        links.remove(&address);
        links.extend(fault.map(|fault| (address, fault)));
    }

    /// Closes a port of this node to new connections, or opens it again.
    pub fn set_port(&self, port: u16, closed: Option<ClosedPort>) {
        self.0.lock().closed_ports.send_if_modified(|ports| {
            let before = ports.remove(&port);
            ports.extend(closed.map(|it| (port, it)));
            before != closed
        });
    }

    /// Pauses reads, writes and accepts without closing anything, like a stopped process.
    pub fn pause(&self) {
        self.0.lock().is_paused = true;
    }

    /// Resumes paused traffic.
    pub fn resume(&self) {
        let mut state = self.0.lock();
        state.is_paused = false;
        state.unpaused.clear();
        let wakers = std::mem::take(&mut state.paused_wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Lets a paused node read the responses on its outgoing connections to `address`.
    pub fn deliver_responses_from(&self, address: String) {
        let mut state = self.0.lock();
        state.unpaused.insert(address);
        let wakers = std::mem::take(&mut state.paused_wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Makes every probe fail with `ConnectionRefused`.
    pub fn refuse_probes(&self) {
        self.0.lock().probe_mode = ProbeMode::Refused;
    }

    /// Makes every probe hang.
    pub fn ignore_probes(&self) {
        self.0.lock().probe_mode = ProbeMode::Unanswered;
    }

    /// Gives probes random results.
    pub fn randomize_probes(&self, seed: u64) {
        self.0.lock().probe_mode = ProbeMode::Random(Box::new(StdRng::seed_from_u64(seed)));
    }

    /// Gives probes their true results again.
    pub fn restore_probes(&self) {
        self.0.lock().probe_mode = ProbeMode::Accurate;
    }

    /// Returns the number of falsified probe results.
    pub fn falsified_probes(&self) -> u64 {
        self.0.lock().falsified_probes
    }

    fn next_probe_outcome(&self) -> ProbeOutcome {
        let mut state = self.0.lock();
        let refused = Some(io::ErrorKind::ConnectionRefused);
        let outcome = match &mut state.probe_mode {
            ProbeMode::Accurate => ProbeOutcome { delay: Duration::ZERO, error: None },
            ProbeMode::Unanswered => ProbeOutcome { delay: Duration::from_secs(60), error: None },
            ProbeMode::Refused => ProbeOutcome { delay: Duration::ZERO, error: refused },
            ProbeMode::Random(random) => {
                let delay_max_ms = if random.random_bool(0.2) { 180 } else { 5 };
                let delay = Duration::from_millis(random.random_range(0..delay_max_ms));
                let error = match random.random_range(0..10) {
                    0..7 => refused,
                    7..8 => Some(io::ErrorKind::TimedOut),
                    _ => None,
                };
                ProbeOutcome { delay, error }
            }
        };
        state.falsified_probes += u64::from(outcome.error.is_some());
        outcome
    }

    fn is_paused(&self, context: &Context<'_>) -> bool {
        let mut state = self.0.lock();
        if state.is_paused {
            state.paused_wakers.push(context.waker().clone());
        }
        state.is_paused
    }

    fn socket(
        self: &Arc<Self>,
        inner: Box<dyn Socket>,
        cut: CancellationToken,
        remote: Option<String>,
    ) -> Box<dyn Socket> {
        let cut = Box::pin(cut.cancelled_owned());
        Box::new(FaultySocket {
            inner,
            faults: self.clone(),
            cut,
            is_cut: false,
            remote,
            is_blocked: false,
            retransmission: None,
        })
    }
}

impl FaultyNetwork {
    /// Wraps `inner` with the faults of one node.
    pub fn new(inner: impl Network, faults: &Arc<Faults>) -> Self {
        Self { inner: Arc::new(inner), faults: faults.clone() }
    }
}

impl Network for FaultyNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let inner = self.inner.listen(address).await?;
            let listener = FaultyListener {
                address: inner.local_address()?,
                inner: Mutex::new(Some(inner.into())),
                network: self.inner.clone(),
                faults: self.faults.clone(),
            };
            Ok(Box::new(listener) as Box<dyn Listener>)
        })
    }
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let (connecting, faults) = (self.inner.connect(address.clone()), self.faults.clone());
        // Only accepted connections are cut.
        Box::pin(async move {
            Ok(faults.socket(connecting.await?, CancellationToken::new(), Some(address)))
        })
    }
    fn probe(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let (connecting, ProbeOutcome { delay, error }) =
            (self.connect(address), self.faults.next_probe_outcome());
        Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            match error {
                Some(kind) => Err(kind.into()),
                None => connecting.await,
            }
        })
    }
}

struct FaultyListener {
    /// `None` while the port refuses connections.
    inner: Mutex<Option<Arc<dyn Listener>>>,
    address: SocketAddr,
    network: Arc<dyn Network>,
    faults: Arc<Faults>,
}

impl FaultyListener {
    /// Accepts a connection, or keeps the port closed forever.
    async fn accept_unless(&self, closed: Option<ClosedPort>) -> io::Result<Box<dyn Socket>> {
        let bound = self.inner.lock().take().filter(|_| closed != Some(ClosedPort::Refuses));
        let listener = match bound {
            Some(listener) => listener,
            None if closed == Some(ClosedPort::Refuses) => return std::future::pending().await,
            None => self.network.listen(&self.address.to_string()).await?.into(),
        };
        *self.inner.lock() = Some(listener.clone());
        if closed.is_some() { std::future::pending().await } else { listener.accept().await }
    }
}

impl Listener for FaultyListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            std::future::poll_fn(|context| {
                if self.faults.is_paused(context) { Poll::Pending } else { Poll::Ready(()) }
            })
            .await;
            let mut ports = self.faults.0.lock().closed_ports.subscribe();
            let socket = loop {
                let closed = ports.borrow_and_update().get(&self.address.port()).copied();
                tokio::select! {
                    biased;
                    _ = ports.changed() => {}
                    socket = self.accept_unless(closed) => break socket?,
                }
            };
            let cut = self.faults.0.lock().cut.clone();
            Ok(self.faults.socket(socket, cut, None))
        })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

struct FaultySocket {
    inner: Box<dyn Socket>,
    faults: Arc<Faults>,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
    is_cut: bool,
    /// The address that this node connected to; none for an accepted connection.
    remote: Option<String>,
    is_blocked: bool,
    retransmission: Option<Pin<Box<Sleep>>>,
}

impl FaultySocket {
    /// Waits for the retransmissions of a write, and returns whether it arrives.
    fn poll_link(&mut self, context: &mut Context<'_>, bytes: usize) -> Poll<bool> {
        if let (Some(remote), None) = (&self.remote, &self.retransmission) {
            match self.faults.0.lock().links.get_mut(remote) {
                Some(LinkFault::DropsLarge) => self.is_blocked |= bytes > PACKET_BYTES_MAX,
                Some(LinkFault::Lossy(share, random)) => {
                    let losses = (0..8).take_while(|_| random.random_bool(*share)).count();
                    let delay = RETRANSMISSION * ((1 << losses) - 1);
                    self.retransmission = (losses > 0).then(|| Box::pin(sleep(delay)));
                }
                None => {}
            }
        }
        if let Some(delay) = &mut self.retransmission {
            ready!(delay.as_mut().poll(context));
            self.retransmission = None;
        }
        Poll::Ready(!self.is_blocked)
    }

    fn poll_cut(&mut self, context: &mut Context<'_>) -> bool {
        self.is_cut = self.is_cut || self.cut.as_mut().poll(context).is_ready();
        self.is_cut
    }
}

impl AsyncRead for FaultySocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.poll_cut(context) {
            return Poll::Ready(Ok(()));
        }
        let is_unpaused = self
            .remote
            .as_ref()
            .is_some_and(|remote| self.faults.0.lock().unpaused.contains(remote));
        if !is_unpaused && self.faults.is_paused(context) {
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for FaultySocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.poll_cut(context) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if self.faults.is_paused(context) {
            return Poll::Pending;
        }
        if !ready!(self.poll_link(context, bytes.len())) {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
