//! Holds back what a master receives on the connections that it opened. For a leader, these are
//! its followers' acknowledgements. Each connection is released separately.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use raft::adapter::env::{BoxFuture, Listener, Network, Socket};
use raft_test_support::network::SimNetwork;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The switch for one machine. It outlives the machine's masters.
#[derive(Default)]
pub(crate) struct Gate(Mutex<State>);

#[derive(Default)]
struct State {
    /// Connections opened so far; they are numbered by this.
    opened: u64,
    is_closed: bool,
    waiting: BTreeMap<u64, Waker>,
    released: BTreeSet<u64>,
}

impl Gate {
    /// Holds back all replies from now on.
    pub(crate) fn close(&self) {
        self.0.lock().is_closed = true;
    }

    /// Releases the replies of one connection. Returns false if none was held back.
    pub(crate) fn release_one(&self, random: &mut StdRng) -> bool {
        let mut state = self.0.lock();
        let Some(number) = state.waiting.keys().copied().choose(random) else { return false };
        state.released.insert(number);
        state.waiting.remove(&number).into_iter().for_each(Waker::wake);
        true
    }

    /// Releases everything, and holds back nothing more.
    pub(crate) fn open(&self) {
        let mut state = self.0.lock();
        state.is_closed = false;
        state.released.clear();
        std::mem::take(&mut state.waiting).into_values().for_each(Waker::wake);
    }

    fn is_blocked(&self, number: u64, context: &Context<'_>) -> bool {
        let mut state = self.0.lock();
        let is_blocked = state.is_closed && !state.released.contains(&number);
        if is_blocked {
            state.waiting.insert(number, context.waker().clone());
        }
        is_blocked
    }
}

/// A network whose outgoing connections are read through a gate.
pub(crate) struct GatedNetwork {
    pub(crate) network: SimNetwork,
    pub(crate) gate: Arc<Gate>,
}

impl Network for GatedNetwork {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.network.listen(address)
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        let (connecting, gate) = (self.network.connect(address), self.gate.clone());
        Box::pin(async move {
            let inner = connecting.await?;
            gate.0.lock().opened += 1;
            let number = gate.0.lock().opened;
            Ok(Box::new(GatedSocket { inner, gate, number }) as Box<dyn Socket>)
        })
    }
}

struct GatedSocket {
    inner: Box<dyn Socket>,
    gate: Arc<Gate>,
    number: u64,
}

impl AsyncRead for GatedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.gate.is_blocked(self.number, context) {
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for GatedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
