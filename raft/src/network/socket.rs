//! The accept loop, and peer sockets that close when the node stops and report a disconnect before
//! HTTP/2 notices it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::CALL_TIMEOUT;
use crate::adapter::env::{AcceptedConnection, BoxFuture, Listener, Socket};
use crate::leadership::failover::{Incarnation, PeerConnection, PeerConnections};
use crate::membership::peers::Members;

/// Pause after a failed accept, so that a process without free descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of connections on which no master has made a call yet.
const STRANGERS_MAX: usize = 32;

/// Those connections, oldest first, each with `Origin::is_claimed` and the token that closes it.
#[derive(Default)]
struct Strangers(VecDeque<(Weak<AtomicBool>, CancellationToken)>);

impl Strangers {
    /// Adds a connection. Beyond the limit it closes the oldest, so that a master still gets in.
    async fn add(&mut self, origin: &Origin, close: CancellationToken) {
        self.0.retain(|(it, _)| it.upgrade().is_some_and(|it| !it.load(Ordering::Relaxed)));
        self.0.push_back((Arc::downgrade(&origin.is_claimed), close));
        if self.0.len() > STRANGERS_MAX
            && let Some((_, oldest)) = self.0.pop_front()
        {
            oldest.cancel();
            // Let it release its descriptor before the next accept.
            tokio::task::yield_now().await;
        }
    }
}

/// Accepts connections until the stream is dropped. Errors are logged and retried.
pub(super) fn incoming(
    listener: Box<dyn Listener>,
    members: Arc<Members>,
    connections: Arc<PeerConnections>,
    closing: CancellationToken,
) -> impl Stream<Item = Result<PeerSocket, Infallible>> {
    let known = move || members.seen_addresses();
    let state = (listener, known, connections, closing, Strangers::default());
    stream::unfold(state, |(listener, known, connections, closing, mut strangers)| async move {
        loop {
            match listener.accept_known(&known).await {
                Ok(accepted) => {
                    let close = closing.child_token();
                    let peer = PeerSocket::new(accepted, connections.accept(), close.clone());
                    strangers.add(&peer.origin, close).await;
                    return Some((Ok(peer), (listener, known, connections, closing, strangers)));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    })
}

/// The connection on which a call arrived.
#[derive(Debug, Clone)]
pub(super) struct Origin {
    pub(super) connection: PeerConnection,
    /// Whether the caller is a known master.
    pub(super) is_known: bool,
    /// See [`AcceptedConnection::is_master`].
    pub(super) is_master: bool,
    is_claimed: Arc<AtomicBool>,
}

impl Origin {
    /// Attributes the connection to a master's process, which exempts it from `STRANGERS_MAX`.
    pub(super) fn claim(&self, process: Incarnation) {
        self.is_claimed.store(true, Ordering::Relaxed);
        self.connection.claim(process);
    }
}

/// A connection from a peer. Its streams are long-lived, so it must be closed when the node stops.
pub(super) struct PeerSocket {
    socket: Box<dyn Socket>,
    origin: Origin,
    closing: BoxFuture<'static, ()>,
    is_closed: bool,
}

impl PeerSocket {
    fn new(
        accepted: AcceptedConnection,
        connection: PeerConnection,
        closing: CancellationToken,
    ) -> Self {
        let AcceptedConnection { socket, is_known, is_master } = accepted;
        let closing: BoxFuture<'static, ()> = if is_known {
            Box::pin(closing.cancelled_owned())
        } else {
            // Allow time for one call. The peer may be known by the time it reconnects.
            Box::pin(async move {
                let _ = tokio::time::timeout(CALL_TIMEOUT, closing.cancelled()).await;
            })
        };
        let origin = Origin { connection, is_known, is_master, is_claimed: Arc::default() };
        Self { socket, origin, closing, is_closed: false }
    }

    fn poll_closed(&mut self, context: &mut Context<'_>) -> bool {
        self.is_closed = self.is_closed || self.closing.as_mut().poll(context).is_ready();
        self.is_closed
    }
}

impl Connected for PeerSocket {
    type ConnectInfo = Origin;
    fn connect_info(&self) -> Origin {
        self.origin.clone()
    }
}

impl Drop for PeerSocket {
    fn drop(&mut self) {
        self.origin.connection.close();
    }
}

impl AsyncRead for PeerSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.poll_closed(context) {
            return Poll::Ready(Ok(()));
        }
        let (filled, capacity) = (buffer.filled().len(), buffer.remaining());
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        let is_end = match &read {
            Poll::Ready(Ok(())) => buffer.filled().len() == filled && capacity > 0,
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        };
        if is_end {
            self.origin.connection.close();
        }
        read
    }
}

impl AsyncWrite for PeerSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_oldest_stranger_is_closed() {
        let (mut strangers, mut open) = (Strangers::default(), Vec::new());
        for _ in 0..STRANGERS_MAX + 2 {
            let connection = Arc::<PeerConnections>::default().accept();
            let origin =
                Origin { connection, is_known: true, is_master: false, is_claimed: Arc::default() };
            let close = CancellationToken::new();
            strangers.add(&origin, close.clone()).await;
            open.push((origin, close));
            open[0].0.claim(Incarnation { node: 1, boot: 1 });
        }
        let closed = (0..open.len()).filter(|index| open[*index].1.is_cancelled());
        assert_eq!(closed.collect::<Vec<_>>(), [1]);
    }
}
